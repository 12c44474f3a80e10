// The health banner, on three nodes. Each test goes on from the faults of the one before it.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { launch, open, sees } from "./common/browser.js";
import { startCluster, until } from "./common/nodes.js";

let browser, cluster, nodes;

before(async () => {
  [browser, cluster] = await Promise.all([launch(), startCluster(3)]);
  nodes = cluster.nodes;
  await nodes[0].call(["CONFIG", "SET", "leader-placement", "auto"]);
});
after(() => Promise.all([browser?.close(), cluster?.stop()]));

test("full memory doesn't hide a dead node", async (t) => {
  const page = await open(t, browser, nodes[0].url);
  await nodes[0].call(["SET", "large", "x".repeat(100_000)], ["CONFIG", "SET", "maxmemory", 50_000]);
  t.after(() => nodes[0].call(["CONFIG", "SET", "maxmemory", 0]));
  await sees(page, "#health strong", "memory limit is reached");
  await nodes[2].kill();
  await page.locator('#map [data-node="3"].down').waitFor();
  assert.match(await page.textContent("#health"), /Node 3 is unreachable.*The memory limit is reached/);
  await sees(page, "#health strong", "Every shard serves, but Node 3 is unreachable.");
});

test("the silence of a dead node outlasts the restart of another", async (t) => {
  const page = await open(t, browser, nodes[0].url);
  const silentSeconds = async () => Number((await page.textContent('#map [data-node="3"] .caption')).match(/silent for (\d+) s/)?.[1]);
  await until("it has been silent for a while", async () => (await silentSeconds()) >= 8);
  await nodes[1].kill();
  await page.locator('#map [data-node="2"].down').waitFor();
  const before = await silentSeconds();
  await nodes[1].start();
  await page.locator('#nodes [data-node="2"]:not(.old)').waitFor();
  assert.ok((await silentSeconds()) >= before);
});

test("the leader isn't blamed while a restarted node catches up", async (t) => {
  for (let number = 0; number < 40; number++) await nodes[0].call(["SET", `missed:${number}`, "x".repeat(1_000_000)]);
  const page = await open(t, browser, nodes[0].url);
  await sees(page, "#health strong", "Every shard serves, but Node 3 is unreachable.");
  // The live view could skip the short time of catching up, so the page is fetched without pause.
  const headlines = page.evaluate(async () => {
    const seen = new Set();
    while (![...seen].at(-1)?.startsWith("All is well")) {
      const html = await (await fetch("/")).text();
      seen.add(new DOMParser().parseFromString(html, "text/html").querySelector("#health strong").textContent);
    }
    return [...seen];
  });
  await nodes[2].start();
  const seen = (await headlines).join("\n");
  t.diagnostic(seen);
  assert.doesNotMatch(seen, /Node [12] isn't ready/);
});
