// The page of `sihai demo`: its buttons, and each scene to its end.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { after, before, test } from "node:test";
import { launch, open, sees } from "./common/browser.js";
import { freePorts, redis, SIHAI, until } from "./common/nodes.js";

let browser, demo, port, url;

async function startDemo() {
  port = await freePorts(5);
  demo = spawn(SIHAI, ["demo", "--port", port, "--no-browser"], { stdio: ["ignore", "pipe", "pipe"] });
  let output = "";
  for (const stream of [demo.stdout, demo.stderr]) stream.on("data", (chunk) => (output += chunk));
  url = await until("the demo prints its URL", () => {
    if (demo.exitCode !== null) throw new Error(`the demo has exited:\n${output}`);
    return output.match(/http:\S+\/demo\b/)?.[0];
  });
}

before(() => Promise.all([launch().then((launched) => (browser = launched)), startDemo()]));
after(async () => {
  await browser?.close();
  if (demo?.kill("SIGTERM")) await once(demo, "exit");
});

// Without a GPU, animations take the processor from the nodes.
const openDemo = (t, options) => open(t, browser, url, { reducedMotion: "reduce", ...options });
const button = (page, name) => page.getByRole("button", { name, exact: true });
const texts = (page, selector) => page.locator(`#transcript ${selector}`).allTextContents();

/** Executes a command on node 1 to 4, past the console. */
const call = (node, ...command) => redis(port + node - 1, command);

/** Waits until `node` itself says whether it is in contact with `peer`. */
function untilLinked(node, peer, linked) {
  return until(`node ${node} has linked = ${linked} for node ${peer}`, async () => {
    return JSON.parse(await call(node, "SIHAI", "STATUS")).nodes.find(({ id }) => id === peer).linked === linked;
  });
}

async function choosePace(page, pace) {
  await page.click(`.pace [value="${pace}"]`);
  await page.locator(`.pace [value="${pace}"][aria-pressed="true"]`).waitFor();
}

/** Plays a scene. It must succeed, and leave no fault behind. */
async function play(page, scene) {
  const run = Number(await page.getAttribute("#transcript", "data-run")) + 1;
  await page.click(`#scenes [value="${scene}"]`);
  const ended = page.locator(`#transcript[data-run="${run}"]:not([data-state="playing"])`);
  assert.equal(await ended.getAttribute("data-state"), "succeeded", await ended.innerText());
  assert.equal(await page.locator('#faults :is([value="start"], [value="heal"])').count(), 0);
}

test("the buttons kill, pause and restart nodes, and cut and heal links", async (t) => {
  const page = await openDemo(t);
  await sees(page, "#health", "All is well");
  assert.ok(await page.evaluate(() => document.documentElement.scrollHeight <= innerHeight), "the page fits the window");

  await button(page, "Kill Li Si").click();
  await sees(page, '#map [data-node="2"] .caption', "killed");
  await assert.rejects(call(2, "PING"), { code: "ECONNREFUSED" });
  await button(page, "Restart Li Si").click();
  await page.locator('#map .up[data-node="2"]').waitFor();
  assert.equal(await call(2, "PING"), "PONG");

  await button(page, "Pause Wang Wu").click();
  await sees(page, '#map [data-node="3"] .caption', "paused");
  await untilLinked(1, 3, false);
  await button(page, "Resume Wang Wu").click();
  await untilLinked(1, 3, true);

  await page.click('#map .up[data-link="1-2"] .label');
  await page.locator('#map .cut[data-link="1-2"]').waitFor();
  await untilLinked(1, 2, false);
  await button(page, "Heal the link between Zhang San and Li Si").press("Enter");
  await untilLinked(1, 2, true);
  await button(page, "Cut the link between Zhang San and Li Si").and(page.locator(":focus")).waitFor();

  await button(page, "Cut the link between Wang Wu and Zhao Liu").press("Space");
  await button(page, "Kill Zhang San").click();
  await page.locator('#map .cut[data-link="3-4"]').waitFor();
  await sees(page, '#map [data-node="1"] .caption', "killed");
  await button(page, "Repair everything").click();
  await sees(page, "#health", "All is well");
});

