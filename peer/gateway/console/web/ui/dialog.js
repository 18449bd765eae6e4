/** Dialogs, by the browser's own element: it keeps the focus inside, and Escape closes it. On phones they come from
 * below. */

import { h } from "../core/dom.js";
import { icon } from "../core/icons.js";
import { signal, untracked } from "../core/signal.js";
import { user } from "../link/api.js";
import { isFull, toStorage } from "./to-storage.js";
import { fail } from "./toast.js";

/** @typedef {import("../core/dom.js").Child} Child */
/** `does`: the label of the confirming button, which works only while `ready()`. `told`: the dialog only informs, so it
 * has no Cancel button. `stays`: it stays open after `run`. `unsaved`: says what closing would lose now, or returns
 * ""; by default, a dialog with a Cancel button compares its fields with how they began.
 * @typedef {{does?: string | (() => string), danger?: boolean, ready?: () => boolean, wide?: boolean, told?: boolean, stays?: boolean, unsaved?: () => string}} Look */

/** For a dialog that shows a secret. @type {Look} */
export const SHOWN_ONCE = { told: true, unsaved: () => "This cannot be shown again." };

/** Returns a function that tells whether the fields have changed since now. A single line, as in Rename, does not
 * count: there Escape is the usual way to cancel. @param {HTMLDialogElement} box */
function watchFields(box) {
  const fields = () => /** @type {HTMLInputElement[]} */ ([...box.querySelectorAll("input, select, textarea")]);
  const values = () => JSON.stringify(fields().map(({ value, checked }) => [value, checked]));
  const initial = values();
  return () => {
    const [first, second] = fields().filter((input) => !input.closest("[hidden]"));
    return !(first instanceof HTMLInputElement && !second) && values() !== initial;
  };
}

/** Holds back Escape, Back, links to other pages and buttons with `data-leaves` while something is unsaved. Returns the
 * warning that is shown instead. @param {HTMLDialogElement} box @param {() => string} unsaved */
function guardExits(box, unsaved) {
  const warning = signal("");
  /** @type {HTMLElement | null} */
  let clicked = null;
  /** @param {Event} event @param {HTMLElement | null} exit */
  const hold = (event, exit) => {
    warning.value = unsaved();
    if (!warning.value) return;
    clicked = exit;
    event.preventDefault();
    event.stopPropagation();
    queueMicrotask(() => box.scrollTo(0, box.scrollHeight));
  };
  const discard = () => {
    box.close();
    clicked?.click();
  };
  box.addEventListener("click", (event) => {
    const exit = /** @type {Element} */ (event.target).closest("[data-leaves], a[href^='#']");
    if (exit instanceof HTMLElement && box.open) hold(event, exit);
  }, { capture: true });
  // Browsers do not let a page refuse a second Escape. A file chooser's `cancel` bubbles up to here, too.
  box.addEventListener("cancel", (event) => event.target === box && !warning.value && hold(event, null));
  for (const type of ["input", "submit"]) box.addEventListener(type, () => (warning.value = ""));
  return h(
    "div",
    { class: "unsaved", hidden: () => !warning.value },
    icon("warn"),
    h("p", { role: "alert" }, () => warning.value),
    h("button", { type: "button", onclick: discard }, "Discard"),
  );
}

// The browser's Back and Forward close dialogs as Escape does. The viewer has its own entry in the history.
globalThis.navigation?.addEventListener("navigate", (event) => {
  if (event.navigationType !== "traverse" || !event.userInitiated) return;
  for (const box of document.querySelectorAll("dialog")) {
    if (box.matches(".viewer")) continue;
    if (box.dispatchEvent(new Event("cancel", { cancelable: true }))) box.close();
    else event.preventDefault();
  }
});

/** Shows a dialog, and calls `run` when it is confirmed. The dialog stays open while `run` works, and shows its error.
 * Resolves to what `run` returned; undefined if the dialog was closed, or the session has ended.
 * @template T @param {string} title @param {Child[]} content @param {() => T | Promise<T>} run @param {Look} [look] @returns {Promise<T | undefined>} */
