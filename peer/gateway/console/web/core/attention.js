/** A tab is attended while it is visible and was used in the last five minutes. Other tabs do not poll, so that disks can
 * sleep and an unused session expires. */

import { ended } from "./signal.js";

const IDLE_MS = 300_000;
let used_at = Date.now();
/** Called when the user returns. @type {Set<() => void>} */
const returns = new Set();

const isAttended = () => !document.hidden && Math.abs(Date.now() - used_at) < IDLE_MS;

/** @param {Event} event */
function used({ type }) {
  const was_away = !isAttended() || type === "visibilitychange";
  used_at = Date.now();
  if (was_away && isAttended()) returns.forEach((run) => run());
}

// Not `scroll`: the page also scrolls by itself.
for (const type of ["pointerdown", "pointermove", "keydown", "input", "wheel", "dragenter", "visibilitychange"]) {
  addEventListener(type, used, { capture: true, passive: true });
}

/** Resolves after `ms`, but not before the tab is attended. @param {number} ms @returns {Promise<void>} */
export const pause = (ms) =>
  new Promise((resolve) => {
    const go = () => {
      returns.delete(go);
      resolve();
    };
    setTimeout(() => isAttended() ? go() : returns.add(go), ms);
  });

/** Repeats `work` while the tab is attended, and at once when the user returns, until the scope ends. Runs never
 * overlap: the pause begins when one has ended. `work` must handle its errors.
 * @param {() => unknown} work @param {number} pause_ms */
export function poll(work, pause_ms) {
  let running = false;
  const run = async () => {
    if (running || !returns.has(run) || !isAttended()) return;
    clearTimeout(timer);
    running = true;
    try {
      await work();
    } finally {
      running = false;
      timer = setTimeout(run, pause_ms);
    }
  };
  let timer = setTimeout(run, pause_ms);
  returns.add(run);
  ended(() => returns.delete(run));
}
