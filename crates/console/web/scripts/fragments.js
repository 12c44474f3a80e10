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
 * transitions. An element with `data-keep` belongs to a script and is left alone. An element whose identity
 * has changed is replaced as a whole, which resets its form fields and takes the focus from it.
 * @param {ChildNode} current
 * @param {ChildNode} fresh
 */
function morph(current, fresh) {
  if (current.nodeName !== fresh.nodeName) return current.replaceWith(fresh);
  if (!(current instanceof Element && fresh instanceof Element)) {
    if (current.nodeValue !== fresh.nodeValue) current.nodeValue = fresh.nodeValue;
    return;
  }
  if (identity(current) !== identity(fresh)) return current.replaceWith(fresh);
  if (current.hasAttribute("data-keep") && fresh.hasAttribute("data-keep")) return;
  for (const name of current.getAttributeNames()) {
    // The user opens a <details>, not the server.
    if (!fresh.hasAttribute(name) && name !== "open") current.removeAttribute(name);
  }
  for (const { name, value } of fresh.attributes) {
    if (current.getAttribute(name) !== value) current.setAttribute(name, value);
  }
  morphChildren(current, [...fresh.childNodes]);
}

/**
 * What an element stands for. That of a form includes what it acts on, so that a button which has the focus
 * never comes to act on something else.
 * @param {Element} element
 * @returns {string}
 */
function identity(element) {
  const hidden = element instanceof HTMLFormElement ? [...element.querySelectorAll('input[type="hidden"]')] : [];
  const own = ["id", "data-key", "action"].map((name) => element.getAttribute(name));
  return JSON.stringify([...own, ...hidden.map((field) => field.getAttribute("value"))]);
}

/**
 * Changes the children of `parent` into `wanted`. A child with a `data-key` is matched by that key, so it
 * keeps the focus while others come and go around it. The other children are matched by their order.
 * @param {Element} parent
 * @param {ChildNode[]} wanted
 */
function morphChildren(parent, wanted) {
  /** @param {ChildNode} node */
  const keyOf = (node) => (node instanceof Element ? node.getAttribute("data-key") : null);
  const unmatched = Map.groupBy([...parent.childNodes], keyOf);
  const matches = wanted.map((child) => unmatched.get(keyOf(child))?.shift());
  [...unmatched.values()].flat().forEach((child) => child.remove());
  let next = parent.firstChild;
  wanted.forEach((child, index) => {
    const match = matches[index];
    if (match === next) next = match.nextSibling;
    else parent.insertBefore(match ?? child, next);
    if (match) morph(match, child);
  });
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
