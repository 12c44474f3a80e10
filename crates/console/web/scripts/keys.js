// The Keys view: loads its two panes without leaving the page, keeps the URL in step, and drives the scan.

import { clearToast, request } from "./forms.js";
import { apply, find } from "./fragments.js";

/** The parameters that belong to the list. All others belong to the open key. */
const FILTER = ["db", "pattern", "type"];
const TOAST_MS = 3000;

/** The request that each pane waits for. A newer one aborts it. */
const pending = { list: new AbortController(), detail: new AbortController() };
/** The query that the panes show. */
let shown = new URLSearchParams(location.search);
/** The id of the element in the key's pane that had the focus last, or null if the focus is elsewhere. */
let focused = /** @type {string | null} */ (null);

const element = (/** @type {string} */ selector) => find(document, selector, HTMLElement);
const filterForm = () => find(document, "#key-filter", HTMLFormElement);
const queryOf = (/** @type {string} */ href) => new URL(href, location.href).searchParams;
const database = (/** @type {URLSearchParams} */ query) => query.get("db") || "0";

/** @param {HTMLElement} view */
export function start(view) {
  view.addEventListener("click", handleClick);
  view.addEventListener("submit", handleSubmit);
  view.addEventListener("change", handleChange);
  view.addEventListener("updated", handleUpdate);
  view.addEventListener("reset", (event) => event.target instanceof HTMLFormElement && toggle(event.target.id, false));
  document.addEventListener("focusin", ({ target }) => {
    focused = target instanceof Element && target.closest("#key-detail") ? target.id : null;
  });
  document.addEventListener("keydown", handleKey);
  addEventListener("popstate", handleHistory);
  addEventListener("beforeunload", (event) => hasUnsavedInput() && event.preventDefault());
  markOpenRow();
  if (element("#key-detail").matches(".loading")) load("detail", shown);
  if (element("#key-list").matches(".loading")) load("list", shown);
  else if (element("#scan").hasAttribute("data-unfinished")) scan();
}

// Navigation

/**
 * `query` with the filter of `source`.
 * @param {URLSearchParams} query
 * @param {{ get(name: string): FormDataEntryValue | null }} source
 */
function withFilter(query, source) {
  const filter = FILTER.map((name) => [name, `${source.get(name) ?? ""}`]).filter(([, value]) => value);
  return new URLSearchParams([...filter, ...[...query].filter(([name]) => !FILTER.includes(name))]);
}

/**
 * @param {URLSearchParams} query
 * @param {boolean} isNewEntry
 */
function remember(query, isNewEntry) {
  const url = `/keys${query.size ? "?" : ""}${query}`;
  if (isNewEntry && `${query}` !== `${shown}`) history.pushState(null, "", url);
  else history.replaceState(null, "", url);
  shown = query;
}

/**
 * Loads a pane, and returns whether that succeeded.
 * @param {"list" | "detail"} pane
 * @param {URLSearchParams} query
 */
async function load(pane, query) {
  pending[pane].abort();
  const { signal } = (pending[pane] = new AbortController());
  element(`#key-${pane}`).ariaBusy = "true";
  const html = await request(`/keys/${pane}?${query}`, { signal });
  if (signal.aborted) return false;
  const old = element(`#key-${pane}`);
  old.ariaBusy = null;
  if (html !== null) apply(html);
  return !old.isConnected;
}

/** @param {URLSearchParams} target */
async function open(target) {
  if (!mayDiscard()) return;
  clearToast();
  remember(withFilter(target, shown), true);
  if (!(await load("detail", shown))) return;
  const pane = element("#key-detail");
  const { top } = pane.getBoundingClientRect();
  if ((shown.has("key") || shown.has("new")) && (top < 0 || top > innerHeight / 2)) pane.scrollIntoView();
}

function search() {
  const query = withFilter(shown, new FormData(filterForm()));
  const isSameDatabase = database(query) === database(shown) || query.get("db") === selectedOption(shown)?.value;
  if (!isSameDatabase && !mayDiscard()) return showFilter();
  clearToast();
  remember(isSameDatabase ? query : withFilter(new URLSearchParams(), query), true);
  load("list", shown);
  if (!isSameDatabase) load("detail", shown);
}

