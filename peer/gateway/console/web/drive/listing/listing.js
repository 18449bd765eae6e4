/** Reads names from the cluster: those of a folder, which are kept for a while, and all below a prefix. */

import { pause } from "../../core/attention.js";
import { effect } from "../../core/signal.js";
import { ask, at, query, user } from "../../link/api.js";
import { within } from "../drives/drives.js";
import { entryOf, folderOf } from "./names.js";
import { Reading } from "./reading.js";

export { entryOf } from "./names.js";

/** @typedef {import("./names.js").Entry} Entry */

const PAGE = 1_000;
const KEPT = 12;
/** The folders that were opened last. They are shown at once, even while no peer answers.
 * @type {Map<string, {names: import("./names.js").Names, as_of: number, looked: number}>} */
const known = new Map();
effect(() => {
  if (!user.value) known.clear();
});

/** The shared folders of a drive, which are listed also while nothing is in them. `sharing/shared.js` tells them once it is loaded.
 * @type {{of: (bucket: string) => string[]}} */
export const sharedFolders = { of: () => [] };

/** All objects below a prefix, in pages. @param {string} bucket @param {string} prefix @param {AbortSignal} [ended] */
export async function* everything(bucket, prefix, ended) {
  let from = "";
  do {
    const page = await objectPage(bucket, prefix, from, ended);
    yield page.objects;
    from = page.next;
  } while (from);
}

/** A page of the objects that the user may list below a prefix. `from`: "" or the `next` of the page before.
 * @param {string} bucket @param {string} below @param {string} from @param {AbortSignal} [ended] @returns {Promise<{objects: any[], next: string}>} */
export async function objectPage(bucket, below, from, ended) {
  const [[prefix, ...others], after] = from ? JSON.parse(from) : [within(bucket, below), ""];
  const { objects, next } = await ask(at(bucket, "objects") + query({ prefix, after, limit: PAGE }), { signal: ended });
  const rest = next ? [prefix, ...others] : others;
  return { objects, next: rest.length ? JSON.stringify([rest, next ?? ""]) : "" };
}

/** Returns a function that reads one page of a folder's names.
 * @param {string} bucket @param {string} prefix @param {Set<string>} [seen] The folders of earlier pages. @returns {import("./reading.js").Read} */
export const folderPages = (bucket, prefix, seen = new Set()) => async (after, ended) => {
  const inner = within(bucket, prefix).filter((one) => one !== prefix);
  if (inner.length) { // a policy refuses this folder, and allows some below it
    const keys = new Set(inner.map((one) => one.slice(0, one.indexOf("/", prefix.length) + 1)));
    return { entries: [...keys].map((key) => folderOf(key, prefix)), next: "", looked: keys.size };
  }
  const path = at(bucket, "objects") + query({ prefix, delimiter: "/", after, limit: PAGE });
  const { prefixes, objects, next } = await ask(path, { signal: ended });
  const shared = next ? [] : sharedFolders.of(bucket).filter((key) => key.startsWith(prefix));
  if (!after) seen.clear();
  for (const key of prefixes) seen.add(key);
  for (const key of new Set(shared.map((one) => one.slice(0, one.indexOf("/", prefix.length) + 1)))) {
    if (key && !seen.has(key)) prefixes.push(key);
  }
  const folders = prefixes.map((/** @type {string} */ key) => folderOf(key, prefix));
  const files = objects
    .filter((/** @type {any} */ one) => one.key !== prefix || one.size) // some clients store bytes under the name of a folder
    .map((/** @type {any} */ one) => entryOf(one, prefix));
  return {
    entries: [...folders, ...files],
    next: next ?? "",
    looked: prefixes.length + objects.length || shared.length,
  };
};

/** Opens a folder. Call `close` when its page closes.
 * @param {string} bucket @param {string} prefix @param {import("./names.js").Order} order */
export function openFolder(bucket, prefix, order) {
  const place = `${bucket}/${prefix}`;
  const reading = new Reading(folderPages(bucket, prefix), order, { known: known.get(place), pause });
  const close = () => {
    reading.end();
    const { as_of, looked } = reading.state.value;
    known.delete(place);
    if (as_of && user.value) known.set(place, { names: reading.names, as_of, looked });
    for (const old of [...known.keys()].slice(0, -KEPT)) known.delete(old);
  };
  return { reading, close };
}
