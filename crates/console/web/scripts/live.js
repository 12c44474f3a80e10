// Keeps the page's live regions up to date, from a stream of server-sent events.

import { apply, find } from "./fragments.js";

/** The server sends an event every second or two. After this long without one, it is paused or cut off. */
const SILENCE_MS = 8000;
const RECONNECT_MS = 1000;

/** @param {string} url */
export function subscribe(url) {
  const offline = find(document, "#offline", HTMLElement);
  /** @type {EventSource | undefined} */
  let source;
  let timer = 0;

  /** @param {number} delayMs */
  const reconnectAfter = (delayMs) => {
    clearTimeout(timer);
    timer = setTimeout(() => {
      offline.hidden = false;
      connect();
    }, delayMs);
  };

  const connect = () => {
    source?.close();
    clearTimeout(timer);
    // A hidden tab costs the cluster nothing, and leaves the browser's few connections to the others.
    if (document.hidden) return;
    source = new EventSource(url);
    source.addEventListener("message", (event) => {
      offline.hidden = true;
      reconnectAfter(SILENCE_MS);
      apply(event.data);
    });
    source.addEventListener("login", () => location.reload());
    source.addEventListener("error", () => {
      source?.close();
      reconnectAfter(RECONNECT_MS);
    });
    reconnectAfter(SILENCE_MS);
  };

  document.addEventListener("visibilitychange", connect);
  connect();
}
