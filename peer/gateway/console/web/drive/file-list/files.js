/** The list of files: its rows or tiles, and what mouse, touch and keys do in it. */

import { h } from "../../core/dom.js";
import { size, when } from "../../core/format.js";
import { icon } from "../../core/icons.js";
import { effect, ended, untracked } from "../../core/signal.js";
import { visible } from "../../core/visible.js";
import "../../ui/virtual-list.js";
import { cut, drag, dropTarget } from "./carried.js";
import { order } from "./columns.js";
import { marks, thumbnail } from "../later.js";
import { tiled } from "./layout.js";
import { isPictured } from "../listing/kinds.js";

/** @typedef {import("../listing/names.js").Entry} Entry */
/** @typedef {import("./selection.js").Selection} Selection */
/** @typedef {import("../../ui/virtual-list.js").VirtualList} VirtualList */
/**
 * @typedef {object} Acts
 * @property {string} bucket
 * @property {(entry: Entry) => void} open
 * @property {(key: string) => boolean} press Runs the action of a key; false if it has none.
 * @property {(at: Element | {x: number, y: number}, entries?: Entry[]) => void} menu Opens the menu of these entries, or of the selected ones.
 * @property {(at: {x: number, y: number}) => void} ground Opens the menu of the folder itself.
 * @property {(carried: import("./carried.js").Carried, to: import("./carried.js").Target) => unknown} place
 * @property {(entry: Entry) => string} [where] The path of a file, in lists with files of many folders.
 */

export const narrow = matchMedia("(width < 760px)");
const mouse = matchMedia("(pointer: fine)");

const TILE_PX = { narrow: 120, wide: 152 };
const NAME_PX = 26;

/** As many square tiles as fit. @param {number} width */
function tiles(width) {
  const columns = Math.max(2, Math.floor(width / (narrow.matches ? TILE_PX.narrow : TILE_PX.wide)));
  return { columns, height: Math.max(100, Math.round(width / columns)) + NAME_PX - Math.round(24 / columns) };
}

/** The list of files. Also returns its key handler, for keys that are pressed elsewhere on the page.
 * @param {Selection} selection @param {Acts} acts */
