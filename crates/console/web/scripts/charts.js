// Shows a chart's values at the moment under the pointer, or at the one chosen with the arrow keys.

import { timeOfDay } from "./fragments.js";

const POINTS = 60;

/** @param {HTMLElement} view */
export function start(view) {
  /** @type {number | null} The point that all charts show. */
  let chosen = null;

  /** @param {number | null} point */
  const choose = (point) => {
    chosen = point === null ? null : Math.max(0, Math.min(POINTS - 1, point));
    view.querySelectorAll(".chart").forEach((chart) => show(chart, chosen));
  };

  view.addEventListener("pointermove", (event) => {
    const box = event.target instanceof Element ? event.target.closest(".plot")?.getBoundingClientRect() : null;
    if (box) choose(Math.floor(((event.clientX - box.left) / box.width) * POINTS));
    else if (chosen !== null) choose(null);
  });
  view.addEventListener("keydown", (event) => {
    const step = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
    if (step && event.target instanceof Element && event.target.matches(".chart")) choose((chosen ?? POINTS) + step);
  });
  view.addEventListener("pointerleave", () => choose(null));
  view.addEventListener("focusout", () => choose(null));
  view.addEventListener("updated", () => chosen !== null && choose(chosen));
}

/**
 * @param {Element} chart
 * @param {number | null} point
 */
function show(chart, point) {
  const [cursor, moment] = [chart.querySelector(".cursor"), chart.querySelector(".moment")];
  if (!cursor || !moment) return;
  for (const figure of chart.querySelectorAll("b")) {
    figure.textContent = (point === null ? figure.dataset.latest : figure.dataset.values?.split("|")[point]) ?? "";
  }
  cursor.replaceChildren();
  moment.textContent = "";
  if (point === null) return;
  const [end, step] = [Number(chart.getAttribute("data-end")), Number(chart.getAttribute("data-step"))];
  moment.textContent = timeOfDay(end - (POINTS - 1 - point) * step);
  const bar = document.createElementNS("http://www.w3.org/2000/svg", "rect");
  for (const [name, value] of Object.entries({ x: point, width: 1, height: 100 })) bar.setAttribute(name, `${value}`);
  cursor.append(bar);
}
