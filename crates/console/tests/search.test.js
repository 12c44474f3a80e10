// The Search view, on one node.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { launch, open, sees, visit } from "./common/browser.js";
import { startCluster } from "./common/nodes.js";

const MARKUP = '<img src=x> "索引"';
const VECTOR = Buffer.from(new Float32Array([0.1, 0.2]).buffer);
let browser, cluster, node;

before(async () => {
  [browser, cluster] = await Promise.all([launch(), startCluster(1)]);
  [node] = cluster.nodes;
});

after(() => Promise.all([browser?.close(), cluster?.stop()]));

/** Runs an action that loads a page, and waits for the page's scripts. */
async function load(page, action) {
  await Promise.all([page.waitForEvent("load"), action()]);
  await page.locator("html[data-ready]").waitFor();
}

async function search(page, query) {
  await page.fill("[name=query]", query);
  await load(page, () => page.keyboard.press("Enter"));
}

test("an index is listed and searched page by page, and users' text stays text", async (t) => {
  const page = await open(t, browser, `${node.url}/search`);
  await sees(page, "#indexes .command", /^FT.CREATE/);
  assert.equal(await page.isVisible("#query"), false);

  const schema = [MARKUP, "TEXT", "price", "NUMERIC", "v", "VECTOR", "FLAT", 6, "TYPE", "FLOAT32", "DIM", 2, "DISTANCE_METRIC", "L2"];
  await node.call(
    ["FT.CREATE", MARKUP, "PREFIX", 1, "<img>:", "SCHEMA", ...schema],
    ...Array.from({ length: 12 }, (_, price) => ["HSET", `<img>:${price}`, MARKUP, `${MARKUP} ${"shoes ".repeat(99)}`, "price", price, "v", VECTOR]),
    ["HSET", "<img>:bad", "price", MARKUP],
  );
  await sees(page, '#indexes [data-count="documents"]', /^12$/);
  await sees(page, "#indexes .notice", "<img>:bad");
  assert.deepEqual(await page.locator(".schema li").allTextContents(), ["<img>:", `${MARKUP} TEXT`, "price NUMERIC", "v VECTOR × 2"]);

  await load(page, () => page.click("#indexes a"));
  await search(page, "shoe");
  assert.equal(await page.textContent("#total"), "12 results");
  await sees(page, "#results dd", "binary, 8 B");
  await sees(page, "#results dd", /^<img src=x> .{100,200}…$/);
  assert.equal(await page.locator("main img").count(), 0);
  const keys = await page.locator("#results a").allTextContents();
  await load(page, () => page.click("[rel=next]"));
  assert.equal(new Set([...keys, ...(await page.locator("#results a").allTextContents())]).size, 12);
  assert.equal(await page.locator("[rel=next]").count(), 0);

  await search(page, "@price:[3");
  await sees(page, "#query .notice", (await node.call(["FT.SEARCH", MARKUP, "@price:[3", "DIALECT", 2]).catch((error) => error)).message);

  await search(page, "@price:[3 3]");
  const command = await page.textContent("#query .command");
  await visit(page, "/terminal");
  await page.fill("#line", "ft.se");
  await sees(page, "#help", "FT.SEARCH");
  await page.fill("#line", command);
  await page.press("#line", "Enter");
  await sees(page, "#log pre", '"<img>:3"');
});

test("each database has its own indexes, and an available one gives its reason for having none", async (t) => {
  await node.call(["DATABASE", "CREATE", "carts", "MODE", "available"]);
  await node.call(
    ["SELECT", 1],
    ["FT.CREATE", "docs", "ON", "JSON", "SCHEMA", "$.title", "AS", "title", "TEXT"],
    ["JSON.SET", "doc", "$", JSON.stringify({ title: "tea", v: Array(32).fill(0.5) })],
  );
  const page = await open(t, browser, `${node.url}/search`);
  await load(page, () => page.selectOption("[name=db]", "1"));
  await load(page, () => page.click("#indexes a"));
  assert.deepEqual(await page.locator("#results dd").allTextContents(), ["tea", "32 numbers"]);
  await sees(page, "#query .command", /^SELECT 1\sFT.SEARCH docs/);
  await visit(page, "/search?db=carts");
  await sees(page, "#indexes .notice", "available");
});

test("a read-only user searches the indexes whose keys it may read", async (t) => {
  await node.call(["FT.CREATE", "private", "SCHEMA", "name", "TEXT"], ["ACL", "SETUSER", "reader", "on", ">pass", "~<img>:*", "+@read"]);
  const page = await open(t, browser, `${node.url}/search`);
  await page.fill("[name=user]", "reader");
  await page.fill("[name=password]", "pass");
  await load(page, () => page.keyboard.press("Enter"));
  await sees(page, "#indexes a", MARKUP);
  assert.equal(await page.locator("#indexes a").count(), 1);
  await load(page, () => page.click("#indexes a"));
  assert.equal(await page.textContent("#total"), "12 results");
  await visit(page, "/search?index=private");
  await sees(page, "#query .notice", "NOPERM");
});
