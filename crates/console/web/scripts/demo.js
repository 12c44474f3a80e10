// The demo's page: clicks on the map's links, the scene's clients and messages on the map, and a transcript
// that follows its end.

import { find } from "./fragments.js";
import { send } from "./packets.js";
import { play, playWaterfall } from "./trace.js";

/** Where a client stands, in the map's units: outwards from its node, and towards the map's middle row. */
const CALLER_OFFSET = { x: 90, y: 60 };
/** The part of the way from a client to its node's centre that the line between them covers. */
const CALLER_LINE = 0.72;
/** A reader within this many pixels of the transcript's end is following it. */
const FOLLOW_SLACK = 40;

/** @param {HTMLElement} view */
export function start(view) {
  view.addEventListener("click", (event) => {
    if (!(event.target instanceof Element)) return;
    // The server would refuse a fault during a scene, and say why. These have nothing to say.
    if (event.target.closest('#stop-scene[aria-disabled="true"], .brother.bad [value="pause"]')) event.preventDefault();
    const link = event.target.closest("#map [data-link]")?.getAttribute("data-link");
    if (link) view.querySelector(`[data-toggles="${link}"]`)?.dispatchEvent(new MouseEvent("click"));
  });
  view.addEventListener("submit", (event) => {
    // Where the transcript is under the map, the window has room for just these two.
    const map = find(view, "#map", SVGSVGElement);
    const isStacked = find(view, "#transcript", HTMLElement).getBoundingClientRect().top > map.getBoundingClientRect().bottom;
    if (isStacked && event.submitter?.getAttribute("name") === "scene") map.scrollIntoView();
  });
  showCallers(view);
  showFlights(view);
  playTraces(view);
  followTranscript(view);
}

/** @param {HTMLElement} view */
function showCallers(view) {
  const source = find(view, "#callers", SVGSVGElement);
  const place = () => {
    const map = find(view, "#map", SVGSVGElement);
    map.querySelectorAll(".caller").forEach((caller) => caller.remove());
    for (const original of source.children) {
      const node = map.querySelector(`[data-node="${original.getAttribute("data-beside")}"]`);
      if (!node) continue;
      const [nodeX, nodeY] = [Number(node.getAttribute("data-x")), Number(node.getAttribute("data-y"))];
      const { width, height } = map.viewBox.baseVal;
      const x = nodeX + Math.sign(nodeX - width / 2) * CALLER_OFFSET.x;
      const y = nodeY - Math.sign(nodeY - height / 2) * CALLER_OFFSET.y;
      const caller = /** @type {SVGElement} */ (original.cloneNode(true));
      const line = find(caller, "line", SVGLineElement);
      line.setAttribute("x2", `${(nodeX - x) * CALLER_LINE}`);
      line.setAttribute("y2", `${(nodeY - y) * CALLER_LINE}`);
      Object.assign(caller.dataset, { x, y });
      caller.setAttribute("transform", `translate(${x} ${y})`);
      // A trace has only one client, and calls it that.
      const alias = /** @type {SVGElement} */ (caller.cloneNode());
      alias.dataset.node = "client";
      find(map, ".packets", SVGGElement).prepend(caller, alias);
    }
  };
  source.addEventListener("updated", place);
  place();
}

/** @param {HTMLElement} view */
function showFlights(view) {
  const source = find(view, "#flights", HTMLElement);
  let latest = 0;
  source.addEventListener("updated", () => {
    for (const flight of source.querySelectorAll("i")) {
      const { serial, from = "", to = "", duration } = flight.dataset;
      if (Number(serial) <= latest) continue;
      latest = Number(serial);
      const kind = /** @type {import("./packets.js").Kind} */ (flight.dataset.kind);
      void send(from, to, kind, Number(duration));
    }
  });
}

/**
 * Plays a trace while it is the scene's latest step. At the fast pace the scene doesn't wait for that.
 * @param {HTMLElement} view
 */
function playTraces(view) {
  const transcript = find(view, "#transcript", HTMLElement);
  const latest = () => transcript.querySelector("li.trace:last-child .waterfall");
  let played = latest();
  transcript.addEventListener("updated", () => {
    const waterfall = latest();
    if (transcript.dataset.state !== "playing" || view.querySelector('[value="fast"][aria-pressed="true"]')) play([]);
    else if (waterfall && waterfall !== played) playWaterfall(waterfall);
    played = waterfall;
  });
}

/**
 * Keeps the newest entry in sight, unless the reader has scrolled back.
 * @param {HTMLElement} view
 */
function followTranscript(view) {
  const transcript = find(view, "#transcript", HTMLElement);
  let [run, top, isFollowing] = [transcript.dataset.run, 0, true];
  transcript.addEventListener("scroll", () => {
    const isAtEnd = transcript.scrollHeight - transcript.clientHeight - transcript.scrollTop < FOLLOW_SLACK;
    // Following only ever scrolls down.
    if (isAtEnd || transcript.scrollTop < top) isFollowing = isAtEnd;
    top = transcript.scrollTop;
  });
  const follow = () => {
    if (transcript.dataset.run !== run) {
      [run, isFollowing] = [transcript.dataset.run, true];
      // A button within the transcript has begun the scene, and is gone.
      if (document.activeElement === document.body) transcript.focus({ preventScroll: true });
    }
    if (isFollowing && transcript.dataset.scene) transcript.scrollTop = transcript.scrollHeight;
  };
  transcript.addEventListener("updated", follow);
  follow();
}
