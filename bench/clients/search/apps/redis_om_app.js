// redis-om's repositories, of hashes and of JSON documents.

import assert from "node:assert/strict";
import { EntityId, Repository, Schema } from "redis-om";
import { client } from "./common.js";

const FIELDS = {
  name: { type: "text" },
  shops: { type: "string[]" },
  price: { type: "number", sortable: true },
};

/**
 * @param {any} search
 * @returns {Promise<string[]>}
 */
async function namesByPrice(search) {
  /** @type {{name: string}[]} */
  const found = await search.sortAscending("price").return.all({ pageSize: 2 });
  return found.map((entity) => entity.name);
}

for (const dataStructure of ["HASH", "JSON"]) {
  let goods = new Repository(new Schema("goods", FIELDS, { dataStructure }), client);
  // This first drops the index, which doesn't exist.
  await goods.createIndex();
  const black = await goods.save({ name: "black tea", shops: ["north"], price: 20, sold: true });
  await goods.createIndex();
  const salt = await goods.save({ name: "salt", shops: ["south"], price: 30, sold: false });
  const green = await goods.save({ name: "green tea", shops: ["north", "south"], price: 10, sold: false });

  assert.deepEqual(await namesByPrice(goods.search()), ["green tea", "black tea", "salt"]);
  assert.deepEqual(await namesByPrice(goods.search().where("name").matches("tea")), ["green tea", "black tea"]);
  assert.deepEqual(await namesByPrice(goods.search().where("shops").contains("south").and("price").gt(10)), ["salt"]);

  // A changed schema replaces the index.
  goods = new Repository(new Schema("goods", { ...FIELDS, sold: { type: "boolean" } }, { dataStructure }), client);
  await goods.createIndex();
  assert.deepEqual(await namesByPrice(goods.search().where("sold").false()), ["green tea", "salt"]);

  await goods.remove(green[EntityId]);
  assert.deepEqual(await namesByPrice(goods.search()), ["black tea", "salt"]);

  await goods.dropIndex();
  assert.deepEqual(await client.ft._list(), []);
  await goods.dropIndex();
  assert.deepEqual(await goods.fetch(salt[EntityId]), salt);
  await goods.remove(black[EntityId], salt[EntityId]);
  assert.deepEqual(await client.keys("*"), []);
}

await client.quit();
