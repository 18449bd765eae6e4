/** The rows of Deleted and Storage: a name with a note below it, a size, and buttons. */

import { h } from "../../core/dom.js";
import { size } from "../../core/format.js";
import { icon } from "../../core/icons.js";
import { fail } from "../../ui/toast.js";

/** @typedef {import("../../core/dom.js").Child} Child */
/** @typedef {import("../../core/icons.js").IconName} IconName */

/** @param {IconName} drawn @param {Child} name @param {Child[]} note @param {number} bytes @param {...Child} acts */
export const line = (drawn, name, note, bytes, ...acts) =>
  h(
    "div",
    { class: "sized" },
    h("span", { class: `kind ${drawn}` }, icon(drawn)),
    typeof name === "string" ? h("span", { class: "name", title: name }, name) : name,
    h("span", { class: "note soft" }, ...note),
    h("span", { class: "size" }, size(bytes)),
    h("span", { class: "acts" }, ...acts),
  );

/** Returns a listener that runs `work` unless it is running. If its button has gone then, the page gets the focus.
 * @param {() => Promise<unknown>} work */
export function once(work) {
  let runs = false;
  return async (/** @type {Event} */ event) => {
    if (runs) return;
    runs = true;
    const page = /** @type {HTMLElement} */ (event.currentTarget).closest("section[tabindex]");
    await work().then(
      (done) => done !== false && page instanceof HTMLElement && page.focus({ preventScroll: true }),
      fail,
    );
    runs = false;
  };
}

/** A row's button. `work` resolves to false if the user cancels.
 * @param {IconName} drawn @param {string} does @param {string} what @param {() => Promise<unknown>} work @param {() => boolean} disabled */
export const act = (drawn, does, what, work, disabled) =>
  h(
    "button",
    { class: "bare", "aria-label": `${does}: ${what}`, title: does, disabled, onclick: once(work) },
    icon(drawn),
    h("span", {}, does),
  );

/** Runs `work`, then `after`, unless the user cancelled (`work` resolves to undefined). After an error, too: a part may be done.
 * @template T @param {Promise<T | undefined>} work @param {(done: T | null) => void} after */
export const settled = (work, after) =>
  work.then((done) => done !== undefined && after(done), (error) => {
    after(null);
    throw error;
  });
