// The command line never acts on another database than its prompt shows, and loses no popped element.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { enter, launch, open, sees, visit } from "./common/browser.js";
import { startCluster } from "./common/nodes.js";

/** The time in which a pop that was left waiting on the node would take an element. */
const POP_MS = 1500;
const NETWORK_ERRORS = /net::ERR_/;

let browser, cluster, node;

before(async () => {
  [browser, cluster] = await Promise.all([launch(), startCluster(1)]);
  [node] = cluster.nodes;
});
after(() => Promise.all([browser?.close(), cluster?.stop()]));

const openTerminal = (t, options) => open(t, browser, `${node.url}/terminal`, options);
const untilIdle = (page) => page.locator('#entry:not([aria-busy="true"])').waitFor();

/** Enters lines, of which one waits. */
async function block(page, text) {
  await page.fill("#line", text);
  await page.press("#line", "Enter");
  await page.locator("#stop").waitFor();
}

/** Asserts that the prompt is `prompt`, and that a write reaches `database`. */
async function assertWritesTo(page, prompt, database) {
  assert.equal(await page.textContent("#prompt"), prompt);
  await enter(page, "SET where here");
  assert.equal(await node.call(["SELECT", database], ["GETDEL", "where"]), "here");
}

test("the prompt follows a SELECT inside a transaction or a trace", async (t) => {
  const page = await openTerminal(t);
  await enter(page, "SELECT 3\nMULTI\nSELECT 0\nEXEC");
  await assertWritesTo(page, "›", 0);
  await enter(page, "MULTI\nSELECT 4\nPING\nEXEC");
  await assertWritesTo(page, "[4]›", 4);
  await enter(page, "MULTI\nSELECT 5\nDISCARD");
  await assertWritesTo(page, "[4]›", 4);
  await enter(page, "DEBUG JOURNEY SELECT 6");
  await assertWritesTo(page, "[6]›", 6);
});

test("a database that was selected by name stays selected through a swap, and not through a drop", async (t) => {
  await node.call(["DATABASE", "CREATE", "blue", "MODE", "consistent", "INDEX", 20], ["DATABASE", "CREATE", "green", "MODE", "consistent", "INDEX", 21]);
  const page = await openTerminal(t);
  await enter(page, "SELECT blue");
  await node.call(["SWAPDB", 20, 21]);
  await assertWritesTo(page, "[blue]›", "blue");
  await node.call(["DATABASE", "DROP", "blue"]);
  assert.match(await enter(page, "SET where here"), /Not executed: database blue can't be selected/);
  await enter(page, "SELECT 0");
  await assertWritesTo(page, "›", 0);
});

test("Stop keeps the database, and ends the pasted block", async (t) => {
  const page = await openTerminal(t);
  for (const line of ["BLPOP nothing 0", "SUBSCRIBE news"]) {
    await block(page, `SELECT 3\n${line}\nSET skipped 1`);
    await page.click("#stop");
    await untilIdle(page);
    await assertWritesTo(page, "[3]›", 3);
  }
  assert.equal(await node.call(["SELECT", 3], ["EXISTS", "skipped"]), 0);
});

test("a transaction doesn't run without the WATCH that Stop has ended", async (t) => {
  const page = await openTerminal(t);
  await block(page, "WATCH guarded\nBLPOP nothing 0");
  await page.click("#stop");
  await untilIdle(page);
  await node.call(["SET", "guarded", "theirs"]);
  await enter(page, "MULTI\nSET guarded mine\nEXEC");
  await sees(page, "#log", "without WATCH");
  assert.equal(await node.call(["GET", "guarded"]), "theirs");
  await assertWritesTo(page, "›", 0);
});

for (const [cause, lines] of [
  ["a mistyped SELECT", "SELECT ordrs\nDEL precious"],
  ["a mistyped SELECT in a transaction", "MULTI\nSELECT ordrs\nDEL precious\nEXEC"],
  ["an error inside EXEC", "MULTI\nINCR precious\nEXEC\nDEL precious"],
  ["a transaction that WATCH has aborted", "WATCH watched\nINCR watched\nMULTI\nPING\nEXEC\nDEL precious"],
  ["an open quote", 'SELECT "3\nDEL precious'],
]) {
  test(`a pasted block ends at ${cause}`, async (t) => {
    await node.call(["SET", "precious", "kept"]);
    const page = await openTerminal(t);
    await enter(page, lines);
    assert.equal(await node.call(["GET", "precious"]), "kept");
    await sees(page, "#log", "The remaining lines were not executed");
  });
}

test("a blocking pop still times out", async (t) => {
  assert.equal(await enter(await openTerminal(t), "BLPOP nothing 0.6"), "(nil)");
});

test("a waiting pop shows its element after the browser was offline", async (t) => {
  const page = await openTerminal(t, { expectedErrors: NETWORK_ERRORS });
  await block(page, "BLPOP offline 0");
  await page.context().setOffline(true);
  await page.locator("#toast .notice").waitFor();
  await node.call(["RPUSH", "offline", "element"]);
  await sleep(POP_MS);
  assert.equal(await node.call(["LLEN", "offline"]), 1);
  await page.context().setOffline(false);
  await sees(page, "#log pre", '"element"');
});

test("a waiting pop takes nothing after the page was left", async (t) => {
  const page = await openTerminal(t);
  await block(page, "BLPOP left 0");
  await visit(page, "/jobs");
  await node.call(["RPUSH", "left", "element"]);
  await sleep(POP_MS);
  assert.equal(await node.call(["LLEN", "left"]), 1);
});

test("a lost response is fetched again, and a lost request is reported", async (t) => {
  await node.call(["RPUSH", "lost", "first", "second"]);
  const page = await openTerminal(t, { expectedErrors: NETWORK_ERRORS });
  await enter(page, "PING");
  await page.route("**/terminal/run", (route) => route.fetch().then(() => route.abort()), { times: 1 });
  assert.equal(await enter(page, "LPOP lost"), '"first"');
  await page.route("**/terminal/run", (route) => route.abort(), { times: 1 });
  assert.match(await enter(page, "LPOP lost\nDEL lost"), /Not executed: the command didn't reach the node/);
  assert.deepEqual(await node.call(["LRANGE", "lost", 0, -1]), ["second"]);
});
