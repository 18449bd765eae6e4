/** The keys of a page with a list of files, wherever the focus is, and the browser's clipboard events. */

import { counted } from "../../core/format.js";
import { isTyping, shortcut } from "../../core/keys.js";
import { ended } from "../../core/signal.js";
import { toast } from "../../ui/toast.js";
import { cut, putInto } from "./carried.js";

/** Only for the list behind `?`: the list of files and the browser handle these keys. */
const TOLD = /** @type {const} */ ([
  ["ArrowDown", "Move through the list; with Shift, select"],
  ["Space", "Select or deselect"],
  ["Enter", "Open"],
  ["A … Z", "Go to a name"],
  ["F2", "Rename"],
  ["Delete", "Delete"],
  ["Ctrl+A", "Select everything"],
  ["Ctrl+C", "Copy"],
  ["Ctrl+X", "Cut"],
  ["Ctrl+V", "Paste"],
]);

/** Copies or cuts the selected files.
 * @param {ClipboardEvent} event @param {string} bucket @param {import("../listing/names.js").Entry[]} entries */
function copy(event, bucket, entries) {
  const text = getSelection()?.toString();
  if (!entries.length || text || isTyping(event.target) || !event.clipboardData) return;
  event.preventDefault();
  const way = event.type === "cut" ? "move" : "copy";
  putInto(event.clipboardData, { way, bucket, entries });
  cut.value = new Set(way === "move" ? entries.map((one) => one.key) : []);
  toast(`${counted(entries.length, "item")} ${way === "move" ? "cut" : "copied"}. Open a folder and paste.`);
}

/** Listens until the page closes.
 * @param {string} bucket @param {import("./selection.js").Selection} selection @param {HTMLElement} list @param {(event: KeyboardEvent) => void} keys What the list does with a key. */
export function listenToKeys(bucket, selection, list, keys) {
  const clipboard = (/** @type {Event} */ event) => copy(/** @type {ClipboardEvent} */ (event), bucket, selection.all);
  /** The list gets keys even while a button has the focus, except for Enter and Space, which press the button.
   * @param {Event} event */
  const anywhere = (event) => {
    const pressed = /** @type {KeyboardEvent} */ (event);
    const target = /** @type {Element} */ (event.target);
    const own = isTyping(target) || target.closest("virtual-list, .details, .tray");
    const presses = target !== document.body && ["Enter", " "].includes(pressed.key);
    if (own || presses || document.querySelector("dialog[open], :popover-open")) return;
    const before = document.activeElement;
    keys(pressed);
    if (event.defaultPrevented && document.activeElement === before) list.focus({ preventScroll: true });
  };
  const listeners = /** @type {const} */ ([["copy", clipboard], ["cut", clipboard], ["keydown", anywhere]]);
  for (const [event, does] of listeners) document.addEventListener(event, does);
  const ends = TOLD.toReversed().map(([key, does]) => shortcut(key, does));
  ended(() => {
    for (const [event, does] of listeners) document.removeEventListener(event, does);
    for (const end of ends) end();
  });
}
