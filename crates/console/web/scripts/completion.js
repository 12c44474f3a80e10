// Shows the help for the line being typed, and completes command names.

import { post } from "./forms.js";
import { parse } from "./fragments.js";

export class Completion {
  #input;
  #help;
  /** The words that the help is for. */
  #asked = "";
  /** The suggestion that the arrow keys have chosen, or -1. */
  #chosen = -1;

  /**
   * @param {HTMLTextAreaElement} input
   * @param {HTMLElement} help
   */
  constructor(input, help) {
    this.#input = input;
    this.#help = help;
    input.addEventListener("input", (event) => this.#update(event instanceof InputEvent));
    help.addEventListener("click", (event) => {
      if (event.target instanceof Element) this.#accept(event.target.closest("[data-name]"));
    });
  }

  /**
   * Returns whether the key belonged to the list of suggestions.
   * @param {KeyboardEvent} event
   * @returns {boolean}
   */
  handleKey(event) {
    const options = [...this.#help.querySelectorAll("[data-name]")];
    if (options.length === 0) return false;
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (step) {
      this.#chosen = this.#chosen < 0 && step < 0 ? options.length - 1 : (this.#chosen + step + options.length) % options.length;
      options.forEach((option, index) => option.setAttribute("aria-selected", `${index === this.#chosen}`));
      this.#input.setAttribute("aria-activedescendant", options[this.#chosen].id);
    } else if ((event.key === "Tab" && !event.shiftKey) || (event.key === "Enter" && this.#chosen >= 0)) {
      this.#accept(options[Math.max(0, this.#chosen)]);
    } else if (event.key === "Escape") {
      this.#show([]);
    } else {
      return false;
    }
    event.preventDefault();
    return true;
  }

  /** @param {Element | null} option */
  #accept(option) {
    if (!option) return;
    this.#input.value = `${this.#input.value.replace(/[^\n]*$/, "")}${option.getAttribute("data-name")} `;
    this.#input.focus();
    void this.#update(true);
  }

  /** @param {boolean} isTyped A recalled line gets no suggestions, which would take the arrow keys. */
  async #update(isTyped) {
    const words = isTyped ? (/^\s*\S*\s*\S*\s?/.exec(this.#input.value.split("\n").at(-1) ?? "")?.[0] ?? "") : "";
    if (words === this.#asked) return;
    this.#asked = words;
    const html = words === "" ? null : await post("/terminal/help", { line: words });
    if (words === this.#asked) this.#show([...(parse(html ?? "").firstElementChild?.childNodes ?? [])]);
  }

  /** @param {Node[]} nodes */
  #show(nodes) {
    this.#chosen = -1;
    this.#input.removeAttribute("aria-activedescendant");
    this.#help.replaceChildren(...nodes);
  }
}
