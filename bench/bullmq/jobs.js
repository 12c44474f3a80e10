// Adds and processes empty BullMQ jobs on one queue with the default prefix, and prints the jobs completed per second.
//
//   node jobs.js SECONDS PORT...
//
// The producers use the first port. The workers take the ports in turn.
import { EventEmitter, once } from "node:events";
import process from "node:process";
import { setTimeout as sleep } from "node:timers/promises";
import { Queue, Worker } from "bullmq";

const WORKERS = 3;
const CONCURRENCY = 20;
const PRODUCERS = 20;
// The producers pause at this many unfinished jobs, so that each completed job also costs one addition.
const BACKLOG_MAX = 200;
const WARM_UP_MS = 1000;

const [seconds, ...ports] = process.argv.slice(2).map(Number);
const progress = new EventEmitter().setMaxListeners(PRODUCERS);
let added = 0;
let completed = 0;
let running = true;

/**
 * @param {number} index
 * @returns {import("bullmq").QueueOptions}
 */
function optionsFor(index) {
  return { connection: { host: "127.0.0.1", port: ports[index % ports.length] } };
}

/** @param {Error} error */
function fail(error) {
  process.stderr.write(`${error.stack}\n`);
  process.exit(1);
}

/** @returns {Promise<void>} */
async function produce() {
  while (running) {
    if (added - completed >= BACKLOG_MAX) {
      await once(progress, "changed");
    } else {
      added += 1;
      await queue.add("job", { number: added }, { removeOnComplete: true });
    }
  }
}

const queue = new Queue("bench", optionsFor(0)).on("error", fail);
const workers = Array.from({ length: WORKERS }, (_, index) =>
  new Worker("bench", async () => {}, { ...optionsFor(index), concurrency: CONCURRENCY })
    .on("error", fail)
    .on("failed", (_job, error) => fail(error))
    .on("completed", () => {
      completed += 1;
      progress.emit("changed");
    }),
);
await Promise.all([queue, ...workers].map((client) => client.waitUntilReady()));
const producers = Array.from({ length: PRODUCERS }, () => produce().catch(fail));

await sleep(WARM_UP_MS);
// Until the backlog has built up, additions crowd out the workers.
while (completed < BACKLOG_MAX) {
  await sleep(10);
}
const [before, begun] = [completed, process.hrtime.bigint()];
await sleep(seconds * 1000);
const rate = ((completed - before) * 1e9) / Number(process.hrtime.bigint() - begun);

running = false;
progress.emit("changed");
await Promise.all(producers);
await Promise.all([queue, ...workers].map((client) => client.close()));
process.stdout.write(`${rate}\n`);
