// Who may see the console: logins, restricted users, and requests from other sites.

import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { request } from "node:http";
import { after, before, test } from "node:test";
import { enter, launch, open, sees, visit } from "./common/browser.js";
import { startCluster } from "./common/nodes.js";

const ADMIN = ["AUTH", "admin secret"];

let browser, cluster, node;

before(async () => {
  [browser, cluster] = await Promise.all([launch(), startCluster(1, ["--http-host", "db.example"])]);
  [node] = cluster.nodes;
});
after(() => Promise.all([browser?.close(), cluster?.stop()]));

/** A request with any headers, which `fetch` doesn't allow. With a form, it is a POST. */
async function http(path, headers = {}, form = null) {
  const options = { method: form ? "POST" : "GET", headers: { "content-type": "application/x-www-form-urlencoded", ...headers } };
  const [response] = await once(request(node.url + path, options).end(form && `${new URLSearchParams(form)}`), "response");
  const first = response.headers["content-type"] === "text/event-stream" ? await once(response, "data") : await response.toArray();
  response.destroy();
  return { status: response.statusCode, headers: response.headers, body: Buffer.concat(first).toString() };
}

async function logIn(page, user, password) {
  await page.fill("[name=user]", user);
  await page.fill("[name=password]", password);
  await Promise.all([page.waitForEvent("load"), page.keyboard.press("Enter")]);
}

test("a foreign Host is refused, except by the probes", async () => {
  for (const path of ["/", "/keys", "/cluster/live"]) assert.equal((await http(path, { host: "other.example" })).status, 403, path);
  for (const host of ["localhost:1", "db.example"]) assert.equal((await http("/", { host })).status, 200, host);
  for (const path of ["/healthz", "/readyz", "/metrics", "/status"]) assert.equal((await http(path, { host: "other.example" })).status, 200, path);
});

test("a change from a foreign Origin, or by GET, isn't executed", async () => {
  const form = { line: "SET forged 1" };
  for (const headers of [{ origin: "http://other.example" }, { origin: "null" }, { "sec-fetch-site": "cross-site" }, {}]) {
    assert.equal((await http("/terminal/run", headers, form)).status, 403);
  }
  assert.equal((await http(`/terminal/run?${new URLSearchParams(form)}`)).status, 405);
  assert.equal(await node.call(["GET", "forged"]), null);
  assert.equal((await http("/terminal/run", { origin: node.url }, form)).status, 200);
  assert.equal(await node.call(["GET", "forged"]), "1");
});

test("pages forbid framing, foreign files and reading by other origins", async () => {
  const { headers } = await http("/", { origin: "http://other.example" });
  assert.match(headers["content-security-policy"], /^default-src 'none'; script-src 'self';.* frame-ancestors 'none'$/);
  assert.equal(headers["access-control-allow-origin"], undefined);
});

test("with a password, nothing is shown or executed before the login", async (t) => {
  await node.call(["CONFIG", "SET", "requirepass", ADMIN[1]]);
  for (const path of ["/", "/terminal", "/keys", "/search", "/databases"]) assert.match((await http(path)).body, /action="\/login"/, path);
  for (const path of ["/cluster/live", "/terminal/live", "/search/live"]) assert.match((await http(path)).body, /^event: login/, path);
  assert.equal((await http("/terminal/run", { origin: node.url }, { line: "DEL forged" })).status, 401);

  const page = await open(t, browser, `${node.url}/terminal`);
  await logIn(page, "<b>nobody</b>", "guess");
  await sees(page, ".login", "The user or the password is wrong");
  assert.equal(await page.inputValue("[name=user]"), "<b>nobody</b>");
  await logIn(page, "", ADMIN[1]);
  await page.locator("html[data-ready]").waitFor();
  assert.equal(await enter(page, "GET forged"), '"1"');

  const [{ name, value, httpOnly, sameSite }] = await page.context().cookies();
  assert.deepEqual([httpOnly, sameSite], [true, "Strict"]);
  await page.click(".account button");
  await page.locator(".login").waitFor();
  assert.match((await http("/", { cookie: `${name}=${value}` })).body, /action="\/login"/);
});

