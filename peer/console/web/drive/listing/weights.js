/** How much is in a folder. Counting takes a listing of all its objects, so it is done only when the user asks for it. */

import { signal } from "../../core/signal.js";
import { everything } from "./listing.js";

/** `busy`: counting goes on. @typedef {{bytes: number, files: number, busy: boolean}} Weight */

const KEPT = 200;
/** By "bucket/key". @type {import("../../core/signal.js").Signal<Map<string, Weight>>} */
export const weights = signal(new Map());

/** Counts everything below a folder. `weights` shows the progress.
 * @param {string} bucket @param {string} key @param {AbortSignal} ended */
export async function weigh(bucket, key, ended) {
  const place = `${bucket}/${key}`;
  const tell = (/** @type {Weight | null} */ weight) => {
    const all = new Map([...weights.value].filter(([one]) => one !== place).slice(-KEPT));
    weights.value = weight ? all.set(place, weight) : all;
  };
  let [bytes, files] = [0, 0];
  tell({ bytes, files, busy: true });
  try {
    for await (const page of everything(bucket, key, ended)) {
      for (const one of page) {
        bytes += one.size;
        files += one.key.endsWith("/") ? 0 : 1;
      }
      tell({ bytes, files, busy: true });
    }
    tell({ bytes, files, busy: false });
  } catch (error) {
    tell(null);
    if (!ended.aborted) throw error;
  }
}
