/** @param {HTMLElement} view */
export function start(view) {
  void view;
}
