/** Messages on what was done, with an Undo button. One is shown at a time, for 8 s, longer while the pointer is on it.
 * An error stays until it is closed or the next message replaces it. Ctrl+Z undoes the last action, even after its
 * message has gone. */

import { h } from "../core/dom.js";
import { icon } from "../core/icons.js";
import { shortcut } from "../core/keys.js";
import { isFull, toStorage } from "./to-storage.js";
import { lastUndo, offer, runUndo } from "./undo.js";

const STAYS_MS = 8_000;
const shelf = h("div", { class: "toasts", role: "status", "aria-live": "polite" });
/** The progress of long work (`ui/progress.js`), above the messages. */
export const tasks = h("div", { class: "tasks" });
const place = h("div", { class: "messages" }, tasks, shelf);
let timer = 0;

/** Adds the place for messages to the page, or moves it into an element. @param {Element} [into] */
export function messages(into) {
  if (into || !place.isConnected) (into ?? document.body).append(place);
}

/** Shows a message in place of the last one. `undo` adds a button that calls it, and Ctrl+Z does so, too. `full` adds
 * the link to Storage.
 * @param {string} text @param {{undo?: import("./undo.js").Undo, error?: boolean, full?: boolean}} [more] */
export function toast(text, { undo, error = false, full = false } = {}) {
  messages();
  clearTimeout(timer);
  const close = () => shelf.replaceChildren();
  const later = () => {
    if (!error) timer = setTimeout(close, STAYS_MS);
  };
  if (undo) offer(undo);
  shelf.replaceChildren(
    h(
      "div",
      { class: error ? "toast error" : "toast", onpointerenter: () => clearTimeout(timer), onpointerleave: later },
      icon(error ? "warn" : "check"),
      h("p", {}, text),
      full && toStorage(),
      undo ? h("button", { hidden: undo.over, onclick: () => takeBack(undo).catch(fail) }, "Undo") : "",
      h("button", { class: "bare only-icon", "aria-label": "Close", onclick: close }, icon("close")),
    ),
  );
  later();
}

/** Shows an error, unless it is an AbortError: then the user stopped the work. @param {unknown} error */
export function fail(error) {
  if (error instanceof DOMException && error.name === "AbortError") return;
  // The sign-in form says so, and the page is read again afterwards.
  if (error instanceof Error && "code" in error && error.code === "SessionEnded") return;
  toast(error instanceof Error ? error.message : String(error), { error: true, full: isFull(error) });
}

/** Undoes a change, by default the last one, and names it. */
async function takeBack(undo = lastUndo()) {
  if (!undo) return toast("There is nothing to undo");
  shelf.replaceChildren();
  const what = await runUndo(undo);
  if (what) toast(`Undone: ${what}`);
}

shortcut("Ctrl+Z", "Undo", () => takeBack().catch(fail));
