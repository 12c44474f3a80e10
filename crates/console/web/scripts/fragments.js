// Puts the server's HTML into the page. The server has escaped all text; no script builds markup from data.

/**
 * Parses the server's HTML.
 * @param {string} html
 * @returns {DocumentFragment}
 */
export function parse(html) {
  const template = document.createElement("template");
  template.innerHTML = html;
  localizeTimes(template.content);
  return template.content;
}

/**
 * Replaces the elements that have the ids of the top-level elements of `html`. Each of them then emits
 * `updated`. An element with `data-append="id"` gives its children to that element instead.
 * @param {string} html
 */
export function apply(html) {
  for (const fresh of [...parse(html).children]) {
    const appendTo = fresh.getAttribute("data-append");
    const current = document.getElementById(appendTo ?? fresh.id);
    if (!current) continue;
    if (appendTo) current.append(...fresh.childNodes);
    else morph(current, fresh);
    document.getElementById(current.id)?.dispatchEvent(new Event("updated", { bubbles: true }));
  }
}

/**
 * Changes `current` into `fresh` in place, which keeps the focus, the scroll position and running
 * transitions. An element with `data-keep` belongs to a script and is left alone. One whose `data-key` has
 * changed is replaced as a whole, which resets its form fields.
 * @param {ChildNode} current
 * @param {ChildNode} fresh
 */
function morph(current, fresh) {
  if (current.nodeName !== fresh.nodeName) return current.replaceWith(fresh);
  if (!(current instanceof Element && fresh instanceof Element)) {
    if (current.nodeValue !== fresh.nodeValue) current.nodeValue = fresh.nodeValue;
    return;
  }
  if (["id", "data-key"].some((name) => current.getAttribute(name) !== fresh.getAttribute(name))) {
    return current.replaceWith(fresh);
  }
  if (current.hasAttribute("data-keep") && fresh.hasAttribute("data-keep")) return;
  for (const name of current.getAttributeNames()) {
    // The user opens a <details>, not the server.
    if (!fresh.hasAttribute(name) && name !== "open") current.removeAttribute(name);
  }
  for (const { name, value } of fresh.attributes) {
    if (current.getAttribute(name) !== value) current.setAttribute(name, value);
  }
  const [old, wanted] = [[...current.childNodes], [...fresh.childNodes]];
  wanted.forEach((child, index) => (old[index] ? morph(old[index], child) : current.append(child)));
  old.slice(wanted.length).forEach((child) => child.remove());
}

/**
 * A time of day in the browser's time zone.
 * @param {number} unixMs
 * @returns {string}
 */
export function timeOfDay(unixMs) {
  return new Date(unixMs).toTimeString().slice(0, 8);
}

/** @param {ParentNode} root */
export function localizeTimes(root) {
  for (const time of root.querySelectorAll("time[data-ms]")) {
    const unixMs = Number(time.getAttribute("data-ms"));
    time.textContent = timeOfDay(unixMs);
    time.setAttribute("title", new Date(unixMs).toLocaleString(document.documentElement.lang));
  }
}

/**
 * The element that the page must have.
 * @template {Element} T
 * @param {ParentNode} root
 * @param {string} selector
 * @param {new () => T} type
 * @returns {T}
 */
export function find(root, selector, type) {
  const element = root.querySelector(selector);
  if (!(element instanceof type)) throw new Error(`the page has no ${selector}`);
  return element;
}