test("a logout ends all of a browser's sessions, and a TLS proxy gets a secure cookie", async () => {
  const logInFrom = async (headers) => {
    const reply = await http("/login", { origin: node.url, ...headers }, { user: "", password: ADMIN[1], next: "/" });
    return reply.headers["set-cookie"][0];
  };
  const pair = (cookie) => cookie.split(";")[0];
  const isValid = async (cookie) => !(await http("/", { cookie })).body.includes('action="/login"');
  const first = await logInFrom({});
  assert.doesNotMatch(first, /Secure/);
  const proxied = await logInFrom({ origin: node.url.replace("http", "https"), cookie: pair(first) });
  assert.match(proxied, /; Secure/);
  const other = pair(await logInFrom({}));
  assert.deepEqual(await Promise.all([pair(first), pair(proxied), other].map(isValid)), [false, true, true]);
  await http("/logout", { origin: node.url, cookie: `${pair(proxied)}; __Host-${other}` }, {});
  assert.deepEqual(await Promise.all([pair(proxied), other].map(isValid)), [false, false]);
});

test("a restricted user sees and does only what its commands allow", async (t) => {
  await node.call(ADMIN, ["ACL", "SETUSER", "reader", "on", ">pass", "~public:*", "+get", "+sihai|status"], ["MSET", "public:a", "1", "private", "2"]);
  const page = await open(t, browser, node.url);
  await logIn(page, "reader", "pass");
  await sees(page, "#events", "Only this node's own view");
  assert.equal(await page.locator("#charts, #heat").count(), 0);

  await visit(page, "/terminal");
  assert.equal(await enter(page, "GET public:a"), '"1"');
  assert.match(await enter(page, "GET private"), /NOPERM/);
  assert.match(await enter(page, "SET public:a 2"), /NOPERM/);
  assert.match(await enter(page, `AUTH "${ADMIN[1]}"`), /Not executed/);
  assert.equal(await page.locator(".waterfall").count(), 0);

  await visit(page, "/databases");
  assert.doesNotMatch(await page.textContent("main"), /127\.0\.0\.1:/);

  await node.call(ADMIN, ["ACL", "SETUSER", "reader", "-sihai"]);
  await visit(page, "/");
  await sees(page, ".failure", "Your user may not see this");

  await node.call(ADMIN, ["ACL", "SETUSER", "reader", "resetpass", ">other"]);
  await visit(page, "/");
  await page.locator(".login").waitFor();
});

test("the manual's observer can use the views, and can't disturb other clients", async (t) => {
  const manual = readFileSync(new URL("../../../docs/console.md", import.meta.url), "utf8");
  await node.call(ADMIN, manual.match(/^ACL SETUSER observer .*/m)[0].split(" "), ["SELECT", 2], ["SET", "observed", "1"]);
  const page = await open(t, browser, node.url);
  await logIn(page, "observer", "a-long-password");
  await sees(page, "#health", "All is well");
  await visit(page, "/keys?db=2");
  await sees(page, "#key-rows", "observed");
  await visit(page, "/databases");
  await sees(page, "#clients", "observer");
  await visit(page, "/terminal");
  for (const line of ["CLIENT KILL ID 999999", "CLIENT PAUSE 1", "CLIENT UNPAUSE", "CLIENT UNBLOCK 999999", "CLIENT NO-EVICT ON", "DEL observed"]) {
    assert.match(await enter(page, line), /NOPERM/, line);
  }
});

test("a job's error doesn't name a key that the user may not read", async (t) => {
  const library = "#!lua name=read\nredis.register_function('read', function(keys) for _, key in ipairs(keys) do redis.call('GET', key) end end)";
  await node.call(ADMIN, ["FUNCTION", "LOAD", library], ["ACL", "SETUSER", "worker", "on", ">pass", "~public:*", "+@all"]);
  await node.call(["AUTH", "worker", "pass"], ["JOB", "START", "reading", "read", "MATCH", "priv*"]);
  const page = await open(t, browser, `${node.url}/jobs`);
  await logIn(page, "worker", "pass");
  assert.match(await page.textContent(".job .notice"), /^It has failed at a key that your user may not read/);
});

test("the slow commands are hidden from a user who may not read all keys", async (t) => {
  await node.call(ADMIN, ["CONFIG", "SET", "slowlog-log-slower-than", 0], ["SET", "private", "classified"]);
  const page = await open(t, browser, `${node.url}/databases`);
  await logIn(page, "worker", "pass");
  assert.doesNotMatch(await page.textContent("#slow-log"), /classified/);
  await sees(page, "#slow-log", "the right to read all keys");
});

test("failed logins are rate-limited, even before a right password", async () => {
  const attempt = (password) => http("/login", { origin: node.url }, { user: "default", password, next: "/" });
  let failures = 0;
  while ((await attempt("guess")).status !== 429) assert.ok(++failures < 30);
  const replies = [await attempt("guess"), await attempt(ADMIN[1])];
  assert.deepEqual(replies.map(({ status, headers }) => [status, headers["set-cookie"]]), [[429, undefined], [429, undefined]]);
});