export function fileList(selection, { bucket, open, press, menu, ground, place, where }) {
  const { entries, current, chosen } = selection;
  const index = (/** @type {Entry} */ entry) => entries.value.findIndex((one) => one.key === entry.key);
  const finger = (/** @type {Event} */ event) =>
    narrow.matches || /** @type {PointerEvent} */ (event).pointerType === "touch";

  /** Selects this entry before a menu or a drag, unless it is one of the selected ones: then all of these are meant.
   * @param {Entry} entry */
  const mean = (entry) => {
    if (!chosen.value.has(entry.key)) selection.go(index(entry));
  };

  /** @param {Entry} entry */
  function row(entry) {
    const choose = (/** @type {MouseEvent} */ event) => {
      const at = index(entry);
      if (event.shiftKey) selection.go(at, { shift: true, control: event.ctrlKey });
      else if (event.ctrlKey || event.metaKey) selection.toggle(at);
      else if (!finger(event)) selection.go(at);
      else if (selection.all.length) selection.toggle(at);
      else open(entry);
    };
    const toggle = (/** @type {Event} */ event) => {
      event.stopPropagation();
      selection.toggle(index(entry));
    };
    const context = (/** @type {MouseEvent} */ event) => {
      event.preventDefault();
      event.stopPropagation();
      if (finger(event)) return selection.toggle(index(entry)); // a long press
      mean(entry);
      menu({ x: event.clientX, y: event.clientY });
    };
    const begin = (/** @type {DragEvent} */ event) => {
      mean(entry);
      if (event.dataTransfer) drag(event.dataTransfer, { way: "move", bucket, entries: selection.all });
    };
    const more = (/** @type {MouseEvent} */ event) => {
      event.stopPropagation();
      menu(/** @type {Element} */ (event.currentTarget), [entry]);
    };
    return h(
      "div",
      {
        class: "row",
        role: "row",
        draggable: mouse.matches ? "true" : null,
        onclick: choose,
        ondblclick: (/** @type {Event} */ event) => finger(event) || open(entry),
        oncontextmenu: context,
        ondragstart: begin,
        "aria-selected": () => String(chosen.value.has(entry.key)),
        "data-current": () => current.value === entry.key,
        "data-cut": () => cut.value.has(entry.key),
        ...(entry.folder ? dropTarget({ bucket, prefix: entry.key }, place, () => !chosen.value.has(entry.key)) : {}),
      },
      h("span", { class: "tick", role: "gridcell", onclick: toggle }, icon("check")),
      h(
        "span",
        {
          class: `kind ${entry.kind}`,
          role: "presentation",
          onclick: (/** @type {Event} */ event) => finger(event) && toggle(event),
        },
        icon(entry.kind),
        icon("check"),
      ),
      h(
        "span",
        { class: "name", role: "gridcell", title: entry.name.length > 40 ? entry.name : null },
        h("span", {}, entry.name || "(no name)"),
        marks(bucket, entry.key, entry.public),
        where ? h("small", {}, where(entry)) : entry.by && h("small", {}, `by ${entry.by}`),
      ),
      h("span", { class: "modified", role: "gridcell" }, entry.folder ? "" : when(entry.modified)),
      h("span", { class: "size", role: "gridcell" }, entry.folder ? "" : size(entry.size)),
      h(
        "span",
        { class: "more", role: "gridcell" },
        h(
          "button",
          { class: "bare only-icon", tabindex: -1, "aria-label": `More for ${entry.name}`, onclick: more },
          icon("more"),
        ),
      ),
    );
  }

  /** A row with a thumbnail, which the styles arrange as a tile. @param {Entry} entry */
  function tile(entry) {
    const pictured = isPictured(entry) && entry.size > 0;
    const box = h("span", { class: `thumbnail ${entry.kind}`, "aria-hidden": "true" }, icon(entry.kind));
    if (pictured) {
      const gone = new AbortController();
      ended(() => gone.abort());
      box.setAttribute("aria-busy", "true");
      thumbnail(box, bucket, entry, gone.signal);
    }
    const made = row(entry);
    made.classList.add("tile");
    made.title = visible(entry.name);
    made.append(box);
    return made;
  }

  /** Shows the frame around the current row while the user works with keys. @param {boolean} yes */
  const frame = (yes) => void list.toggleAttribute("data-keys", yes);

  /** @param {KeyboardEvent} event */
  function keys(event) {
    frame(true);
    const all = entries.value;
    const control = event.ctrlKey || event.metaKey;
    const how = { shift: event.shiftKey, control };
    const { columns } = list;
    const [page, aside] = [Math.max(1, list.rows - 1) * columns, columns > 1 ? 1 : 0];
    const steps = {
      ArrowDown: columns,
      ArrowUp: -columns,
      ArrowRight: aside,
      ArrowLeft: -aside,
      PageDown: page,
      PageUp: -page,
    };
    const step = steps[/** @type {keyof typeof steps} */ (event.key)];
    const entry = all[selection.at];
    const letter = event.key.length === 1 && !control && !event.altKey;
    if (event.altKey && event.key !== "ContextMenu") return;
    if (step) selection.go(chosen.value.size || control ? selection.at + step : selection.at, how);
    else if (event.key === "Home") selection.go(0, how);
    else if (event.key === "End") selection.end(how);
    else if (event.key === " " && !selection.typing(Date.now())) selection.toggle(selection.at);
    else if (event.key === "Enter" && entry) open(entry);
    else if (event.key === "Escape" && chosen.value.size) selection.clear();
    else if (control && event.key.toLowerCase() === "a") selection.everything();
    else if ((event.key === "F10" && event.shiftKey) || event.key === "ContextMenu") {
      if (entry) mean(entry);
      menu(list.querySelector("[data-current]") ?? list);
    } else if (letter && !"/?".includes(event.key)) selection.type(event.key, Date.now());
    else if (control || !press(event.key)) return;
    event.preventDefault();
    if (!["Enter", " ", "Escape"].includes(event.key)) list.reveal(selection.at);
  }

  const list = /** @type {VirtualList} */ (
    h("virtual-list", {
      role: "grid",
      tabindex: 0,
      "aria-label": "Files",
      "aria-multiselectable": "true",
      "aria-rowcount": () => entries.value.length + 1,
      "aria-activedescendant": () => {
        void current.value;
        return entries.value.length ? `row-${selection.at}` : null;
      },
      onkeydown: keys,
      onpointerdown: () => frame(false),
      onclick: (/** @type {Event} */ event) => event.target === list.firstChild && selection.clear(),
      oncontextmenu: (/** @type {MouseEvent} */ event) => {
        event.preventDefault();
        if (event.button === 2) ground({ x: event.clientX, y: event.clientY });
      },
    })
  );
  const id = (/** @type {Entry} */ one) => `${one.key}\n${one.etag}\n${one.modified}`;
  const as_rows = { row, id, shape: () => ({ columns: 1, height: narrow.matches ? 60 : 44 }) };
  const as_tiles = { row: tile, id, shape: tiles };
  let sorted = untracked(() => order.value);
  effect(() => {
    const [all, look] = [entries.value, tiled.value ? as_tiles : as_rows];
    untracked(() => {
      list.fill(all, look, sorted === order.value);
      sorted = order.value;
    });
  });
  return { list, keys };
}
