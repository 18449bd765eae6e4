/** A drop-down field. The chosen value is kept in `value`. */

import { h } from "../core/dom.js";

/** @param {string} label @param {import("../core/signal.js").Signal<string>} value @param {readonly (readonly [string, string])[]} options */
export function choice(label, value, options) {
  const choose = (/** @type {Event} */ event) => {
    value.value = /** @type {HTMLSelectElement} */ (event.target).value;
  };
  const option = (/** @type {readonly [string, string]} */ [one, name]) =>
    h("option", { value: one, selected: one === value.value }, name);
  return h(
    "label",
    { class: "field" },
    h("span", {}, label),
    h("select", { onchange: choose }, ...options.map(option)),
  );
}
