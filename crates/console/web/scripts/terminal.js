// The command line: sends each line, keeps asking while a command waits, and shows the traces.

import { Completion } from "./completion.js";
import { clearToast, post } from "./forms.js";
import { apply, find } from "./fragments.js";
import { playWaterfall } from "./trace.js";

const LOG_ENTRIES_MAX = 1000;
const RETRY_MS = 1000;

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
   * Sends a request with the state of the prompt, and shows the response. Returns whether there was one.
   * @param {Record<string, string>} fields
   * @returns {Promise<boolean>}
   */
  async function send(fields) {
    const { session = "", responses = "0", database = "" } = prompt();
    const html = await post("/terminal/run", { session, responses, database, ...fields });
    if (html === null) return false;
    clearToast();
    apply(html);
    return true;
  }

  /**
   * Executes one line. Returns whether it has succeeded, so that the next line may follow.
   * @param {string} line
   * @returns {Promise<boolean>}
   */
  async function execute(line) {
    // Only a session can say later what became of a line whose response was lost, so it is opened first.
    if (!prompt().session && !((await send({})) && prompt().session)) return false;
    let isAnswered = await send({ line });
    while (!isAnswered || "waiting" in prompt()) {
      stop.hidden = false;
      if (!isAnswered) await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
      isAnswered = await send({ stop: `${isStopping}` });
    }
    stop.hidden = true;
    return !isStopping && prompt().session !== "" && !("failed" in prompt());
  }

  form.addEventListener("submit", async (event) => {
    event.preventDefault();
    const lines = input.value.split("\n").filter((line) => line.trim() !== "");
    if (form.ariaBusy === "true" || lines.length === 0) return;
    recalled = history.push(input.value);
    setInput("");
    [form.ariaBusy, isStopping] = ["true", false];
    // A pasted line relies on those before it: a DEL must not follow a SELECT that has failed.
    while (lines.length > 0 && (await execute(lines.shift() ?? "")));
    if (lines.length > 0) {
      log.append(find(view, "#skipped", HTMLTemplateElement).content.cloneNode(true));
      log.scrollTop = log.scrollHeight;
    }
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
