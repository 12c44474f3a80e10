// The command line: sends each line, keeps asking while a command waits, and shows the traces.

import { Completion } from "./completion.js";
import { post } from "./forms.js";
import { apply, find } from "./fragments.js";
import { playWaterfall } from "./trace.js";

const LOG_ENTRIES_MAX = 1000;

/** @param {HTMLElement} view */
export function start(view) {
  const form = find(view, "#entry", HTMLFormElement);
  const input = find(view, "#line", HTMLTextAreaElement);
  const log = find(view, "#log", HTMLElement);
  const stop = find(view, "#stop", HTMLButtonElement);
  const prompt = () => find(view, "#prompt", HTMLElement).dataset;
  const completion = new Completion(input, find(view, "#help", HTMLElement));
  /** @type {string[]} Kept in memory only, since commands may hold passwords. */
  const history = [];
  let recalled = 0;
  let isStopping = false;

  /**
   * Executes one line. Returns whether its connection is still open.
   * @param {string} line
   * @returns {Promise<boolean>}
   */
  async function execute(line) {
    let html = await post("/terminal/run", { session: prompt().session ?? "", line });
    while (html !== null) {
      apply(html);
      const { session = "", waiting } = prompt();
      stop.hidden = waiting === undefined;
      if (stop.hidden) return session !== "";
      html = await post(isStopping ? "/terminal/close" : "/terminal/run", { session });
    }
    stop.hidden = true;
    return false;
  }

  form.addEventListener("submit", async (event) => {
    event.preventDefault();
    const lines = input.value.split("\n").filter((line) => line.trim() !== "");
    if (form.ariaBusy === "true" || lines.length === 0) return;
    recalled = history.push(input.value);
    setInput("");
    [form.ariaBusy, isStopping] = ["true", false];
    // The rest of a pasted transaction must not run on a new connection.
    for (const line of lines) if (!(await execute(line))) break;
    form.ariaBusy = null;
    input.focus();
  });

  /** @param {string} text */
  function setInput(text) {
    input.value = text;
    input.dispatchEvent(new Event("input"));
  }

  input.addEventListener("input", () => (input.rows = Math.min(8, input.value.split("\n").length)));
  input.addEventListener("keydown", (event) => {
    if (event.isComposing || completion.handleKey(event)) return;
    const isAtTop = !input.value.slice(0, input.selectionStart).includes("\n");
    const isAtBottom = !input.value.slice(input.selectionEnd).includes("\n");
    if (event.key === "Enter" && !event.shiftKey) form.requestSubmit();
    else if (event.key === "ArrowUp" && isAtTop && recalled > 0) setInput(history[--recalled]);
    else if (event.key === "ArrowDown" && isAtBottom && recalled < history.length) setInput(history[++recalled] ?? "");
    else if (event.key === "c" && event.ctrlKey && !stop.hidden) isStopping = true;
    else return;
    event.preventDefault();
  });
  stop.addEventListener("click", () => (isStopping = true));

  log.addEventListener("click", (event) => {
    const button = event.target instanceof Element ? event.target.closest("button") : null;
    if (button?.hasAttribute("data-trace")) showTrace(view, button);
    if (button?.dataset.example) {
      setInput(button.dataset.example);
      input.focus();
    }
  });
  log.addEventListener("updated", () => {
    while (log.childElementCount > LOG_ENTRIES_MAX) log.firstElementChild?.remove();
    const button = log.lastElementChild?.querySelector("[data-trace]:not([aria-pressed])");
    if (button) showTrace(view, button);
    log.scrollTop = log.scrollHeight;
  });
  find(view, "#replay", HTMLButtonElement).addEventListener("click", () => playWaterfall(find(view, ".waterfall", HTMLElement)));

  addEventListener("pagehide", () => {
    const { session } = prompt();
    if (session) navigator.sendBeacon("/terminal/close", new URLSearchParams({ session }));
  });
}

/**
 * @param {HTMLElement} view
 * @param {Element} button Its sibling is the template of its waterfall.
 */
function showTrace(view, button) {
  if (!(button.nextElementSibling instanceof HTMLTemplateElement)) return;
  view.querySelector('[data-trace][aria-pressed="true"]')?.setAttribute("aria-pressed", "false");
  button.setAttribute("aria-pressed", "true");
  find(view, "#shown", HTMLElement).replaceChildren(button.nextElementSibling.content.cloneNode(true));
  find(view, "#replay", HTMLElement).hidden = false;
  playWaterfall(find(view, ".waterfall", HTMLElement));
}