function handleHistory() {
  const [before, query] = [shown, queryOf(location.href)];
  const hasOtherKey = database(query) !== database(before) || `${withFilter(query, before)}` !== `${withFilter(before, before)}`;
  if (hasOtherKey && !mayDiscard()) return history.pushState(null, "", `/keys?${before}`);
  shown = query;
  showFilter();
  if (FILTER.some((name) => query.get(name) !== before.get(name))) load("list", query);
  if (hasOtherKey) load("detail", query);
}

/** @param {URLSearchParams} query */
function selectedOption(query) {
  const { options } = find(filterForm(), "[name=db]", HTMLSelectElement);
  return [...options].find((option) => [option.value, option.dataset.name].includes(database(query)));
}

function showFilter() {
  find(filterForm(), "[name=db]", HTMLSelectElement).value = selectedOption(shown)?.value ?? "";
  find(filterForm(), "[name=pattern]", HTMLInputElement).value = shown.get("pattern") ?? "";
  find(filterForm(), "[name=type]", HTMLSelectElement).value = shown.get("type") ?? "";
}

/** @param {HTMLFormElement} [submitted] A form whose input is being saved. */
function hasUnsavedInput(submitted) {
  const fields = document.querySelectorAll("#key-detail [data-fragments] :is(textarea, input)");
  return [.../** @type {NodeListOf<HTMLInputElement>} */ (fields)].some(
    (field) => field.form !== submitted && field.type !== "checkbox" && field.value !== field.defaultValue,
  );
}

/** @param {HTMLFormElement} [submitted] */
function mayDiscard(submitted) {
  return !hasUnsavedInput(submitted) || confirm(element(".keys").dataset.discard);
}

// The list

/** Takes steps of the scan until the page is full, or the user stops it. */
async function scan() {
  const list = element("#key-list");
  pending.list.abort();
  const { signal } = (pending.list = new AbortController());
  list.classList.add("scanning");
  let url;
  do {
    url = element("#scan").dataset.next ?? "";
    const html = await request(url, { signal });
    if (signal.aborted) return;
    const hadFocus = document.activeElement?.id === "scan-toggle";
    if (html !== null) apply(html);
    // The button goes away at the end of the scan.
    if (hadFocus && document.activeElement === document.body) {
      /** @type {HTMLElement | null} */ (list.querySelector("#key-rows tr:last-child a"))?.focus();
    }
  } while (element("#scan").hasAttribute("data-unfinished") && element("#scan").dataset.next !== url);
  list.classList.remove("scanning");
}

function toggleScan() {
  if (element("#key-list").ariaBusy) return;
  if (!element("#key-list").classList.toggle("scanning")) pending.list.abort();
  else scan();
}

/**
 * Unpacks the rows that the server has appended. SCAN may repeat a key, and an edit sends its key's row again,
 * or a hidden one if the key is gone.
 * @param {Element} body
 */
function mergeRows(body) {
  const template = find(body, "template", HTMLTemplateElement);
  template.remove();
  for (const row of [...template.content.children]) {
    const old = document.getElementById(row.id);
    if (row.hasAttribute("hidden")) old?.remove();
    else if (old) old.replaceWith(row);
    else body.append(row);
  }
  if (body.id === "new-rows" && body.children.length > 0) document.querySelector("#scan .empty")?.remove();
  markOpenRow();
}

/** Highlights the open key's row, and makes it the list's one tab stop. Arrow keys reach the others. */
function markOpenRow() {
  const links = [.../** @type {NodeListOf<HTMLElement>} */ (document.querySelectorAll("#key-list tbody a"))];
  const id = element("#key-detail").dataset.row;
  const current = links.find((link) => link.closest("tr")?.id === id);
  for (const link of links) {
    link.ariaCurrent = link === current ? "true" : null;
    link.tabIndex = link === (current ?? links[0]) ? 0 : -1;
  }
}

// Events

/** @param {Event} event */
function handleUpdate({ target }) {
  if (!(target instanceof HTMLElement)) return;
  if (target.matches("tbody")) mergeRows(target);
  if (target.id === "key-list") {
    markOpenRow();
    if (element("#scan").hasAttribute("data-unfinished")) scan();
  }
  if (target.id === "key-detail") {
    const query = queryOf(target.dataset.href ?? "");
    // The reply to an edit may arrive after the user has chosen another database.
    if (database(query) !== database(shown) && selectedOption(query) !== selectedOption(shown)) return void load("detail", shown);
    remember(withFilter(query, shown), false);
    markOpenRow();
    const wanted = target.querySelector("[data-focus]") ?? (focused === null ? null : (document.getElementById(focused) ?? target));
    if (wanted instanceof HTMLElement) wanted.focus({ preventScroll: true });
    // The edit's confirmation follows this pane in the reply.
    queueMicrotask(() => {
      const confirmation = document.querySelector("#toast .good");
      setTimeout(() => confirmation?.remove(), TOAST_MS);
    });
  }
}

