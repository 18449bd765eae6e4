/** The field that searches one drive or shared folder. */

import { h } from "../../core/dom.js";
import { icon } from "../../core/icons.js";
import { shortcut } from "../../core/keys.js";
import { go, place, to } from "../../core/route.js";
import { ended } from "../../core/signal.js";

export const TYPED_MS = 300;

/** The search field of a drive's pages. It searches while the user types.
 * @param {string} bucket @param {string} title @param {string} [text] @param {string} [root] The folder to search in. */
export function searchField(bucket, title, text = "", root = "") {
  let timer = 0;
  ended(() => clearTimeout(timer));
  const search = () => {
    clearTimeout(timer);
    const wanted = input.value.trim();
    if (wanted === text) return;
    const address = ["~find", bucket, wanted, ...(root ? ["", root] : [])];
    if (text) location.replace(to(...address)); // replaces the address, so that one step back leaves the search
    else if (wanted) go(...address);
  };
  const input = /** @type {HTMLInputElement} */ (
    h("input", {
      type: "search",
      value: text,
      placeholder: `Search in ${title}`,
      "aria-label": `Search in ${title}`,
      oninput: () => {
        clearTimeout(timer);
        timer = setTimeout(search, TYPED_MS);
      },
      onkeydown: (/** @type {KeyboardEvent} */ event) => {
        if (event.key !== "Escape") return;
        input.blur();
        if (place.value[0] !== "~find" || input.value.trim()) return;
        clearTimeout(timer);
        location.replace(to(bucket, ...root.split("/")));
      },
    })
  );
  ended(shortcut("/", "Find", () => input.focus()));
  if (text) {
    queueMicrotask(() => {
      if (document.activeElement !== document.body) return;
      input.focus();
      input.setSelectionRange(text.length, text.length);
    });
  }
  return h(
    "form",
    {
      class: "search",
      role: "search",
      onsubmit: (/** @type {Event} */ event) => {
        event.preventDefault();
        search();
      },
    },
    icon("search"),
    input,
    h("kbd", { "aria-hidden": "true" }, "/"),
  );
}
