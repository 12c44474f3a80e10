// Submits BullMQ jobs through Sentinel, or runs them with the argument `worker`.

import { argv } from "node:process";
import { Queue, Worker } from "bullmq";
import { log, repeat, report } from "./load.js";
import { ioredisSentinel as connection } from "./options.js";

if (argv[2] === "worker") {
  new Worker("jobs", async (job) => report("done", job.data.number), { connection, concurrency: 2 }).on("error", log);
} else {
  const queue = new Queue("jobs", { connection }).on("error", log);
  await repeat((number) => queue.add("work", { number }, { removeOnComplete: true }));
}
