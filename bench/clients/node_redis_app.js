// Writes with node-redis: `sentinel` or `cluster`.

import { argv } from "node:process";
import { createCluster, createSentinel } from "redis";
import { key, log, repeat } from "./load.js";
import { nodeRedisCluster, nodeRedisSentinel } from "./options.js";

const client = argv[2] === "cluster" ? createCluster(nodeRedisCluster) : createSentinel(nodeRedisSentinel);
client.on("error", log);
await client.connect();
await repeat((number) => client.rPush(key(number), String(number)));