test("a split of two against two is shown as one, unlike a single cut", async (t) => {
  const page = await openDemo(t);
  const cut = async (first, second) => {
    await button(page, `Cut the link between ${first} and ${second}`).click();
    await button(page, `Heal the link between ${first} and ${second}`).waitFor();
  };
  await cut("Zhang San", "Wang Wu");
  await sees(page, "#health.warn strong", "Zhang San and Wang Wu can't reach each other");
  await cut("Zhang San", "Zhao Liu");
  await cut("Li Si", "Wang Wu");
  await cut("Li Si", "Zhao Liu");
  await sees(page, "#health.bad strong", "network is split: Zhang San and Li Si can't reach Wang Wu and Zhao Liu.");
  await button(page, "Repair everything").click();
  await sees(page, "#health", "All is well");
});

test("a scene repairs the cluster before it begins and when it is stopped, and refuses other faults", async (t) => {
  const page = await openDemo(t, { viewport: { width: 390, height: 844 } });
  await choosePace(page, "reading");
  await button(page, "Pause Zhao Liu").click();
  await button(page, "Resume Zhao Liu").waitFor();
  await page.click('#scenes [value="investment"]');
  await sees(page, "#transcript .narration", "each put 100,000");
  assert.equal(await call(4, "PING"), "PONG");
  await button(page, "Kill Li Si").dispatchEvent("click");
  await sees(page, "#toast", "A scene is playing");
  assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), "the page fits a phone");
  await call(4, "DEBUG", "DROP", 1, 1);
  await untilLinked(4, 1, false);
  await button(page, "Stop").press("Enter");
  await sees(page, '#transcript[data-state="stopped"]', "its faults were repaired");
  await untilLinked(4, 1, true);
});

