/** The changes that Ctrl+Z can undo. Every request that writes counts as a change, and one that offers no undo drops all
 * before it. So Ctrl+Z never skips the last change, whichever page has made it. */

import { effect } from "../core/signal.js";
import { user } from "../link/api.js";
import { writes } from "../link/writes.js";

/** Resolves to what it has undone, such as "moving “a.txt”"; to nothing if it has told the user itself.
 * `over` reads signals, and hides the button once the undo cannot work any more.
 * @typedef {(() => Promise<string | void>) & {over?: () => boolean}} Undo */

const MAX_UNDOS = 20;

/** The newest last. @type {Undo[]} */
let undos = [];
/** Whether a change that cannot be undone precedes `undos`. */
let blocked = false;
let running = 0;

effect(() => {
  if (user.value) [undos, writes.any, blocked] = [[], false, false];
});

/** Drops the undos if a change has followed them. Work that is running may still offer an undo for its writes. */
function settle() {
  if (writes.any && !running) [undos, writes.any, blocked] = [[], false, true];
}

/** Runs work whose writes are one change. If it offers an undo, earlier changes can be undone after it.
 * @template T @param {() => Promise<T>} work */
export async function asOneChange(work) {
  settle();
  running += 1;
  try {
    return await work();
  } finally {
    running -= 1;
  }
}

/** Offers the undo of what was just written. @param {Undo} undo */
export function offer(undo) {
  settle();
  undos = [...undos, undo].slice(-MAX_UNDOS);
  writes.any = false;
}

/** Runs an undo. One that fails without a write can be tried again. @param {Undo} undo */
export const runUndo = (undo) =>
  asOneChange(async () => {
    const what = await undo();
    if (what) [undos, writes.any] = [undos.filter((other) => other !== undo), false];
    return what;
  });

/** The undo of the last change; undefined if there was none. Throws if it cannot be undone. */
export function lastUndo() {
  if (running) throw new Error("A change is still under way. Nothing was undone.");
  settle();
  if (blocked && !undos.length) throw new Error("Your last change cannot be undone.");
  return undos.at(-1);
}
