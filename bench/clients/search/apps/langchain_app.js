// LangChain.js's two vector stores.

import assert from "node:assert/strict";
import { FluentRedisVectorStore, Num, RedisVectorStore, Tag } from "@langchain/redis";
import { client, embeddings } from "./common.js";

const DOCUMENTS = [
  { pageContent: "tea rice", metadata: { shop: "north", price: 20 } },
  { pageContent: "salt", metadata: { shop: "south", price: 30 } },
  { pageContent: "tea", metadata: { shop: "south", price: 10 } },
];

/**
 * @param {any} store
 * @param {unknown} [filter]
 * @returns {Promise<string[]>}
 */
async function nearTea(store, filter) {
  /** @type {{pageContent: string}[]} */
  const found = await store.similaritySearch("tea", 10, filter);
  return found.map((document) => document.pageContent);
}

/**
 * Adds through two stores. The second must find the index, and overwrite nothing.
 * @param {() => any} open
 * @returns {Promise<any>}
 */
async function fill(open) {
  await open().addDocuments(DOCUMENTS.slice(0, 2));
  const store = open();
  await store.addDocuments(DOCUMENTS.slice(2));
  assert.deepEqual(await nearTea(store), ["tea", "tea rice", "salt"]);
  const [[nearest, distance]] = await store.similaritySearchWithScore("tea", 1);
  assert.deepEqual([nearest.metadata, distance], [DOCUMENTS[2].metadata, 0]);
  return store;
}

/**
 * @param {any} store
 * @returns {Promise<void>}
 */
async function dropTwice(store) {
  await store.delete({ deleteAll: true });
  assert.deepEqual(await client.ft._list(), []);
  assert.deepEqual(await client.keys("*"), []);
  assert.equal(await store.dropIndex(), false);
}

const options = { redisClient: client, indexName: "goods" };

const plain = await fill(() => new RedisVectorStore(embeddings, options));
// The library escapes the quotes and colons of the metadata, so a name and its value are one word.
assert.deepEqual(await nearTea(plain, ['"shop":"south"']), ["tea", "salt"]);
// The library numbers new keys from FT.INFO's count of documents.
await plain.delete({ ids: ["2"] });
assert.deepEqual(await nearTea(plain), ["tea rice", "salt"]);
await dropTwice(plain);

const customSchema = [
  { name: "shop", type: "tag" },
  { name: "price", type: "numeric" },
];
const fluent = await fill(() => new FluentRedisVectorStore(embeddings, { ...options, customSchema }));
assert.deepEqual(await nearTea(fluent, Tag("shop").eq("south")), ["tea", "salt"]);
assert.deepEqual(await nearTea(fluent, Tag("shop").eq("south").and(Num("price").gt(10))), ["salt"]);
await dropTwice(fluent);

await client.quit();
