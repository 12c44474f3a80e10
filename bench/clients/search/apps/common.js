// What the Node.js scenarios share. Their only argument is a node's URL.

import { argv } from "node:process";
import { createClient } from "redis";

const WORDS = ["tea", "rice", "salt"];

export const dimensions = WORDS.length;

/**
 * Counts the known words, so the order of distances can be read from the texts.
 * @param {string} text
 * @returns {number[]}
 */
function embed(text) {
  return WORDS.map((known) => text.split(" ").filter((word) => word === known).length);
}

export const embeddings = {
  /** @type {(text: string) => Promise<number[]>} */
  embedQuery: async (text) => embed(text),
  /** @type {(texts: string[]) => Promise<number[][]>} */
  embedDocuments: async (texts) => texts.map(embed),
};

export const client = createClient({ url: argv[2], socket: { reconnectStrategy: false } });
await client.connect();
