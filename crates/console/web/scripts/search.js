// The Search view. Its forms and links load pages; this submits the choice of a database, and returns to the query.

import { find } from "./fragments.js";

/** @param {HTMLElement} view */
export function start(view) {
  const databases = find(view, "#search-database", HTMLFormElement);
  databases.addEventListener("change", () => databases.submit());
  // The Back button may restore the page with the choice that left it.
  addEventListener("pageshow", () => databases.reset());

  const input = view.querySelector('[name="query"]');
  if (!(input instanceof HTMLInputElement)) return;
  const chosen = view.querySelector("#indexes li:has([aria-current])");
  if (chosen instanceof HTMLElement) chosen.parentElement?.scrollTo(0, chosen.offsetTop);
  // In a narrow window, the results are below the indexes.
  const pane = find(view, "#query", HTMLElement);
  if (pane.offsetTop > find(view, "#indexes", HTMLElement).offsetTop) pane.scrollIntoView();
  // On a touch screen, the keyboard would cover the results.
  if (matchMedia("(pointer: coarse)").matches) return;
  input.focus({ preventScroll: true });
  input.setSelectionRange(input.value.length, input.value.length);
}
