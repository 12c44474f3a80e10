// The Keys view, against one real node. Each test has a database of its own.

import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { after, before, test } from "node:test";
import { launch, open, sees, visit } from "./common/browser.js";
import { startCluster } from "./common/nodes.js";

let browser, cluster, node;
before(async () => {
  [browser, cluster] = await Promise.all([launch(), startCluster(1)]);
  [node] = cluster.nodes;
});
after(() => Promise.all([browser?.close(), cluster?.stop()]));

const ROWS = "#key-list tbody tr";

const exactly = (text) => new RegExp(`^${RegExp.escape(text)}$`);

/** Runs `commands` in a database, and opens its page. Returns the page, and `call` for that database. */
async function setUp(t, db, commands, query = "") {
  const call = (...commands) => node.call(["SELECT", db], ...commands);
  await call(...commands);
  const page = await open(t, browser, `${node.url}/keys?db=${db}${query}`, { viewport: { width: 1100, height: 700 } });
  await page.locator(".keys:not(:has(.loading)), .login").first().waitFor();
  return { call, page };
}

/** Activates a visible link or button. The keyboard needs no animation frames, unlike a click. */
function press(page, name, within = "main") {
  return page.locator(`${within} :is(a, button):visible`).filter({ hasText: exactly(name) }).press("Enter");
}

/** Activates a link or button, and waits until the key's pane has been replaced. */
async function go(page, name, within = "#key-detail") {
  const old = await page.getAttribute("#key-detail", "data-key");
  await press(page, name, within);
  await page.locator(`#key-detail:not([data-key="${old}"])`).waitFor();
}

async function fill(page, fields) {
  for (const [name, value] of Object.entries(fields)) await page.locator(`#key-detail [name=${name}]:visible`).last().fill(value);
}

async function submit(page, fields, button) {
  await fill(page, fields);
  await go(page, button);
}

async function refused(page, fields, button, reason) {
  await fill(page, fields);
  await press(page, button, "#key-detail form");
  await sees(page, "#toast .bad", reason);
}

async function search(page, pattern) {
  await page.fill("[name=pattern]", pattern);
  await page.keyboard.press("Enter");
}

test("keys are paged and filtered, and the URL keeps the state", async (t) => {
  const pairs = (prefix, count) => Array.from({ length: count }, (_, index) => [`${prefix}:${index}`, "v"]).flat();
  const { page, call } = await setUp(t, 1, [["MSET", ...pairs("user", 450)], ["HSET", "user:[h]", "a", 1]]);
  assert.ok((await page.locator(ROWS).count()) < 451);
  while (await page.locator("#scan-toggle").count()) {
    const next = await page.getAttribute("#scan", "data-next");
    await page.locator("#scan-toggle").press("Enter");
    await page.locator(`#scan:not([data-next="${next}"])`).waitFor();
  }
  assert.equal(await page.locator(ROWS).count(), 451);

  await page.selectOption("[name=type]", "hash");
  await sees(page, "#scan", /^1 found · scan complete/);
  await go(page, "user:[h]", "#key-list");
  await page.reload();
  await sees(page, ".facts", `Slot${await call(["CLUSTER", "KEYSLOT", "user:[h]"])}`);
  await sees(page, ".facts", "Node 1 (leader)");
  await page.goBack();
  await sees(page, "#key-detail", "No key is open");

  // More keys than one request examines.
  await call(["MSET", ...pairs("{filler}", 70_000)]);
  await page.route("**/keys/more*", () => {}, { times: 1 });
  const held = page.waitForRequest("**/keys/more*");
  await visit(page, "/keys?db=1&pattern=absent*");
  await held;
  await page.locator("#scan-toggle").press("Enter");
  await page.getByRole("button", { name: "Continue" }).press("Enter");
  await sees(page, "#scan", "No key matches");
  await search(page, "user:44?");
  await sees(page, "#scan", /^10 found · scan complete/);
  await search(page, "user:7");
  await sees(page, "#scan", "Exact match");
  assert.deepEqual(await page.locator(`${ROWS} th`).allTextContents(), ["user:7"]);
});

