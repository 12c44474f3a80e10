// The shares of a memory cap, on one node.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { launch, open, sees } from "./common/browser.js";
import { startCluster } from "./common/nodes.js";

const CAP_KIB = 1 << 20;

let browser, cluster, node;

before(async () => {
  [browser, cluster] = await Promise.all([launch(), startCluster(1)]);
  [node] = cluster.nodes;
});
after(() => Promise.all([browser?.close(), cluster?.stop()]));

test("a node without a memory cap shows no shares", async (t) => {
  const status = JSON.parse(await node.call(["SIHAI", "STATUS"]));
  if (status.memory_shares) return t.skip("the tests themselves run under a memory cap");
  const page = await open(t, browser, node.url);
  await sees(page, "#nodes", "this node");
  assert.equal(await page.locator("#memory-shares").count(), 0);
});

test("a capped node shows the limits that INFO has, and the use of its data share", async (t) => {
  await node.kill();
  await node.start(["sh", "-c", 'ulimit -d "$0" && exec "$@"', CAP_KIB]);
  const page = await open(t, browser, node.url);
  const shares = [...(await node.call(["INFO", "memory"])).matchAll(/memory_share_(\w+):used=\d+,limit=(\d+)/g)];
  assert.equal(await page.locator("#memory-shares meter").count(), 4);
  assert.equal(shares.length, 4);
  for (const [, name, limit] of shares) assert.equal(await page.getAttribute(`[data-share="${name}"] meter`, "max"), limit);
  await node.call(["SET", "large", "x".repeat(5 << 20)]);
  await sees(page, '[data-share="data"]', /^5(\.\d+)? MiB \//);
});
