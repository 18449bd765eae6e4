/** The state of a list of files: it is being read, cannot be reached, was refused, is empty, or is too long to be shown. */

import { h, show } from "../../core/dom.js";
import { count, when } from "../../core/format.js";
import { icon } from "../../core/icons.js";
import { go } from "../../core/route.js";
import { derived, untracked } from "../../core/signal.js";
import { waiting } from "../../ui/waiting.js";

/** @typedef {import("../../core/dom.js").Child} Child */

const AGAIN = "This page tries again by itself.";

/** Which of the messages below fits the state of the list; "" if none is needed.
 * @param {import("../listing/reading.js").State} state */
function lookOf({ entries, busy, looked, as_of, waits, refused, cut }) {
  if (refused) return "refused";
  if (waits) return entries.length || as_of ? "old" : "waits";
  if (busy) return looked ? "reading" : "first";
  if (cut) return "cut";
  return entries.length ? "" : "nothing";
}

/** Shown in place of the list. @param {string} title @param {() => string} why @param {...Child} more */
const notice = (title, why, ...more) =>
  h("div", { class: "notice", role: "status" }, icon("warn"), h("h2", {}, title), h("p", {}, why), ...more);

/** @param {import("../listing/reading.js").Reading} reading @param {() => Child} nothing Shown in an empty list. */
export function listState(reading, nothing) {
  const { state } = reading;
  const look = derived(() => lookOf(state.value));
  const hurry = () => h("button", { onclick: () => reading.hurry() }, "Try now");
  /** @type {Record<ReturnType<typeof lookOf>, () => Child>} */
  const looks = {
    "": () => "",
    nothing,
    first: () => waiting(),
    reading: () => h("p", { class: "list-line soft" }, () => `${count(state.value.looked)} names read…`),
    refused: () =>
      notice("This cannot be opened", () => state.value.refused, h("button", { onclick: () => go() }, "To the drives")),
    waits: () =>
      notice(
        "These files cannot be reached at the moment",
        () => state.value.waits,
        h("p", { class: "soft" }, AGAIN),
        hurry(),
      ),
    old: () => {
      const since =
        () => (state.value.as_of
          ? `This list is from ${when(state.value.as_of)}. `
          : "These are only the first names. ");
      const told = h("p", {}, () => `${since()}${state.value.waits} ${AGAIN}`);
      return h("div", { class: "list-line", role: "status" }, icon("warn"), told, hurry());
    },
    cut: () => {
      const most = untracked(() => state.value.entries.length);
      return h(
        "p",
        { class: "list-line soft" },
        `Here are the first ${count(most)}. Search finds the others by their names.`,
      );
    },
  };
  return show(h("div", { class: "state-of-list" }), () => looks[look.value]());
}