/** @param {MouseEvent} event */
function handleClick(event) {
  if (!(event.target instanceof Element) || event.ctrlKey || event.metaKey || event.shiftKey || event.altKey) return;
  const button = event.target.closest("button");
  const row = getSelection()?.isCollapsed ? event.target.closest("tbody tr") : null;
  const link = event.target.closest("a") ?? row?.querySelector("a");
  if (link) {
    event.preventDefault();
    link.focus({ preventScroll: true });
    open(queryOf(link.href));
  } else if (button?.id === "new-key") {
    open(new URLSearchParams({ new: "true" }));
  } else if (button?.id === "scan-toggle") {
    toggleScan();
  } else if (button?.dataset.pattern) {
    const input = find(filterForm(), "[name=pattern]", HTMLInputElement);
    input.value = button.dataset.pattern;
    input.focus();
    search();
  } else if (button?.hasAttribute("aria-controls")) {
    toggle(button.getAttribute("aria-controls") ?? "", button.ariaExpanded !== "true");
  } else if (button?.hasAttribute("data-repeat")) {
    repeatFields(button);
  }
}

/**
 * Opens or closes a form.
 * @param {string} id
 * @param {boolean} isOpen
 */
function toggle(id, isOpen) {
  const [form, button] = [element(`#${id}`), element(`[aria-controls="${id}"]`)];
  form.hidden = !isOpen;
  button.ariaExpanded = `${isOpen}`;
  (isOpen ? find(form, "input:not([type=hidden]), textarea", HTMLElement) : button).focus();
}

/**
 * Adds a blank copy of the fields before `button`.
 * @param {HTMLElement} button
 */
function repeatFields(button) {
  const last = button.parentElement?.previousElementSibling;
  const copy = last?.cloneNode(true);
  if (!(copy instanceof HTMLElement)) return;
  last?.after(copy);
  find(copy, "textarea", HTMLTextAreaElement).value = find(copy, "input", HTMLInputElement).value = "";
  find(copy, "input", HTMLInputElement).focus();
}

/** @param {SubmitEvent} event */
function handleSubmit(event) {
  const form = event.target;
  if (!(form instanceof HTMLFormElement)) return;
  if (form.hasAttribute("data-fragments")) {
    // The reply replaces the pane's other forms too.
    if (!mayDiscard(form)) event.preventDefault();
    return;
  }
  event.preventDefault();
  if (form === filterForm()) return search();
  const query = queryOf(form.dataset.navigate ?? "");
  new FormData(form).forEach((value, name) => value && query.set(name, `${value}`));
  open(query);
}

/** @param {Event} event */
function handleChange({ target }) {
  if (!(target instanceof HTMLSelectElement)) return;
  if (target.form === filterForm()) search();
  if (target.name !== "kind") return;
  for (const fields of target.form?.querySelectorAll("fieldset") ?? []) {
    fields.hidden = fields.disabled = fields.name !== target.value;
  }
}

/** @param {KeyboardEvent} event */
function handleKey(event) {
  const { target, key } = event;
  if (!(target instanceof HTMLElement) || event.isComposing) return;
  const hasModifier = event.ctrlKey || event.metaKey;
  if (key === "/" && !hasModifier && !target.matches("input, textarea, select")) {
    event.preventDefault();
    find(filterForm(), "[name=pattern]", HTMLInputElement).select();
  } else if (key === "Enter" && hasModifier && target instanceof HTMLTextAreaElement) {
    target.form?.requestSubmit(find(target.form, "button.primary", HTMLButtonElement));
  } else if (target.matches("tbody th a")) {
    const links = [...(target.closest("table")?.querySelectorAll("tbody th a") ?? [])];
    const index = links.indexOf(target);
    const next = links[{ ArrowDown: index + 1, ArrowUp: index - 1, Home: 0, End: links.length - 1 }[key] ?? -1];
    if (!(next instanceof HTMLElement)) return;
    event.preventDefault();
    next.focus();
  }
}
