// A web application's handlers on one ioredis connection, for `bench/run --only zones`. The database must be empty.
//
//   node ioredis_mix.js HOST PORT HANDLERS SECONDS INCR|script|MULTI none|each|shared
//
// The last two choose the rate limiter and the use of WAIT. It prints its figures as JSON. Each handler serves one user,
// so every reply is known in advance. Any other reply, or a lost connection, ends it with the status 1.

import assert from "node:assert/strict";
import { performance } from "node:perf_hooks";
import { argv, stdout } from "node:process";
import { Redis } from "ioredis";

// No key expires during a run.
const TTL_S = 86400;
const WAIT_TIMEOUT_MS = 10_000;
const WARM_UP_S = 0.5;
const SESSION_BYTES = 200;
const SCRIPT = `
  local count = redis.call('INCR', KEYS[1])
  if count == 1 then redis.call('EXPIRE', KEYS[1], ARGV[1]) end
  return count`;

const [host, port, handlers, seconds, limiter, wait] = argv.slice(2);
const client = new Redis({ host, port: Number(port), retryStrategy: () => null });
const digest = String(await client.script("LOAD", SCRIPT));
const users = Array.from({ length: Number(handlers) }, (_, id) => ({ id, requests: 0 }));

/** @type {Record<string, (key: string, count: number) => Promise<void>>} */
const LIMITERS = {
  async INCR(key, count) {
    assert.equal(await client.incr(key), count);
    if (count === 1) {
      assert.equal(await client.expire(key, TTL_S), 1);
    }
  },
  async script(key, count) {
    assert.equal(await client.evalsha(digest, 1, key, TTL_S), count);
  },
  async MULTI(key, count) {
    // ioredis returns the errors within EXEC, and doesn't throw them.
    const results = await client.multi().incr(key).expire(key, TTL_S).exec();
    assert.equal(results?.[0][0] ?? results?.[0][1], count);
    assert.equal(results?.[1][0] ?? results?.[1][1], 1);
  },
};

/** @type {Promise<void> | undefined} */
let pendingWait;

/** @type {Record<string, () => Promise<void>>} */
const WAITS = {
  async none() {},
  async each() {
    assert.ok((await client.wait(1, WAIT_TIMEOUT_MS)) >= 1, "no replica has acknowledged the writes");
  },
  // Replies come in order, so a WAIT without a reply was sent after every write that has one, and covers it.
  shared() {
    pendingWait ??= client.wait(1, WAIT_TIMEOUT_MS).then((replicas) => {
      // At once: the handler of the next reply must not join this WAIT.
      pendingWait = undefined;
      assert.ok(replicas >= 1, "no replica has acknowledged the writes");
    });
    return pendingWait;
  },
};

/** @typedef {{ id: number, requests: number }} User */

/**
 * @param {User} user
 * @returns {string}
 */
function sessionOf(user) {
  return `${user.id}:${user.requests}`.padEnd(SESSION_BYTES, ".");
}

/**
 * @param {User} user
 * @returns {Promise<void>}
 */
async function readSession(user) {
  assert.equal(await client.get(`session:${user.id}`), user.requests > 0 ? sessionOf(user) : null);
}

/**
 * @param {User} user
 * @returns {Promise<void>}
 */
async function handleRequest(user) {
  await LIMITERS[limiter](`rate:${user.id}`, user.requests + 1);
  await readSession(user);
  user.requests += 1;
  assert.equal(await client.set(`session:${user.id}`, sessionOf(user), "EX", TTL_S), "OK");
  await WAITS[wait]();
}

/**
 * Begins requests for that long, and waits for the last.
 * @param {number} duration_s
 * @returns {Promise<{ rate: number, p50_ms: number, p99_ms: number }>}
 */
async function serve(duration_s) {
  const steps = wait === "none" ? 3 : 4;
  const begun = performance.now();
  /** @type {number[]} */
  const latencies = [];
  await Promise.all(
    users.map(async (user) => {
      // Handlers that begin together stay in step, and the connection would carry one kind of command at a time.
      for (let step = 0; step < user.id % steps; step += 1) {
        await readSession(user);
      }
      do {
        const received = performance.now();
        await handleRequest(user);
        latencies.push(performance.now() - received);
      } while (performance.now() - begun < duration_s * 1000);
    }),
  );
  const rate = (latencies.length * 1000) / (performance.now() - begun);
  latencies.sort((a, b) => a - b);
  const [p50_ms, p99_ms] = [0.5, 0.99].map((share) => latencies[Math.floor(latencies.length * share)]);
  return { rate, p50_ms, p99_ms };
}

await serve(WARM_UP_S);
const figures = await serve(Number(seconds));
client.disconnect();
const counters = Object.fromEntries(users.map((user) => [`rate:${user.id}`, String(user.requests)]));
stdout.write(`${JSON.stringify({ figures, counters })}\n`);
