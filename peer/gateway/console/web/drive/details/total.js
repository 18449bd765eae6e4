/** The size of a folder with its subfolders. Counting lists all its objects, so a large folder is counted only on
 * request. A total always says when it was counted, and whether it is partial. */

import { poll } from "../../core/attention.js";
import { h } from "../../core/dom.js";
import { counted, size, when } from "../../core/format.js";
import { ended, signal, untracked } from "../../core/signal.js";
import { user } from "../../link/api.js";
import { stored } from "../../upload/queue.js";
import { within } from "../drives/drives.js";
import { learnUsage } from "../drives/usage.js";
import { follow } from "../listing/changes.js";
import { objectPage } from "../listing/listing.js";
import { onResize, PAUSE_MS } from "../listing/live.js";

/** @typedef {{bytes: number, files: number, pages: number, partial: boolean, at: number}} Total */

const MAX_PAGES = 5;
const FRESH_MS = 30_000;
const KEPT = 200;
/** By "bucket/prefix". @type {Map<string, Total>} */
const known = new Map();

const isLarge = (/** @type {Total | undefined} */ total) => total && (total.partial || total.pages > MAX_PAGES);

/** @param {string} bucket @param {string} prefix @param {number} max_pages @param {AbortSignal} stop
 * @param {(files: number) => void} progress @returns {Promise<Total>} */
async function sum(bucket, prefix, max_pages, stop, progress) {
  const total = { bytes: 0, files: 0, pages: 0, at: Date.now() };
  let from = "";
  do {
    const { objects, next } = await objectPage(bucket, prefix, from, stop);
    for (const one of objects) {
      total.bytes += one.size;
      total.files += one.key.endsWith("/") ? 0 : 1;
    }
    total.pages += 1;
    progress(total.files);
    from = next;
  } while (from && total.pages < max_pages);
  return { ...total, partial: Boolean(from) };
}

/** Keeps the total up to date until the scope ends. @param {string} bucket @param {string} prefix */
function counter(bucket, prefix) {
  const place = `${bucket}/${prefix}`;
  const [total, progress, wrong] = [signal(known.get(place)), signal(""), signal("")];
  const stop = new AbortController();
  ended(() => stop.abort());
  let tried_at = 0;
  const count = async (/** @type {number} */ max_pages) => {
    if (progress.value) return;
    [progress.value, tried_at] = ["Counting…", Date.now()];
    try {
      const tell = (/** @type {number} */ files) => (progress.value = `Counting… ${counted(files, "file")} so far`);
      const now = await sum(bucket, prefix, max_pages, stop.signal, tell);
      if (total.value && total.value.bytes !== now.bytes) learnUsage();
      [total.value, wrong.value] = [now, ""];
      known.set(place, now);
      for (const old of [...known.keys()].slice(0, -KEPT)) known.delete(old);
    } catch (error) {
      wrong.value = `Could not be counted. ${/** @type {Error} */ (error).message}`;
    }
    progress.value = "";
  };
  const isDue = () => user.value && !isLarge(total.value) && Math.abs(Date.now() - tried_at) > FRESH_MS;
  const update = () => isDue() && count(MAX_PAGES);
  untracked(update);
  poll(update, PAUSE_MS);
  return { total, progress, wrong, count, outdate: () => void (tried_at = 0) };
}

/** @param {string} bucket @param {string} prefix @param {import("../listing/reading.js").Reading} [reading] Its list, if it is open. */
export function folderTotal(bucket, prefix, reading) {
  const { total, progress, wrong, count, outdate } = counter(bucket, prefix);
  if (reading) onResize(reading, outdate);
  follow((_bucket, _change, work) => work.then(outdate, outdate));
  stored.add(outdate);
  ended(() => stored.delete(outdate));
  const amount = () => {
    if (wrong.value || !total.value) return wrong.value;
    const { partial, bytes, files } = total.value;
    const limited = within(bucket, prefix).includes(prefix) ? "" : " that you may list";
    return `${partial ? "At least " : ""}${size(bytes)} in ${counted(files, "file")}${limited}`;
  };
  const note = () => {
    if (!total.value || wrong.value) return progress.value;
    return (isLarge(total.value) && progress.value) || `With subfolders, as of ${when(total.value.at)}`;
  };
  const hidden = () => !isLarge(total.value) || Boolean(progress.value);
  return h(
    "div",
    {},
    h("p", { "aria-live": "polite" }, amount),
    h("p", { class: "soft" }, note),
    h("button", { type: "button", class: "bare link", hidden, onclick: () => count(Infinity) }, "Calculate size"),
  );
}
