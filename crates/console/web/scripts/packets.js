// Animates messages on the map. Places are node ids, or "client".

/** @typedef {"request" | "replicate" | "reply" | "wait" | "refusal"} Kind */
/** @typedef {{ x: number, y: number, radius: number }} Place */

const TRAIL_FADE_MS = 900;
const CLIENT_RADIUS = 30;

/**
 * @param {string} place
 * @returns {Place | null}
 */
function locate(place) {
  const node = document.querySelector(`#map [data-node="${CSS.escape(place)}"]`);
  if (!node) return null;
  const radius = Number(node.querySelector("circle")?.getAttribute("r") ?? CLIENT_RADIUS);
  return { x: Number(node.getAttribute("data-x")), y: Number(node.getAttribute("data-y")), radius };
}

/**
 * The point just outside `place` on the line to `other`.
 * @param {Place} place
 * @param {Place} other
 * @returns {{ x: number, y: number }}
 */
function edge({ x, y, radius }, other) {
  const fraction = (radius + 5) / Math.hypot(other.x - x, other.y - y);
  return { x: x + (other.x - x) * fraction, y: y + (other.y - y) * fraction };
}

/**
 * Shows a shape for as long as its animation runs.
 * @param {"circle" | "path"} tag
 * @param {Record<string, string>} attributes
 * @param {Keyframe[]} frames
 * @param {number} durationMs
 * @returns {Promise<void>}
 */
async function show(tag, attributes, frames, durationMs) {
  const layer = document.querySelector("#map .packets");
  if (!layer || matchMedia("(prefers-reduced-motion: reduce)").matches) return;
  const shape = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) shape.setAttribute(name, value);
  layer.append(shape);
  await shape.animate(frames, durationMs).finished;
  shape.remove();
}

/**
 * Moves a message from one place to another.
 * @param {string} from
 * @param {string} to
 * @param {Kind} kind
 * @param {number} durationMs
 * @returns {Promise<void>}
 */
export async function send(from, to, kind, durationMs) {
  const [source, target] = [locate(from), locate(to)];
  if (!source || !target || from === to) return;
  const [start, end] = [edge(source, target), edge(target, source)];
  const arrival = durationMs / (durationMs + TRAIL_FADE_MS);
  const trail = { class: `trail ${kind}`, d: `M${start.x} ${start.y}L${end.x} ${end.y}`, pathLength: "1" };
  const drawing = [{ strokeDasharray: "0 1" }, { strokeDasharray: "1 1", opacity: 0.55, offset: arrival }, { strokeDasharray: "1 1", opacity: 0 }];
  void show("path", trail, drawing, durationMs + TRAIL_FADE_MS);
  const flight = [start, end].map(({ x, y }) => ({ transform: `translate(${x}px, ${y}px)` }));
  await show("circle", { class: `packet ${kind}`, r: "7" }, flight, durationMs);
}

/**
 * Marks work at one place.
 * @param {string} place
 * @param {Kind} kind
 * @param {number} durationMs
 * @returns {Promise<void>}
 */
export async function pulse(place, kind, durationMs) {
  const at = locate(place);
  if (!at) return;
  const frames = [1, 1.6].map((scale) => ({ transform: `translate(${at.x}px, ${at.y}px) scale(${scale})`, opacity: scale > 1 ? 0 : 1 }));
  await show("circle", { class: `pulse ${kind}`, r: `${at.radius}` }, frames, durationMs);
}
