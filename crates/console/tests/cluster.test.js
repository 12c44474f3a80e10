// The Cluster view and the command line, on three nodes.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { enter, launch, open, sees, visit } from "./common/browser.js";
import { startCluster, until } from "./common/nodes.js";

const MARKUP = `<img src=x onerror=alert(1)>"'&amp;`;
const PAGE_BYTES_MAX = 300_000;

let browser, cluster, nodes;

before(async () => {
  [browser, cluster] = await Promise.all([launch(), startCluster(3)]);
  nodes = cluster.nodes;
  const isBalanced = async () => JSON.parse(await nodes[0].call(["SIHAI", "STATUS"])).nodes.every((node) => node.leads >= 5);
  await until("every node leads its share", isBalanced);
});
after(() => Promise.all([browser?.close(), cluster?.stop()]));

const lastReply = (page) => page.locator("#log pre").last().textContent();

test("any node shows the whole cluster, with its history", async (t) => {
  await nodes[0].call(["SET", "hot", "1"], ["GET", "hot"]);
  const page = await open(t, browser, nodes[1].url);
  await sees(page, "#health", "All is well: 16 shards serving.");
  await until("all links have a round-trip time", async () => (await page.locator(".link.up .label", { hasText: /s$/ }).count()) === 3);
  await until("all nodes have just reported, and every shard has a leader and two followers", () => page.evaluate(() => {
    const count = (selector) => document.querySelectorAll(selector).length;
    return count("#nodes tbody tr:not(.old)") === 3 && count("#shards td.leader") === 16 && count("#shards td.follower") === 32;
  }));
  await sees(page, "#events", "Node 3 joined the cluster");
  // The key was used through another node. Its slot is 6093.
  await sees(page, "#heat", "slots 5888–6143");
  for (const chart of ["commands", "latency", "fsync", "memory", "disk", "elections"]) {
    await page.locator(`#chart-${chart} path`).first().waitFor({ state: "attached" });
  }
  await page.press("#chart-memory", "ArrowLeft");
  await sees(page, "#chart-memory .moment", /\d\d:\d\d:\d\d/);
});

test("every view is small, fits a phone, and speaks Chinese", async (t) => {
  const page = await open(t, browser, nodes[0].url, { locale: "zh-CN", viewport: { width: 375, height: 700 } });
  const loaded = () => page.evaluate(() => performance.getEntries().reduce((sum, entry) => sum + (entry.decodedBodySize ?? 0), 0));
  for (const [path, title] of [["/", "集群"], ["/terminal", "命令行"], ["/keys", "键"], ["/search", "搜索"], ["/databases", "数据库"]]) {
    await visit(page, path);
    assert.equal(await page.textContent("nav [aria-current]"), title);
    assert.equal(await page.locator(".failure").count(), 0, path);
    assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 375, path);
    assert.ok((await loaded()) < PAGE_BYTES_MAX, path);
  }
});

test("the language and the theme are chosen by keyboard, and remembered", async (t) => {
  const page = await open(t, browser, nodes[0].url);
  const background = () => page.evaluate(() => getComputedStyle(document.body).backgroundColor);
  const light = await background();
  await page.press("#theme", "Enter");
  const dark = await background();
  assert.notEqual(dark, light);
  await page.press("#language", "Enter");
  await sees(page, "#health", "一切正常");
  await page.waitForLoadState();
  assert.equal(await background(), dark);
});

test("a cross-shard MULTI is traced and animated", async (t) => {
  const page = await open(t, browser, `${nodes[0].url}/terminal`);
  await enter(page, "MULTI\nINCR a\nINCR b");
  assert.equal(await page.textContent("#prompt"), "(TX)›");
  await enter(page, "EXEC");
  await page.locator("#map .packet").first().waitFor({ state: "attached" });
  assert.equal(await lastReply(page), "1) (integer) 1\n2) (integer) 1");
  const rows = (await page.locator(".waterfall li > span").allTextContents()).join("\n");
  assert.match(rows, /^Front end on Node 1\nPrepare on 2 shards\n[^]*\nCommit: all are prepared$/);
  assert.equal(rows.match(/^Shard (4|16), led by Node \d$/gm).length, 2);
  assert.equal(rows.match(/^Prepared$/gm).length, 2);
  assert.ok(rows.match(/^Follower Node \d$/gm).length >= 2, rows);
  assert.deepEqual(await nodes[2].call(["MGET", "a", "b"]), ["1", "1"]);
});

