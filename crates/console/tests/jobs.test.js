// The Jobs view, on three nodes.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { launch, open, sees } from "./common/browser.js";
import { startCluster } from "./common/nodes.js";

const LIBRARY = "#!lua name=add\nredis.register_function('add', function(keys) for _, key in ipairs(keys) do redis.call('INCR', key) end end)";
const NAME = '<img src=x> "任务"';
let browser, cluster;

before(async () => {
  [browser, cluster] = await Promise.all([launch(), startCluster(3)]);
});

after(() => Promise.all([browser?.close(), cluster?.stop()]));

test("a job shows its progress by node and shard, its error, and obeys the buttons", async (t) => {
  const [node] = cluster.nodes;
  const page = await open(t, browser, `${node.url}/jobs`);
  await sees(page, "#jobs", "No jobs yet");

  await node.call(["FUNCTION", "LOAD", LIBRARY]);
  await node.call(["MSET", ...Array.from({ length: 1000 }, (_, number) => [`c:${number}`, 0]).flat()]);
  await node.call(["JOB", "START", NAME, "add", "RATE", 1]);
  await sees(page, '.job[data-state="running"] h2', NAME);
  await sees(page, ".job .workers", /Node \d\s*Shard \d/i);
  assert.equal(await page.locator(".job .workers progress").count(), (await node.call(["CLUSTER", "SLOTS"])).length);

  await page.click('.job [value="Pause"]');
  await sees(page, '.job[data-state="paused"] .badge', "paused");
  await node.call(["JOB", "RATE", NAME, 0]);
  await page.click('.job [value="Resume"]');
  await sees(page, '.job[data-state="done"] [data-count="changed"]', "1,000");
  await page.click('.job [value="Delete"]');
  await sees(page, "#jobs", "No jobs yet");

  await node.call(["SET", "<b>", "text"]);
  await node.call(["JOB", "START", "second", "add"]);
  await sees(page, '.job[data-state="paused"] .notice', "key '<b>' failed: ERR value is not an integer");
  await page.click('.job [value="Cancel"]');
  await sees(page, ".job .badge", "cancelled");
});

test("a button that has the focus keeps its job and its verb", async (t) => {
  const [node] = cluster.nodes;
  const state = async (name) => (await node.call(["JOB", "STATUS", name]))[3];
  const start = (name) => node.call(["JOB", "START", name, "add", "MATCH", "c:*", "RATE", 1]);
  const page = await open(t, browser, `${node.url}/jobs`);
  const card = (name) => page.locator(".job", { has: page.locator("h2", { hasText: name }) });
  await start("older");
  await card("older").locator('[value="Cancel"]').focus();
  await start("newer");
  await card("newer").waitFor();
  const asked = page.waitForEvent("dialog");
  await page.keyboard.press("Enter");
  await page.locator('.job[data-state^="cancel"]', { hasText: /older|newer/ }).waitFor();
  assert.equal(await state("newer"), "running");
  assert.match((await asked).message(), /Cancel the job “older”/);

  await card("newer").locator('[value="Pause"]').focus();
  await node.call(["JOB", "CANCEL", "newer"]);
  await card("newer").locator('[value="Delete"]').waitFor();
  assert.equal(await page.locator(".job button:focus").count(), 0);
});
