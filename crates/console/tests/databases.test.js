// The Databases view, on three nodes.

import assert from "node:assert/strict";
import { once } from "node:events";
import { connect } from "node:net";
import { after, before, test } from "node:test";
import { launch, open, sees } from "./common/browser.js";
import { startCluster, until } from "./common/nodes.js";

const [CARTS, CACHE] = [20, 21];
let browser, cluster, nodes, page, closePage;

before(async () => {
  [browser, cluster] = await Promise.all([launch(), startCluster(3)]);
  nodes = cluster.nodes;
  await nodes[0].call(["DATABASE", "CREATE", "carts", "MODE", "available", "INDEX", CARTS]);
  await nodes[1].call(["DATABASE", "CREATE", "cache", "MODE", "local", "INDEX", CACHE]);
  for (const node of nodes) await until("carts is served", () => node.call(["SELECT", CARTS], ["DBSIZE"]).then(() => true, () => false));
  // One page on node 1 for all tests, so they also show that every card is live.
  page = await open({ after: (check) => (closePage = check) }, browser, `${nodes[0].url}/databases`);
});

after(async () => {
  try {
    await closePage?.();
  } finally {
    await Promise.all([browser?.close(), cluster?.stop()]);
  }
});

/** Cuts (1) or heals (0) both links of node 3. */
function partition(cut) {
  return Promise.all([1, 2].flatMap((id) => [nodes[id - 1].call(["DEBUG", "DROP", 3, cut]), nodes[2].call(["DEBUG", "DROP", id, cut])]));
}

test("each database is listed under its mode, with its keys", async () => {
  await nodes[0].call(["MSET", "a", 1, "b", 2, "c", 3]);
  await nodes[1].call(["SELECT", CACHE], ["SET", "a", 1]);
  await sees(page, '[data-mode="consistent"] a[href="/keys?db=0"]', /Database 0\s*3 keys/);
  await sees(page, `[data-mode="available"] a[href="/keys?db=${CARTS}"]`, /carts\s*0 keys/);
  await sees(page, `[data-mode="local"] a[href="/keys?db=${CACHE}"]`, /cache\s*Node 2\s*1 key$/);
  await sees(page, '[data-mode="available"]', "Every node takes reads and writes");
});

test("both sides of a partition show what the other lacks, and converge when it heals", async (t) => {
  await sees(page, "#convergence .verdict", "Converged");
  await partition(1);
  await nodes[0].call(["SELECT", CARTS], ["SET", "x", 1], ["SET", "y", 1]);
  await nodes[2].call(["SELECT", CARTS], ["SET", "z", 1]);
  await sees(page, "#convergence .verdict", "Out of contact: Node 3");
  await sees(page, '#convergence [data-node="1"] [data-peer="3"].outdated', /^[1-9]\d*,/);
  await sees(page, "#clients", "No report from Node 3");

  const minority = await open(t, browser, `${nodes[2].url}/databases`, { locale: "zh-CN", viewport: { width: 390, height: 800 } });
  await sees(minority, '#convergence [data-node="3"] [data-peer="1"].outdated', /^[1-9]\d*（/);
  assert.equal(await minority.evaluate("document.documentElement.scrollWidth"), 390);

  await partition(0);
  await sees(page, "#convergence .verdict", "Converged");
  await sees(minority, "#convergence .verdict", "已收敛");
  await sees(page, `[data-database="${CARTS}"]`, /carts\s*3 keys/);
});

test("markup in a client's name and in a slow command stays text", async (t) => {
  const markup = "<img/src=x/onerror=alert(1)>";
  await nodes[1].call(["CONFIG", "SET", "slowlog-log-slower-than", 0]);
  const client = connect(nodes[1].port, "127.0.0.1");
  t.after(() => client.destroy());
  client.write(`CLIENT SETNAME ${markup}\r\nSET ${markup} 1\r\n`);
  await once(client, "data");
  await sees(page, "#clients tr", `${markup}127.0.0.1:${client.localPort}Node 2`);
  await sees(page, "#slow-log .statement", `SET ${markup} 1`);
  assert.equal(await page.locator("main img").count(), 0);
});

test("a card that the user may not see says so, and isn't asked for again", async () => {
  await nodes[0].call(["ACL", "SETUSER", "default", "-client|list"]);
  await sees(page, "#clients", "It needs SIHAI GATHER and CLIENT LIST.");
  await nodes[0].call(["ACL", "LOG", "RESET"]);
  // The slow log is fetched as often as the clients would be.
  await nodes[1].call(["SET", "later", 1]);
  await sees(page, "#slow-log .statement", "SET later 1");
  assert.deepEqual(await nodes[0].call(["ACL", "LOG"]), []);
});