test("every type is created and edited, and keeps its TTL", async (t) => {
  const { page, call } = await setUp(t, 2, []);
  const create = async (kind, fields) => {
    await go(page, "New key", "#key-filter");
    await page.selectOption("[name=kind]", kind);
    await submit(page, { name: kind, ttl: "1000", ...fields }, "Create");
  };
  const add = async (title, fields, button = "Add") => {
    await press(page, title);
    await submit(page, fields, button);
  };
  const edit = async (element, fields, button = "Save") => {
    await go(page, element);
    await submit(page, fields, button);
  };

  await create("string", { value: "one" });
  await submit(page, { value: '{"b":1.10,"a":[]}' }, "Save");
  await go(page, "JSON");
  assert.equal(await page.textContent("pre.value"), '{\n  "b": 1.10,\n  "a": []\n}');
  assert.equal(await call(["GET", "string"]), '{"b":1.10,"a":[]}');

  await create("hash", { field: "a", value: "1" });
  await add("Add field", { field: "b", value: "2" });
  await edit("a", {}, "Remove field");
  await go(page, "b");
  await add("Set field TTL", { ttl: "500" }, "Apply");
  await submit(page, { value: "3" }, "Save");
  assert.deepEqual(await call(["HGETALL", "hash"]), ["b", "3"]);
  assert.ok((await call(["HTTL", "hash", "FIELDS", 1, "b"]))[0] > 0);

  await create("list", { value: "x" });
  await call(["RPUSH", "list", "y", "x"]);
  await add("Add item", { value: "w" }, "Add at the start");
  await edit("3", {}, "Remove item");
  await edit("2", { value: "z" });
  assert.deepEqual(await call(["LRANGE", "list", 0, -1]), ["w", "x", "z"]);

  await create("set", { value: "a" });
  await edit("a", { value: "b" });
  assert.deepEqual(await call(["SMEMBERS", "set"]), ["b"]);

  await create("zset", { value: "a", score: "0.1" });
  await go(page, "a");
  await refused(page, { value: "b", score: "nan" }, "Save", "must be a number");
  await submit(page, { score: "-inf" }, "Save");
  assert.deepEqual(await call(["ZRANGE", "zset", 0, -1, "WITHSCORES"]), ["b", "-inf"]);

  await create("stream", { field: "a", value: "1" });
  const [[first]] = await call(["XGROUP", "CREATE", "stream", "workers", 0], ["XRANGE", "stream", "-", "+"]);
  await press(page, "Add entry");
  await fill(page, { field: "b", value: "2" });
  await press(page, "Another field");
  await submit(page, { field: "c", value: "3" }, "Add");
  await edit(first, {}, "Remove entry");
  await sees(page, ".groups", "workers");
  assert.deepEqual((await call(["XRANGE", "stream", "-", "+"])).map(([, fields]) => fields), [["b", "2", "c", "3"]]);

  await create("ReJSON-RL", { value: '{"b":1}' });
  await refused(page, { value: "{b" }, "Save", "line 1 column 2");
  await submit(page, { value: '{"b": 2, "a": []}' }, "Save");
  assert.equal(await call(["JSON.GET", "ReJSON-RL"]), '{"b":2,"a":[]}');

  await create("MBbloom--", { value: "a" });
  await add("Add item", { value: "b" });
  assert.deepEqual(await call(["BF.MEXISTS", "MBbloom--", "a", "b", "c"]), [1, 1, 0]);

  const keys = ["string", "hash", "list", "set", "zset", "stream", "ReJSON-RL", "MBbloom--"];
  for (const key of keys) assert.ok((await call(["TTL", key])) > 0, key);
  assert.equal(await page.locator(ROWS).count(), keys.length);
});

for (const mode of ["consistent", "available"]) {
  test(`in ${mode} mode, neither a rename nor an edit overwrites other data`, async (t) => {
    await node.call(["DATABASE", "CREATE", mode, "MODE", mode]);
    const { page, call } = await setUp(t, mode, [["SET", "a", "1", "EX", 1000], ["SET", "b", "2"]], "&key=a");
    await sees(page, ".facts", mode === "available" ? "Every node" : "Shard");
    await call(["APPEND", "a", "0"]);
    await refused(page, { value: "mine" }, "Save", "has changed");
    assert.deepEqual([await call(["GET", "a"]), await page.inputValue("[name=value]")], ["10", "mine"]);
    await go(page, "Reload");
    await submit(page, { value: "mine" }, "Save");

    await press(page, "Rename");
    await refused(page, { name: "b" }, "Rename", "exists");
    await fill(page, { name: "c" });
    await go(page, "Rename", "#rename-key");
    assert.deepEqual(await call(["MGET", "a", "b", "c"]), [null, "2", "mine"]);
    await press(page, "Set TTL");
    await go(page, "Remove TTL");
    assert.equal(await call(["TTL", "c"]), -1);
    await go(page, "Delete");
    assert.deepEqual([await call(["KEYS", "*"]), await page.locator(`${ROWS} th`).allTextContents()], [["b"], ["b"]]);
  });
}

test("a list that has shifted isn't edited at the old index", async (t) => {
  const { page, call } = await setUp(t, 3, [["RPUSH", "list", "x", "x"]], "&key=list&item=1");
  await call(["LPUSH", "list", "w"]);
  await refused(page, { value: "y" }, "Save", "has changed");
  assert.deepEqual(await call(["LRANGE", "list", 0, -1]), ["w", "x", "x"]);
});

