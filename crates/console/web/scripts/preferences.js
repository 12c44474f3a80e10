// The language, the theme and the demo's node. They are cookies, so that the server renders them from the start.

const YEAR_S = 365 * 24 * 3600;

/**
 * @param {string} name
 * @param {string} value
 */
function store(name, value) {
  document.cookie = `${name}=${value}; Path=/; Max-Age=${YEAR_S}; SameSite=Strict`;
}

export function handlePreferences() {
  for (const control of document.querySelectorAll("[data-cookie]")) {
    if (!(control instanceof HTMLButtonElement || control instanceof HTMLSelectElement)) continue;
    control.addEventListener(control instanceof HTMLSelectElement ? "change" : "click", () => {
      store(control.dataset.cookie ?? "", control.value);
      location.reload();
    });
  }
  document.getElementById("theme")?.addEventListener("click", () => {
    const page = document.documentElement.dataset;
    const isDark = page.theme ? page.theme === "dark" : matchMedia("(prefers-color-scheme: dark)").matches;
    page.theme = isDark ? "light" : "dark";
    store("sihai_theme", page.theme);
  });
}
