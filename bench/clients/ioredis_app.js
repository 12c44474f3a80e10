// Writes with ioredis: `sentinel` or `cluster`.

import { argv } from "node:process";
import { Cluster, Redis } from "ioredis";
import { key, log, nodes, repeat } from "./load.js";
import { ioredisCluster, ioredisSentinel } from "./options.js";

const client = argv[2] === "cluster" ? new Cluster(nodes, ioredisCluster) : new Redis(ioredisSentinel);
client.on("error", log);
await repeat((number) => client.rpush(key(number), number));