test("markup is text, and any bytes survive an edit", async (t) => {
  const markup = `</textarea>"><img src=x onerror=alert(1)>`;
  const bytes = Buffer.from(Array.from({ length: 256 }, (_, byte) => byte));
  const samples = [
    ["(empty)", "", "\n\nleading \\n"],
    ["a\\r\\nb", "a\r\nb", "one\r\ntwo\r"],
    ["\\xff\\x00\\\\", Buffer.from([255, 0, 92]), bytes],
  ];
  const { page, call } = await setUp(t, 4, [["HSET", markup, markup, markup], ...samples.map(([, key, value]) => ["SET", key, value])]);
  await go(page, markup, "#key-list");
  assert.deepEqual(await page.locator("#key-detail :is(h2, tbody th, tbody td)").allTextContents(), [markup, markup, markup]);
  await go(page, markup);
  assert.equal(await page.inputValue("#editor [name=value]"), markup);
  assert.equal(await page.locator("main img").count(), 0);

  for (const [name, key, value] of samples) {
    await go(page, name, "#key-list");
    if (value === bytes) {
      await sees(page, "pre.hex", "000000f0  f0 f1");
      await go(page, "Edit");
    }
    await submit(page, { value: `${await page.inputValue("[name=value]")}!` }, "Save");
    const stored = await call(["EVAL", "return redis.sha1hex(redis.call('GET', KEYS[1]))", 1, key]);
    assert.equal(stored, createHash("sha1").update(value).update("!").digest("hex"), name);
  }
});

test("large values are paged, and only whole ones are edited", async (t) => {
  const [text, member] = ["四海".repeat(7000), "m".repeat(5000)];
  const items = Array.from({ length: 120 }, (_, index) => `item ${index}`);
  const commands = [["SET", "text", text], ["SETRANGE", "huge", 20 << 20, "end"], ["SADD", "set", member, "b"], ["RPUSH", "list", ...items]];
  const { page, call } = await setUp(t, 5, commands, "&key=text");
  const first = await page.textContent("pre.value");
  assert.equal(await page.locator("#editor :is(textarea, .primary)").count(), 0);
  await go(page, "Next");
  assert.equal(first + (await page.textContent("pre.value")), text);
  await go(page, "Edit the whole value");
  await submit(page, { value: `${await page.inputValue("[name=value]")}!` }, "Save");
  assert.equal(await call(["GET", "text"]), `${text}!`);

  await go(page, "huge", "#key-list");
  await go(page, "Last");
  assert.equal(await page.textContent("pre.value"), "end");

  await go(page, "set", "#key-list");
  await go(page, `${member.slice(0, 200)}…`);
  await go(page, "Remove member");
  assert.deepEqual(await call(["SMEMBERS", "set"]), ["b"]);

  await go(page, "list", "#key-list");
  await go(page, "Next");
  assert.deepEqual(await page.locator(".elements td").allTextContents(), items.slice(50, 100));
});

// Last, since a second user makes the console ask for a login.
test("a restricted user sees what its ACL allows", async (t) => {
  const user = ["ACL", "SETUSER", "reader", "on", ">secret", "~public:*", "%W~inbox:*", "+@read", "+select"];
  const hidden = ["private:b", "inbox:c", `private:${"long".repeat(2000)}`].flatMap((key) => [key, "hidden"]);
  const { page, call } = await setUp(t, 6, [["MSET", "public:a", "open", ...hidden], user], "&key=public:a");
  await page.fill("[name=user]", "reader");
  await page.fill("[name=password]", "secret");
  await page.keyboard.press("Enter");
  await page.locator("html[data-ready] .keys").waitFor();
  await sees(page, ".facts", "Needs SIHAI STATUS");
  assert.equal(await page.inputValue("[name=value]"), "open");
  await refused(page, { value: "mine" }, "Save", "may not");
  // Without WATCH, an edit could overwrite a change that its user hasn't seen.
  await call(["ACL", "SETUSER", "reader", "+@write"]);
  await refused(page, { value: "mine" }, "Save", "'watch'");
  assert.equal(await call(["GET", "public:a"]), "open");
  assert.doesNotMatch(await page.textContent("#key-list"), /private|inbox/);
  await sees(page, "#scan", "1 found");
  await visit(page, "/keys?db=6&key=private:b");
  await sees(page, "#key-detail", "may not read this key");

  await call(["ACL", "SETUSER", "reader", "-scan"]);
  await search(page, "*");
  await sees(page, "#scan", "may not list keys");
  await search(page, "public:a");
  await sees(page, ROWS, "public:a");
});
