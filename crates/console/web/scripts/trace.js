// Plays a trace's messages on the map, in slow motion.

import { pulse, send } from "./packets.js";

/** @typedef {{ from: string, to: string, kind: import("./packets.js").Kind, start: number, end: number }} Message */

/** The least time for which a message is seen. */
const MESSAGE_MS = 420;
const PLAY_MS_MAX = 5000;

/** @type {number[]} */
let timers = [];

/**
 * Maps the trace's moments to the animation's. Their order is kept, but short messages are stretched more than
 * long ones, since an fsync may take a hundred times as long as a hop.
 * @param {Message[]} messages
 * @returns {Map<number, number>}
 */
function timeline(messages) {
  const moments = [...new Set(messages.flatMap(({ start, end }) => [start, end]))].sort((a, b) => a - b);
  let elapsed = 0;
  const times = moments.map((moment, index) => {
    const previous = moments[Math.max(0, index - 1)];
    const lengths = messages.filter(({ start, end }) => start <= previous && moment <= end).map(({ start, end }) => end - start);
    return (elapsed += (MESSAGE_MS * (moment - previous)) / Math.min(...lengths));
  });
  const scale = Math.min(1, PLAY_MS_MAX / elapsed);
  return new Map(moments.map((moment, index) => [moment, times[index] * scale]));
}

/**
 * Starts the animation, in place of any that is running.
 * @param {Message[]} messages
 * @returns {Map<number, number>} When each moment of the trace is shown, in milliseconds from now.
 */
export function play(messages) {
  timers.forEach(clearTimeout);
  const times = timeline(messages);
  timers = messages.map(({ from, to, kind, start, end }) => {
    const [startMs, endMs] = [times.get(start) ?? 0, times.get(end) ?? 0];
    return setTimeout(() => (from === to ? pulse(from, kind, endMs - startMs) : send(from, to, kind, endMs - startMs)), startMs);
  });
  return times;
}

/**
 * Plays a waterfall's messages, and moves its playhead along.
 * @param {Element} waterfall
 */
export function playWaterfall(waterfall) {
  const times = [...play(JSON.parse(waterfall.getAttribute("data-messages") ?? "[]"))];
  const [totalUs, durationMs] = [Number(waterfall.getAttribute("data-total")) || 1, times.at(-1)?.[1]];
  if (!durationMs || matchMedia("(prefers-reduced-motion: reduce)").matches) return;
  const frames = times.map(([moment, timeMs]) => ({
    offset: timeMs / durationMs,
    left: `${100 * Math.max(0, Math.min(1, moment / totalUs))}%`,
    opacity: 1,
  }));
  waterfall.querySelector(".playhead i")?.animate(frames, durationMs);
}
