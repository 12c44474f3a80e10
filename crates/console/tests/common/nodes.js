// Real nodes for the browser tests. SIHAI names the binary.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { connect, createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

export const SIHAI = process.env.SIHAI ?? new URL("../../../../target/debug/sihai", import.meta.url).pathname;
/** Deadlines only catch hangs. */
export const DEADLINE_MS = 60_000;

const HTTP_OFFSET = 2000;
const PEER_OFFSET = 10_000;

/** Waits until `check` returns a true value, and returns it. */
export async function until(what, check) {
  const deadline = Date.now() + DEADLINE_MS;
  for (;;) {
    const result = await check();
    if (result) return result;
    if (Date.now() > deadline) throw new Error(`timed out waiting until ${what}`);
    await sleep(50);
  }
}

async function isFree(port) {
  await using server = createServer().listen(port, "127.0.0.1");
  return await once(server, "listening").then(() => true, () => false);
}

/** The first of `count` free client ports, whose HTTP and peer ports are free too. */
export async function freePorts(count) {
  return until("ports are free", async () => {
    const first = 11_000 + Math.floor(Math.random() * 1000);
    for (let port = first - 1; port < first + count; port++) {
      for (const offset of [0, HTTP_OFFSET, PEER_OFFSET]) if (!(await isFree(port + offset))) return null;
    }
    return first;
  });
}

/** Parses one RESP2 reply. Returns it with the offset after it, or null if it is incomplete. */
function parse(bytes, at) {
  const end = bytes.indexOf("\r\n", at);
  if (end < 0) return null;
  const [kind, line, next] = [String.fromCharCode(bytes[at]), bytes.toString("utf8", at + 1, end), end + 2];
  if (kind === "+") return [line, next];
  if (kind === "-") return [new Error(line), next];
  if (kind === ":") return [Number(line), next];
  const length = Number(line);
  if (length < 0) return [null, next];
  if (kind === "$") return bytes.length < next + length + 2 ? null : [bytes.toString("utf8", next, next + length), next + length + 2];
  const items = [];
  let offset = next;
  while (items.length < length) {
    const item = parse(bytes, offset);
    if (!item) return null;
    items.push(item[0]);
    offset = item[1];
  }
  return [items, offset];
}

/** Executes commands (arrays of strings, numbers or Buffers) on one connection. Returns the last reply; throws on an error. */
export async function redis(port, ...commands) {
  const socket = connect(port, "127.0.0.1");
  const bulk = (arg) => [`$${Buffer.byteLength(arg)}\r\n`, arg, "\r\n"];
  let [input, reply] = [Buffer.alloc(0), null];
  try {
    for (const args of commands) {
      const parts = [`*${args.length}\r\n`, ...args.flatMap((arg) => bulk(Buffer.isBuffer(arg) ? arg : `${arg}`))];
      socket.write(Buffer.concat(parts.map((part) => Buffer.from(part))));
      while (!(reply = parse(input, 0))) {
        const [chunk] = await once(socket, "data", { signal: AbortSignal.timeout(DEADLINE_MS) });
        input = Buffer.concat([input, chunk]);
      }
      input = input.subarray(reply[1]);
      if (reply[0] instanceof Error) throw reply[0];
    }
    return reply[0];
  } finally {
    socket.destroy();
  }
}

export class Node {
  constructor(port, args) {
    Object.assign(this, { port, args, url: `http://127.0.0.1:${port + HTTP_OFFSET}` });
  }

  /** Starts the process, behind the words of `prefix` if there are any, and waits until it is ready. */
  async start(prefix = []) {
    let log = "";
    const [program, ...args] = [...prefix, SIHAI, "serve", "--port", this.port, ...this.args];
    this.process = spawn(program, args, {
      stdio: ["ignore", "ignore", "pipe"],
      env: { ...process.env, SIHAI_SHARDS: "16" },
    });
    this.process.stderr.on("data", (chunk) => (log += chunk));
    await until(`the node on port ${this.port} is ready`, async () => {
      if (this.process.exitCode !== null) throw new Error(`the node has exited:\n${log}`);
      return (await fetch(`${this.url}/readyz`).catch(() => null))?.ok;
    });
  }

  async kill() {
    if (this.process?.kill("SIGKILL")) await once(this.process, "exit");
  }

  call(...commands) {
    return redis(this.port, ...commands);
  }
}

/** Starts a cluster whose node ids are 1 to `count`. Returns its nodes, and `stop`. */
export async function startCluster(count, flags = []) {
  const [port, dir] = [await freePorts(count), mkdtempSync(join(tmpdir(), "sihai-console-"))];
  const nodes = Array.from({ length: count }, (_, index) => {
    const seed = index > 0 ? ["--join", `127.0.0.1:${port + PEER_OFFSET}`] : [];
    return new Node(port + index, ["--dir", join(dir, `${index}`), ...seed, ...flags]);
  });
  const stop = async () => {
    await Promise.all(nodes.map((node) => node.kill()));
    rmSync(dir, { recursive: true, force: true });
  };
  try {
    for (const node of nodes) await node.start();
    // The pages show the most with leaders on every node.
    if (count > 1) await nodes[0].call(["CONFIG", "SET", "leader-placement", "spread"]);
  } catch (error) {
    await stop();
    throw error;
  }
  return { nodes, stop };
}
