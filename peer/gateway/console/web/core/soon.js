/** Parts of a page that are loaded when they are first shown. */

import { h, show } from "./dom.js";
import { signal, untracked } from "./signal.js";

/** @typedef {import("./dom.js").Child} Child */

/** Returns a placeholder that shows what `load` brings as soon as it has arrived. `lost` is called if loading fails.
 * @param {() => Promise<() => Child | Child[]>} load @param {(error: unknown) => void} lost
 * @param {Child} [meanwhile] */
export function soon(load, lost, meanwhile = "") {
  const build = signal(/** @type {(() => Child | Child[]) | null} */ (null));
  load().then((made) => (build.value = made), lost);
  return show(h("div", { class: "soon" }), () => {
    const made = build.value;
    return made ? untracked(made) : meanwhile;
  });
}
