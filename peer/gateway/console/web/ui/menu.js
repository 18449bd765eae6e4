/** Menus at a button or at the pointer, on phones at the bottom. They are the browser's popovers: Escape or a click
 * elsewhere closes them. */

import { h } from "../core/dom.js";
import { icon } from "../core/icons.js";
import { keyName } from "../core/keys.js";

/** `key`: the shortcut that does the same. @typedef {{name: string, icon?: import("../core/icons.js").IconName, key?: string, run: () => void, danger?: boolean}} Item */

const narrow = matchMedia("(width < 760px)");

/** Opens a menu. When it closes, the focus goes back to where it was. @param {Element | {x: number, y: number}} where @param {Item[]} items */
export function menu(where, items) {
  if (!items.length) return;
  const before = /** @type {HTMLElement | null} */ (document.activeElement);
  const choose = (/** @type {Item} */ item) => () => {
    box.hidePopover();
    item.run();
  };
  const entries = items.map((item) =>
    h(
      "button",
      { type: "button", role: "menuitem", class: item.danger ? "bare danger" : "bare", onclick: choose(item) },
      item.icon ? icon(item.icon) : h("i", { class: "icon" }),
      h("span", {}, item.name),
      item.key ? h("kbd", { "aria-hidden": "true" }, keyName(item.key)) : "",
    )
  );
  const keys = (/** @type {KeyboardEvent} */ event) => {
    const now = entries.indexOf(/** @type {HTMLElement} */ (document.activeElement));
    const letter = event.key.length === 1 ? event.key.toLowerCase() : "";
    const begins = (/** @type {HTMLElement} */ one) => one.textContent?.toLowerCase().startsWith(letter);
    const to = { ArrowDown: now + 1, ArrowUp: now - 1, Home: 0, End: -1 }[event.key];
    if (to !== undefined) entries.at(to % entries.length)?.focus();
    else if (letter.trim()) (entries.slice(now + 1).find(begins) ?? entries.find(begins))?.focus();
    else if (event.key === "Tab") box.hidePopover();
    else return;
    event.preventDefault();
    event.stopPropagation();
  };
  const box = h("div", { class: "menu", role: "menu", popover: "auto", onkeydown: keys }, ...entries);
  box.addEventListener("toggle", (event) => {
    if (/** @type {any} */ (event).newState !== "closed") return;
    const inside = document.activeElement === document.body || box.contains(document.activeElement);
    box.remove();
    if (inside && before?.isConnected) before.focus({ preventScroll: true });
  });
  const around = where instanceof Element ? where.closest("dialog") : null;
  (around ?? document.querySelector("main") ?? document.body).append(box);
  box.showPopover();
  if (!narrow.matches) {
    const at = where instanceof Element
      ? where.getBoundingClientRect()
      : { left: where.x, right: where.x, top: where.y, bottom: where.y };
    const { width, height } = box.getBoundingClientRect();
    const right = at.left + width > innerWidth - 8;
    const below = at.bottom + 4 + height <= innerHeight - 8;
    const left = where instanceof Element || right ? at.right - width : at.left;
    box.style.setProperty("left", `${Math.max(8, left)}px`);
    box.style.setProperty("top", `${Math.max(8, below ? at.bottom + 4 : at.top - 4 - height)}px`);
  }
  entries[0]?.focus();
}
