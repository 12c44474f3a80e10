// The entry point of every page. A view that needs a script of its own names it in `data-script`; that module
// exports `start(element)`.

import { handleForms } from "./forms.js";
import { localizeTimes } from "./fragments.js";
import { subscribe } from "./live.js";
import { handlePreferences } from "./preferences.js";

const RETRY_MS = 2000;

handlePreferences();
handleForms();
localizeTimes(document);
for (const element of document.querySelectorAll("[data-live]")) {
  subscribe(element.getAttribute("data-live") ?? "");
}
if (document.querySelector("[data-retry]")) {
  setInterval(async () => {
    // Reloading while the node is down would leave the user on the browser's error page.
    if (await fetch("/healthz").catch(() => null)) location.reload();
  }, RETRY_MS);
}
for (const element of document.querySelectorAll("[data-script]")) {
  const module = await import(`./${element.getAttribute("data-script")}.js`);
  module.start(element);
}
document.documentElement.dataset.ready = "";
