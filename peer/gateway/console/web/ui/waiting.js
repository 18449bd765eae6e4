/** Shown while content loads: at first nothing, then grey rows, after 2 s also what the page waits for. */

import { h, show } from "../core/dom.js";
import { ended, signal } from "../core/signal.js";
import { home, nameOf } from "../link/members.js";
import { inControlRoom } from "../link/words.js";

const ROWS_MS = 150;
const WORDS_MS = 2_000;

let shown = 0;
/** Whether some part of the page waits for its content. */
export const isWaiting = () => shown > 0;

/** @param {() => string} [words] @param {number} [rows] */
export function waiting(words = () => `Waiting for ${inControlRoom() ? nameOf(home.value) : "the server"}…`, rows = 8) {
  const stage = signal(0);
  const timers = [ROWS_MS, WORDS_MS].map((ms, at) => setTimeout(() => (stage.value = at + 1), ms));
  shown += 1;
  ended(() => {
    shown -= 1;
    timers.forEach(clearTimeout);
  });
  return h(
    "div",
    { class: "ghosts" },
    h("p", { class: "soft", role: "status" }, () => (stage.value > 1 ? words() : "")),
    show(
      h("div", { "aria-hidden": "true" }),
      () => stage.value ? Array.from({ length: rows }, () => h("i", {})) : [],
    ),
  );
}
