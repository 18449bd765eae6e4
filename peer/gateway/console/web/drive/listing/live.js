/** Keeps an open folder up to date with what others change. */

import { poll } from "../../core/attention.js";
import { h, show } from "../../core/dom.js";
import { when } from "../../core/format.js";
import { derived, effect, signal, untracked } from "../../core/signal.js";
import { user } from "../../link/api.js";
import { learnUsage } from "../drives/usage.js";

/** @typedef {import("./reading.js").Reading} Reading */

export const PAUSE_MS = 5_000;
/** A refresh lists the whole folder, so a larger one is refreshed only on request. */
const MAX_ENTRIES = 5_000;

/** Calls `work` when the number or the size of a list's entries changes. @param {Reading} reading @param {() => void} work */
export function onResize(reading, work) {
  let before = "";
  effect(() => {
    const { entries, busy } = reading.state.value;
    if (busy) return;
    const now = `${entries.length} ${entries.reduce((sum, one) => sum + one.size, 0)}`;
    if (before && now !== before) untracked(work);
    before = now;
  });
}

/** Polls until the scope ends. Returns the line that a large folder shows instead. @param {Reading} reading */
export function keepLive(reading) {
  const { state } = reading;
  const large = derived(() => !state.value.busy && state.value.entries.length > MAX_ENTRIES);
  const busy = signal(false);
  const refresh = async () => {
    busy.value = true;
    await reading.refresh();
    busy.value = false;
  };
  poll(() => user.value && !large.value && refresh(), PAUSE_MS);
  onResize(reading, learnUsage);
  const line = () =>
    h(
      "div",
      { class: "list-line soft" },
      h("p", {}, () => `This folder is too large to update by itself. Last read: ${when(state.value.as_of)}.`),
      h("button", { onclick: refresh }, () => busy.value ? "Reading…" : "Refresh"),
    );
  return show(h("div", { class: "soon" }), () => large.value && line());
}
