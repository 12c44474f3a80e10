// The settings and the loop of the Node.js applications. harness/history.py describes their reports.

import { env, stderr, stdout } from "node:process";
import { setTimeout } from "node:timers/promises";

export const nodes = String(env.PORTS)
  .split(",")
  .map((port) => ({ host: "127.0.0.1", port: Number(port) }));
export const password = env.PASSWORD;

/** @param {number} number */
export const key = (number) => `${env.NAME}:${number % Number(env.LISTS)}`;

/**
 * Handles `error` events, which would otherwise end the process.
 * @param {unknown} error
 */
export function log(error) {
  stderr.write(`${Date.now() / 1000} ${error}\n`);
}

/**
 * @param {"ok" | "error" | "done"} kind
 * @param {number} number
 * @param {unknown} [error]
 */
export function report(kind, number, error = "") {
  stdout.write(`@ ${Date.now() / 1000} ${kind} ${number} ${error}\n`);
}

/**
 * Goes on after any error, and leaves reconnecting to the library.
 * @param {(number: number) => Promise<unknown>} write
 */
export async function repeat(write) {
  for (let number = 0; number < 10_000; number++) {
    try {
      await write(number);
      report("ok", number);
    } catch (error) {
      report("error", number, error);
    }
    await setTimeout(25);
  }
}
