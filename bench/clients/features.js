// `replicas KEYS` or `sums KEYS`: prints, as JSON, how many of the keys `key:N` each Node.js client sees.

import { randomUUID } from "node:crypto";
import { argv, exit, stdout } from "node:process";
import { Cluster, Redis } from "ioredis";
import { createCluster, createSentinel } from "redis";
import { nodes } from "./load.js";
import { ioredisCluster, ioredisSentinel, nodeRedisCluster, nodeRedisSentinel } from "./options.js";

/** @param {{get(key: string): Promise<unknown>}} reader */
async function freshReads(reader) {
  const writer = new Redis(ioredisSentinel);
  const value = randomUUID();
  let fresh = 0;
  for (let number = 0; number < Number(argv[3]); number++) {
    await writer.set(`key:${number}`, value);
    if ((await reader.get(`key:${number}`)) === value) fresh++;
  }
  return fresh;
}

/** @returns {Promise<Record<string, number>>} */
async function replicas() {
  return {
    // The ready check would reject every healthy node, since each calls itself a master.
    "ioredis Sentinel": await freshReads(new Redis({ ...ioredisSentinel, role: "slave", enableReadyCheck: false })),
    "ioredis cluster": await freshReads(new Cluster(nodes, { ...ioredisCluster, scaleReads: "slave" })),
    "node-redis Sentinel": await freshReads(await createSentinel({ ...nodeRedisSentinel, replicaPoolSize: 1 }).connect()),
    "node-redis cluster": await freshReads(await createCluster({ ...nodeRedisCluster, useReplicas: true }).connect()),
  };
}

/** @returns {Promise<Record<string, number>>} */
async function sums() {
  const nodeRedis = await createCluster(nodeRedisCluster).connect();
  const ioredis = new Cluster(nodes, ioredisCluster);
  await ioredis.ping();
  return {
    "node-redis dbSize": await nodeRedis.dbSize(),
    "node-redis keys": (await nodeRedis.keys("*")).length,
    "ioredis keys": (await Promise.all(ioredis.nodes("master").map((node) => node.keys("*")))).flat().length,
  };
}

const counts = await (argv[2] === "replicas" ? replicas() : sums());
stdout.write(`${JSON.stringify(counts)}\n`, () => exit());