test("commands are completed, explained and recalled", async (t) => {
  const page = await open(t, browser, `${nodes[0].url}/terminal`);
  await page.locator("#line").pressSequentially("hgeta");
  await until("one suggestion is left", async () => (await page.locator("#help li").count()) === 1);
  await page.keyboard.press("Tab");
  assert.equal(await page.inputValue("#line"), "HGETALL ");
  await sees(page, "#help", "1 argument · only reads");
  await enter(page, "PING");
  await page.keyboard.press("ArrowUp");
  assert.equal(await page.inputValue("#line"), "PING");
});

test("markup in commands, values and errors stays text", async (t) => {
  const page = await open(t, browser, `${nodes[0].url}/terminal`);
  await nodes[0].call(["SET", "markup", MARKUP]);
  await enter(page, "GET markup");
  assert.equal(await lastReply(page), `"${MARKUP.replace('"', '\\"')}"`);
  await enter(page, "<script>alert(1)</script>");
  assert.match(await lastReply(page), /unknown command '<script>alert\(1\)<\/script>'/);
  assert.equal(await page.locator("#log :is(img, script)").count(), 0);
});

test("blocking commands and subscriptions wait until they are answered or stopped", async (t) => {
  const page = await open(t, browser, `${nodes[0].url}/terminal`);
  for (const [line, command, text] of [["BLPOP jobs 0", ["RPUSH", "jobs", "first"], '"first"'], ["SUBSCRIBE news", ["PUBLISH", "news", "extra"], '"extra"']]) {
    await page.locator('#entry:not([aria-busy="true"])').waitFor();
    await page.fill("#line", line);
    await page.press("#line", "Enter");
    await page.locator("#stop").waitFor();
    await nodes[1].call(command);
    await sees(page, "#log pre", text);
  }
  await page.click("#stop");
  await until("the subscription has ended", async () => (await nodes[1].call(["PUBLISH", "news", "late"])) === 0);
});

test("a command isn't executed once its connection is lost", async (t) => {
  const page = await open(t, browser, `${nodes[0].url}/terminal`);
  await enter(page, "SELECT 3\nCLIENT ID");
  assert.equal(await page.textContent("#prompt"), "[3]›");
  await nodes[0].call(["CLIENT", "KILL", "ID", (await lastReply(page)).split(" ")[1]]);
  await enter(page, "SET stray 1\nSET stray 2");
  assert.match(await lastReply(page), /^Not executed: the connection was closed/);
  assert.equal(await nodes[0].call(["SELECT", 3], ["GET", "stray"]), null);
  await enter(page, "SET stray 3");
  assert.equal(await nodes[0].call(["SELECT", 3], ["GET", "stray"]), "3");
});

test("a killed leader is shown, and a node without a quorum shows what it knows", async (t) => {
  const page = await open(t, browser, nodes[0].url);
  await sees(page, "#health", "All is well");
  assert.ok((await page.locator('#shards [data-node="3"] .leader').count()) > 0);
  // Updates are counted instead of seconds, so a slow machine can't fail this. They are 750 ms apart.
  await page.evaluate(() => new Promise((resolve) => {
    const source = new EventSource("/cluster/live");
    window.updates = [];
    source.addEventListener("message", (event) => resolve(window.updates.push(event.data)));
  }));
  await nodes[2].kill();
  const killedAt = Date.now();
  await page.evaluate(() => (window.updates.length = 0));
  await page.locator('#map [data-node="3"].down').waitFor();
  t.diagnostic(`the killed node was shown after ${Date.now() - killedAt} ms`);
  const position = await until("the other stream shows it too", () => page.evaluate(() => window.updates.findIndex((html) => html.includes("node down")) + 1));
  assert.ok(position <= 2, `it took ${position} updates`);
  await sees(page, "#health", "Every shard serves, but Node 3 is unreachable.");
  await sees(page, "#events", "lost contact with Node 3");
  assert.equal(await page.locator('#shards [data-node="3"] .lost').count(), 16);

  await nodes[1].kill();
  await visit(page, "/");
  await sees(page, "#health", "No majority for 16 of 16 shards");
  await sees(page, "#health", "Restart or reconnect Node 2 and Node 3.");
  await sees(page, '#nodes [data-node="2"] .age', /\d+ s ago/);
});

test("a page says when its own node has gone", async (t) => {
  const page = await open(t, browser, nodes[0].url, { expectedErrors: /net::ERR_/ });
  await nodes[0].kill();
  await page.locator("#offline").waitFor();
});