export function dialog(
  title,
  content,
  run,
  { does = "OK", danger = false, ready = () => true, wide = false, told = false, stays = false, unsaved } = {},
) {
  if (untracked(() => user.value) === null) return Promise.resolve(undefined);
  const busy = signal(false);
  const wrong = signal("");
  const full = signal(false);
  return new Promise((end) => {
    /** @type {T | undefined} */
    let result;
    const submit = async (/** @type {Event} */ event) => {
      event.preventDefault();
      if (busy.value || !ready()) return;
      busy.value = true;
      wrong.value = "";
      try {
        result = await run();
        if (!stays) box.close();
      } catch (error) {
        wrong.value = error instanceof Error ? error.message : String(error);
        full.value = isFull(error);
        if (!box.open) fail(error);
      }
      busy.value = false;
    };
    const close = () => box.close();
    const id = `dialog-${Math.random().toString(36).slice(2)}`;
    const box = /** @type {HTMLDialogElement} */ (
      h(
        "dialog",
        { "aria-labelledby": id, class: wide ? "roomy" : "" }, // phones hide the class `wide`
        h(
          "form",
          { method: "dialog", onsubmit: submit },
          h(
            "header",
            {},
            h("h2", { id }, title),
            h(
              "button",
              { type: "button", class: "bare only-icon", "aria-label": "Close", "data-leaves": true, onclick: close },
              icon("close"),
            ),
          ),
          ...content,
          h("p", { class: "wrong", role: "alert", hidden: () => !wrong.value }, () => wrong.value),
          h("p", { hidden: () => !wrong.value || !full.value }, toStorage()),
          h(
            "footer",
            {},
            told
              ? ""
              : h("button", { type: "button", "data-leaves": stays, onclick: close }, stays ? "Done" : "Cancel"),
            h(
              "button",
              { type: "submit", class: danger ? "main danger" : "main", disabled: () => busy.value || !ready() },
              () => (busy.value ? "One moment…" : typeof does === "string" ? does : does()),
            ),
          ),
        ),
      )
    );
    box.addEventListener("close", () => {
      box.remove();
      end(result);
    });
    const isEdited = watchFields(box);
    const edits = () => (!told && !stays && !busy.value && isEdited() ? "What you entered is not saved." : "");
    box.querySelector("form > footer")?.before(guardExits(box, unsaved ?? edits));
    document.body.append(box);
    box.showModal();
    const first = /** @type {HTMLElement | null} */ (
      box.querySelector("[autofocus], input:checked") ?? box.querySelector("input, select, footer [type=submit]")
    );
    first?.focus();
    if (first instanceof HTMLInputElement && "stem" in first.dataset) {
      const dot = first.value.lastIndexOf(".");
      first.setSelectionRange(0, dot > 0 ? dot : first.value.length); // a new name mostly keeps its ending, so that is not selected
    } else if (first instanceof HTMLInputElement && first.value) first.select();
  });
}

/** A labelled field whose text is kept in `value`. @param {string} label @param {import("../core/signal.js").Signal<string>} value @param {Record<string, unknown>} [props] @param {Child} [hint] */
export function field(label, value, props = {}, hint = "") {
  const write = (/** @type {Event} */ event) => {
    value.value = /** @type {HTMLInputElement} */ (event.target).value;
  };
  const id = `field-${Math.random().toString(36).slice(2)}`;
  const described = hint ? `${id}-hint` : null;
  return h(
    "div",
    { class: "field" },
    h("label", { for: id }, label),
    h("input", { id, value: untracked(() => value.value), oninput: write, "aria-describedby": described, ...props }),
    hint ? h("small", { id: described }, hint) : "",
  );
}

/** A text with a button that copies it: a key, a link, a command. @param {string} label @param {string} text */
export function copyable(label, text) {
  const said = signal("Copy");
  const copy = async () => {
    try {
      await navigator.clipboard.writeText(text);
      said.value = "Copied";
    } catch {
      getSelection()?.selectAllChildren(code);
      said.value = document.execCommand("copy") ? "Copied" : "Press Ctrl C";
    }
  };
  // A long address breaks before its port or after a slash, not within a number.
  const code = h(
    "code",
    { tabindex: 0 },
    text.split(/(?=:\d+(?:\/|$))|(?<=\/)(?!\/)/).flatMap((part) => [part, h("wbr")]),
  );
  return h(
    "div",
    { class: "copyable" },
    label ? h("span", {}, label) : "",
    code,
    h("button", { type: "button", onclick: copy }, icon("copy"), () => said.value),
  );
}
