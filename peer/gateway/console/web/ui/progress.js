/** Shows the progress of a long task, and a button that stops it. The page stays usable meanwhile. */

import { h } from "../core/dom.js";
import { count } from "../core/format.js";
import { signal } from "../core/signal.js";
import { messages, tasks, toast } from "./toast.js";

const QUIET_MS = 500;
const STOPPED = "Stopped. What was done so far stays. Repeat it to do the rest.";
let running = 0;

/** Runs `work`, which reports how many items are done, and of how many (0 if unknown). Shows nothing for work that takes
 * less than 0.5 s. Rejects with an AbortError if the user stops it.
 * @template T @param {string} title @param {(tell: (done: number, total: number) => void, ended: AbortSignal) => Promise<T>} work @param {string} [stopped] Said then.
 * @param {string} [lasting] For work that continues without the page: the line that says so. @returns {Promise<T>} */
export async function progress(title, work, stopped = STOPPED, lasting = "") {
  const [done, total] = [signal(0), signal(0)];
  const stop = new AbortController();
  const tell = (/** @type {number} */ now, /** @type {number} */ of) => {
    done.value = now;
    total.value = of;
  };
  const part = () => (total.value ? Math.min(100, (100 * done.value) / total.value) : 0);
  const card = h(
    "section",
    { class: "task", "aria-label": title },
    h("p", {}, title),
    h(
      "span",
      { class: "soft" },
      () =>
        total.value ? `${count(done.value)} of ${count(total.value)}` : done.value ? `${count(done.value)} done` : "",
    ),
    h("button", { class: "bare", onclick: () => stop.abort() }, "Stop"),
    h(
      "div",
      {
        class: "meter",
        role: "progressbar",
        "aria-label": title,
        "aria-valuemin": 0,
        "aria-valuemax": 100,
        "aria-valuenow": () => (total.value ? Math.round(part()) : null),
      },
      h("i", { style: () => ({ width: `${part()}%` }) }),
    ),
    lasting && h("small", { class: "soft", style: { "grid-column": "1 / 4", "margin-top": "8px" } }, lasting),
  );
  const timer = setTimeout(() => {
    messages();
    tasks.append(card);
  }, QUIET_MS);
  if (!lasting) running += 1;
  try {
    return await work(tell, stop.signal);
  } catch (error) {
    if (stop.signal.aborted) toast(stopped);
    throw error;
  } finally {
    if (!lasting) running -= 1;
    clearTimeout(timer);
    card.remove();
  }
}

addEventListener("beforeunload", (event) => {
  if (running) event.preventDefault();
});
