// LangGraph.js's checkpointer and store.

import assert from "node:assert/strict";
import console from "node:console";
import { emptyCheckpoint } from "@langchain/langgraph-checkpoint";
import { RedisSaver } from "@langchain/langgraph-checkpoint-redis";
import { RedisStore } from "@langchain/langgraph-checkpoint-redis/store";
import { client, dimensions, embeddings } from "./common.js";

// The library only logs an unexpected error of FT.CREATE.
console.error = (/** @type {unknown[]} */ ...parts) => assert.fail(parts.join(" "));

const saver = new RedisSaver(client);

/** @type {(id: string) => object} */
const thread = (id) => ({ configurable: { thread_id: id, checkpoint_ns: "" } });

/**
 * @param {object} parent
 * @param {number} step
 * @param {string} order
 * @returns {Promise<object>}
 */
function save(parent, step, order) {
  const versions = { order: step };
  const checkpoint = {
    ...emptyCheckpoint(),
    id: `step-${step}`,
    ts: new Date(step * 1000).toISOString(),
    channel_values: { order },
    channel_versions: versions,
  };
  return saver.put(parent, checkpoint, { source: "loop", step, parents: {} }, versions);
}

/**
 * @param {string} id
 * @param {object} [filter] With a filter, even an empty one, the library searches its index.
 * @returns {Promise<string[]>}
 */
function orders(id, filter = {}) {
  return Array.fromAsync(saver.list(thread(id), { filter }), ({ checkpoint }) => checkpoint.channel_values.order);
}

const first = await save(thread("table-1"), 1, "tea");
const second = await save(first, 2, "rice");
await save(thread("table-2"), 1, "salt");
await saver.putWrites(second, [["order", "more tea"]], "waiter");
const latest = await saver.getTuple(thread("table-1"));
assert.deepEqual([latest.config, latest.parentConfig], [second, first]);
assert.deepEqual(latest.pendingWrites, [["waiter", "order", "more tea"]]);
assert.deepEqual((await orders("table-1")).sort(), ["rice", "tea"]);
assert.deepEqual(await orders("table-1", { source: "loop", step: 1 }), ["tea"]);
await saver.deleteThread("table-1");
assert.deepEqual([await orders("table-1"), await orders("table-2")], [[], ["salt"]]);

const store = new RedisStore(client, { index: { dims: dimensions, embed: embeddings } });
const north = ["north", "goods"];
const south = ["south", "goods"];

/**
 * @param {object} options
 * @returns {Promise<string[]>}
 */
async function keysInNorth(options) {
  /** @type {{key: string}[]} */
  const found = await store.search(north, options);
  return found.map((item) => item.key);
}

await store.setup();
await store.put(north, "item-1", { text: "tea rice", price: 20 });
await store.put(north, "item-2", { text: "salt", price: 30 });
await store.setup();
await store.put(north, "item-3", { text: "tea", price: 10 });
await store.put(south, "item-1", { text: "tea", price: 40 });
assert.deepEqual((await store.get(north, "item-1")).value, { text: "tea rice", price: 20 });
assert.deepEqual(await store.listNamespaces(), [north, south]);
assert.deepEqual(await keysInNorth({ query: "tea" }), ["item-3", "item-1", "item-2"]);
assert.deepEqual(await keysInNorth({ filter: { price: { $gt: 10 } } }), ["item-2", "item-1"]);
await store.delete(north, "item-1");
assert.deepEqual(await keysInNorth({ query: "tea" }), ["item-3", "item-2"]);
assert.equal((await store.get(south, "item-1")).value.price, 40);

// The library can't drop an index, but it recognizes the error of a search in a missing one.
for (const index of ["store", "store_vectors"]) {
  await client.ft.dropIndex(index);
  await assert.rejects(client.ft.dropIndex(index), /Unknown index name/);
}
assert.equal(await store.get(south, "item-1"), null);
assert.deepEqual(await keysInNorth({ query: "tea" }), []);

await client.quit();
