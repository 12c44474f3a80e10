// Submits forms that have `data-fragments` without leaving the page, and applies the fragments of the response.

import { apply, find } from "./fragments.js";

/**
 * Sends a request, and returns its HTML. A failure is shown to the user, and gives `null`.
 * @param {string} url
 * @param {RequestInit} [options]
 * @returns {Promise<string | null>}
 */
export async function request(url, options) {
  try {
    const response = await fetch(url, options);
    if (response.ok) return await response.text();
    if (response.status === 401) location.reload();
    else showFailure(await response.text());
  } catch (error) {
    if (!options?.signal?.aborted) showFailure(error instanceof Error ? error.message : "");
  }
  return null;
}

/**
 * @param {string} url
 * @param {Record<string, string>} fields
 * @returns {Promise<string | null>}
 */
export function post(url, fields) {
  return request(url, { method: "POST", body: new URLSearchParams(fields) });
}

export function clearToast() {
  find(document, "#toast", HTMLElement).replaceChildren();
}

/** @param {string} detail */
function showFailure(detail) {
  const template = find(document, "#request-failed", HTMLTemplateElement);
  const notice = /** @type {Element} */ (find(template.content, ".notice", HTMLElement).cloneNode(true));
  notice.append(detail);
  find(document, "#toast", HTMLElement).replaceChildren(notice);
}

export function handleForms() {
  find(document, "#toast", HTMLElement).addEventListener("click", clearToast);
  document.addEventListener("keydown", (event) => event.key === "Escape" && clearToast());
  document.addEventListener("submit", async (event) => {
    const form = event.target;
    if (!(form instanceof HTMLFormElement) || !form.hasAttribute("data-fragments") || event.defaultPrevented) return;
    event.preventDefault();
    const question = event.submitter?.getAttribute("data-confirm");
    if (form.ariaBusy === "true" || (question && !confirm(question))) return;
    // Attributes, because fields named `action` or `method` hide the form's properties.
    const url = event.submitter?.getAttribute("formaction") ?? form.getAttribute("action") ?? "";
    const fields = new URLSearchParams([...new FormData(form, event.submitter)].map(([name, value]) => [name, `${value}`]));
    clearToast();
    form.ariaBusy = "true";
    const isPost = form.getAttribute("method") === "post";
    const html = await (isPost ? request(url, { method: "POST", body: fields }) : request(`${url}?${fields}`));
    form.ariaBusy = null;
    if (html !== null) apply(html);
  });
}
