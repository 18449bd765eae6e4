/** Whether files are shown as rows or as tiles. The browser remembers the user's choice for folders of pictures, and
 * another one for other folders. */

import { h, show } from "../../core/dom.js";
import { icon } from "../../core/icons.js";
import { signal } from "../../core/signal.js";
import { isPictured } from "../listing/kinds.js";

const LEAST_PICTURES = 4;
const LOOKED_AT = 200;

/** Whether the list on the page shows tiles. */
export const tiled = signal(false);
let kind = "files";

/** Chooses the layout for a list by its first entries. @param {import("../listing/names.js").Entry[]} entries */
export function layOut(entries) {
  const first = entries.slice(0, LOOKED_AT);
  const pictures = first.filter(isPictured).length;
  kind = pictures >= LEAST_PICTURES && pictures > first.length / 2 ? "pictures" : "files";
  const chosen = localStorage.getItem(`atoll-tiles-${kind}`);
  tiled.value = chosen ? chosen === "yes" : kind === "pictures";
}

export function layoutButton() {
  const name = () => (tiled.value ? "Show as a list" : "Show as a grid");
  const change = () => {
    tiled.value = !tiled.value;
    localStorage.setItem(`atoll-tiles-${kind}`, tiled.value ? "yes" : "no");
  };
  const button = h("button", { class: "bare only-icon layout", "aria-label": name, title: name, onclick: change });
  return show(button, () => icon(tiled.value ? "rows" : "map"));
}
