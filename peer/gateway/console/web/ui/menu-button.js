/** A button that opens a menu. The first view of a drive has none. */

import { h } from "../core/dom.js";
import { icon } from "../core/icons.js";
import { menu } from "./menu.js";

/** @param {string} label @param {() => import("./menu.js").Item[]} items */
export function menuButton(label, items) {
  const button = h(
    "button",
    {
      type: "button",
      class: "bare only-icon",
      "aria-label": label,
      "aria-haspopup": "menu",
      onclick: () => menu(button, items()),
    },
    icon("more"),
  );
  return button;
}
