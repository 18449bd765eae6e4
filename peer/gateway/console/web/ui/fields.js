/** Fields of forms, besides those of `dialog.js`. */

import { h } from "../core/dom.js";
import { random } from "../core/random.js";
import { untracked } from "../core/signal.js";

/** @template T @typedef {import("../core/signal.js").Signal<T>} Signal */
/** @typedef {import("../core/dom.js").Child} Child */

/** For fields that take names and patterns. */
export const PLAIN = { autocomplete: "off", autocapitalize: "none", autocorrect: "off", spellcheck: "false" };

const input = (/** @type {Event} */ event) => /** @type {HTMLInputElement} */ (event.target);

/** @param {string} label @param {string} hint @param {Record<string, unknown>} props */
const option = (label, hint, props) =>
  h(
    "label",
    { class: "choice" },
    h("input", props),
    h("span", {}, label, hint ? h("small", { class: "soft" }, hint) : ""),
  );

/** A checkbox. @param {string} label @param {Signal<boolean>} on */
export const tick = (label, on, hint = "") =>
  option(label, hint, {
    type: "checkbox",
    checked: untracked(() => on.value),
    onchange: (/** @type {Event} */ event) => (on.value = input(event).checked),
  });

/** @param {string} legend @param {Child[]} fields */
export const group = (legend, fields, look = "") =>
  h("fieldset", { class: `options ${look}` }, h("legend", {}, legend), ...fields);

/** Radio buttons. @param {string} legend @param {Signal<string>} value @param {string[][]} options Value, label and hint of each. */
export function oneOf(legend, value, options) {
  const name = random(4);
  const button = (/** @type {string[]} */ [one = "", label = "", hint = ""]) =>
    option(label, hint, {
      type: "radio",
      name,
      checked: untracked(() => value.value === one),
      onchange: () => (value.value = one),
    });
  return group(legend, options.map(button));
}

/** Checkboxes. What is chosen keeps its order. @param {string} legend @param {Signal<string[]>} chosen @param {string[][]} options Value and label of each. */
export function someOf(legend, chosen, options, look = "") {
  const box = (/** @type {string[]} */ [one = "", label = one]) =>
    option(label, "", {
      type: "checkbox",
      checked: untracked(() => chosen.value.includes(one)),
      onchange(/** @type {Event} */ event) {
        chosen.value = input(event).checked ? [...chosen.value, one] : chosen.value.filter((other) => other !== one);
      },
    });
  return group(legend, options.map(box), look);
}

/** A field of several lines. @param {string} label @param {Signal<string>} value @param {Record<string, unknown>} [props] */
export function area(label, value, props = {}, hint = "") {
  const id = `field-${random(4)}`;
  const described = hint ? `${id}-hint` : null;
  const oninput = (/** @type {Event} */ event) => (value.value = input(event).value);
  const box = h("textarea", { id, rows: 2, oninput, "aria-describedby": described, ...PLAIN, ...props });
  box.textContent = untracked(() => value.value); // not as a child: that would escape characters of the setting
  return h(
    "div",
    { class: "field" },
    h("label", { for: id }, label),
    box,
    hint ? h("small", { id: described }, hint) : "",
  );
}

/** Fields side by side, where there is room. @param {...Child} fields */
export const pair = (...fields) => h("div", { class: "pair" }, ...fields);

/** Fields that are shown while `when()`. @param {() => boolean} when @param {...Child} fields */
export const only = (when, ...fields) => h("div", { class: "only", hidden: () => !when() }, ...fields);