test("the scenes, at the fast pace", async (t) => {
  const page = await openDemo(t);
  await choosePace(page, "fast");

  await t.test("a scene fails, and says why, if a reply isn't what it expects", async (t) => {
    await call(1, "ACL", "SETUSER", "default", "-publish");
    t.after(() => call(1, "ACL", "SETUSER", "default", "+publish"));
    await page.click('#scenes [value="messaging"]');
    await sees(page, '#transcript[data-state="failed"] .ending', /reply to PUBLISH family hello isn't what the scene expects: \(error\) NOPERM/);
  });

  await t.test("Jack and Jim get two answers only from the available database", async () => {
    await play(page, "partition");
    const asked = page.locator("#transcript .exchanges", { hasText: "Jack" });
    const [refusal, ...answers] = await asked.first().locator("samp").allTextContents();
    assert.match(refusal, /^(NOQUORUM|TRYAGAIN)$/);
    assert.deepEqual(answers, ['"400"', '"600"', '"600"']);
    assert.deepEqual(await asked.first().locator(".mode").allTextContents(), ["consistent", "available", "consistent", "available"]);
    assert.deepEqual(await asked.last().locator("samp").allTextContents(), Array(4).fill('"600"'));
  });

  await t.test("an election keeps the acknowledged write", async () => {
    await play(page, "election");
    assert.deepEqual(await texts(page, "samp"), ["OK", '"signed"']);
    const [first, elected, rejoined] = await page.locator("#transcript .report").evaluateAll((reports) =>
      reports.map((report) => ({
        term: Number(report.querySelector("p").textContent.match(/term (\d+)/)[1]),
        roles: [...report.querySelectorAll("dd")].map((role) => role.textContent).sort(),
      })),
    );
    assert.deepEqual(elected.roles, ["follower", "killed", "leader"]);
    assert.deepEqual(rejoined.roles, ["follower", "follower", "leader"]);
    assert.ok(first.term < elected.term && elected.term <= rejoined.term, `terms ${[first.term, elected.term, rejoined.term]}`);
  });

  await t.test("the shards finish an investment whose coordinator was killed", async () => {
    await play(page, "investment");
    const replies = await texts(page, "samp");
    assert.ok(replies.includes("1) (integer) 400000\n2) (integer) 400000\n3) (integer) 200000"), `${replies}`);
    assert.match(replies.at(-2), /^(\(connection closed, no reply\)|UNKNOWN)$/);
    assert.equal(replies.at(-1), '1) "300000"\n2) "300000"\n3) "400000"');
    assert.equal((await texts(page, ".report dd")).filter((fact) => fact.includes("prepared")).length, 2);
    const read = (await texts(page, ".command code")).at(-1).split(" ");
    assert.deepEqual(await call(1, ...read), ["300000", "300000", "400000"]);
  });

  await t.test("a shared job stamps each crate once, although a brother is killed", async () => {
    await play(page, "sharing");
    assert.deepEqual(await texts(page, "samp"), ["OK", "OK", '"done"']);
    const workers = await page.locator("#transcript .report").evaluateAll((reports) => reports.map((report) => report.textContent));
    assert.deepEqual(workers.map((names) => names.includes("Wang Wu")), [true, false]);
    await sees(page, "#transcript .ending", "each has exactly one stamp");
  });

  await t.test("a fifth brother takes over shards, and leaves again", async () => {
    await play(page, "growth");
    const [before, after] = await texts(page, ".report");
    assert.doesNotMatch(before, /Sun Qi/);
    assert.match(after, /Sun Qi\s*keeps (9|10) shards, leads [34]/);
    assert.equal(JSON.parse(await call(1, "SIHAI", "STATUS")).nodes.length, 4);
  });

  await t.test("a far brother's consistent commands take his round trip", async () => {
    await button(page, "Li Si: Move far away").click();
    await button(page, "Li Si: Bring back").waitFor();
    assert.match(await call(2, "INFO", "sihai"), /debug_delay_ms:150/);
    await play(page, "distance");
    const times = await texts(page, ".report dd");
    assert.equal(times.length, 4);
    for (const [, number, unit] of times[1].split(", ").map((part) => part.match(/([\d.]+)\s*(\S+)$/))) {
      assert.ok(unit === "s" || (unit === "ms" && Number(number) >= 150), times[1]);
    }
    for (const node of [2, 4]) assert.doesNotMatch(await call(node, "INFO", "sihai"), /debug_delay_ms/);
  });

  await t.test("unicast, broadcast and gossip, in the viewer's language", async () => {
    await page.emulateMedia({ reducedMotion: "no-preference" });
    await page.evaluate(() => {
      const layer = document.querySelector("#map .packets");
      new MutationObserver(() => (window.hasAnimated ||= !!layer.querySelector(".packet"))).observe(layer, { childList: true });
    });
    await play(page, "messaging");
    assert.ok(await page.evaluate(() => window.hasAnimated), "messages travel on the map");
    const heard = '1) "message"\n2) "family"\n3) "hello"';
    assert.deepEqual(await texts(page, "samp"), ["OK", heard, heard, heard, heard, "(integer) 4", '"sunshine"', "OK", '"rain"']);
    await sees(page, "#transcript .waterfall", "Front end on Zhang San");
    assert.equal(await redis(port + 3, ["SELECT", "market"], ["GET", "rumour"]), "rain");
    await page.click("#language");
    await sees(page, "#transcript .finding", "赵六就知道了");
  });
});

test("a fault needs a POST, a node that exists, and a login once there are users", async () => {
  const kill = (node) => {
    const body = new URLSearchParams({ verb: "kill", node });
    return fetch(`${url}/fault`, { method: "POST", body, headers: { origin: new URL(url).origin } });
  };
  assert.equal((await fetch(`${url}/fault?verb=kill&node=1`)).status, 405);
  assert.match(await (await kill(5)).text(), /There is no such node/);
  await call(1, "ACL", "SETUSER", "jack", "on", ">secret");
  assert.equal((await kill(1)).status, 401);
  assert.equal(await call(1, "ACL", "DELUSER", "jack"), 1);
});
