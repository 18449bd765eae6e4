/** The selected files: a bar with actions above the list, and details beside it. */

import { h, show } from "../../core/dom.js";
import { count, counted, size } from "../../core/format.js";
import { icon } from "../../core/icons.js";
import { derived, effect, ended, signal, untracked } from "../../core/signal.js";
import { menu } from "../../ui/menu.js";

/** @typedef {import("../listing/names.js").Entry} Entry */
/** @typedef {import("./acts.js").Act} Act */
/** @typedef {import("../../core/dom.js").Child} Child */

const SEEN_MS = 120;
const CLOSED = "atoll-details-closed";

const wide = matchMedia("(width >= 1100px)");
const is_wide = signal(wide.matches);
wide.addEventListener("change", () => (is_wide.value = wide.matches));
const closed = signal(localStorage.getItem(CLOSED) === "true");

/** Whether details are shown beside the list: there is room for them, and the user has not closed them. */
export const hasPanel = () => is_wide.value && !closed.value;

/** Closes and opens the details. This browser keeps the choice. */
export function panelButton() {
  const toggle = () => {
    closed.value = !closed.value;
    localStorage.setItem(CLOSED, String(closed.value));
    queueMicrotask(() => button.focus()); // the bar around it may have been built again
  };
  const button = h("button", {
    class: "bare only-icon to-panel",
    "aria-label": "Panel with details",
    title: () => (closed.value ? "Show details" : "Hide details"),
    "aria-pressed": () => String(!closed.value),
    onclick: toggle,
  }, icon("panel"));
  return button;
}

/** Says what has vanished from the selection; "" if nothing has. @param {import("./selection.js").Selection} selection */
export function lostText({ lost }) {
  if (!lost[0]) return "";
  return `No longer here: ${lost[1] ? counted(lost.length, "item") : `“${lost[0].name}”`}`;
}

/** This bar takes the place of the folder's path.
 * @param {number} number @param {string} lost @param {Act[]} acts @param {() => void} clear */
export function chosenBar(number, lost, acts, clear) {
  const act = (/** @type {Act} */ one) =>
    h(
      "button",
      {
        class: one.first ? "bare chosen-act" : "bare chosen-act wide",
        "aria-label": one.name,
        title: one.name,
        onclick: one.run,
      },
      one.icon ? icon(one.icon) : "",
      h("span", {}, one.name),
    );
  const more = (/** @type {Event} */ event) =>
    menu(/** @type {Element} */ (event.currentTarget), acts.filter((one) => !one.first));
  return [
    h("button", { class: "bare only-icon", "aria-label": "Clear the selection", onclick: clear }, icon("close")),
    h("h1", { class: "many" }, [number && `${count(number)} selected`, lost].filter(Boolean).join(". ")),
    ...acts.filter((one) => one.key !== "Enter").map(act),
    number > 0 && h("button", { class: "bare only-icon narrow", "aria-label": "More", onclick: more }, icon("more")),
  ];
}

/** Whether both have the same details. @param {Entry} a @param {Entry | undefined} b */
const alike = (a, b) => a.key === b?.key && a.etag === b.etag && a.modified === b.modified;

/** The details of the selection. They follow it after 0.12 s, so that moving through a list with a key does not load a
 * picture of each file. Until then their buttons do nothing.
 * @param {import("./selection.js").Selection} selection @param {(entry: Entry) => Child | Child[]} one @param {() => Child | Child[]} none */
export function chosenDetails(selection, one, none) {
  const seen = signal(/** @type {Entry[]} */ ([]));
  const section = h("section", { class: "details", "aria-label": "Details" });
  const lost = derived(() => lostText(selection));
  let timer = 0;
  effect(() => {
    const all = hasPanel() ? selection.all : [];
    clearTimeout(timer);
    const shown = seen.value;
    section.inert = all.length !== shown.length || !all.every((entry, at) => alike(entry, shown[at]));
    if (!section.inert) return;
    if (shown.length) timer = setTimeout(() => (seen.value = all), SEEN_MS);
    else seen.value = all; // the folder's own buttons must not stay beside a selected file
  });
  ended(() => clearTimeout(timer));
  return show(section, () => {
    const all = seen.value;
    const [first, second] = all;
    if (!first && lost.value) { // Share and Download must not come to mean the whole folder
      return [
        h("h2", { class: "title" }, lost.value),
        h("p", { class: "soft" }, "What you selected was renamed, moved or deleted."),
        h("div", { class: "acts" }, h("button", { onclick: () => selection.clear() }, "Clear the selection")),
      ];
    }
    if (!first) return untracked(none);
    if (!second) return untracked(() => one(first));
    const bytes = all.reduce((sum, each) => sum + each.size, 0);
    const folders = all.filter((each) => each.folder).length;
    return [
      h("h2", { class: "title" }, `${count(all.length)} selected`),
      h("p", { class: "soft" }, `${size(bytes)}${folders ? `, and what is in ${counted(folders, "folder")}` : ""}`),
    ];
  });
}
