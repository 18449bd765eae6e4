/** Finds all that a deleted file has left under its former names. */

import { ends, idOf } from "./earlier.js";

/** @typedef {import("./earlier.js").Name} Name */
/** @typedef {import("./earlier.js").List} List */
/** A former name, and the ETag of the version that left it, unless that is empty. @typedef {Name & {etag?: string}} Former */

const PAGE = 1_000;
const NEWEST = 20;

/** @param {{moved_from?: Name[], etag?: string, size: number}} one @returns {Former[]} */
export const formerNames = ({ moved_from = [], etag, size }) =>
  moved_from.map((name) => ({ ...name, etag: size ? etag : undefined }));

/** Whether a rewind has made this delete marker. Its file may live on under a former name. @param {{batch?: string}} one */
export const isRewound = (one) => Boolean(one.batch?.startsWith("rewind-"));

/** All that a file has left under its former names: those names, also the earlier ones, each with the file's versions and
 * plain delete markers there. @param {Former[]} former @param {List} list */
export async function leftBehind(former, list) {
  /** @type {Map<string, Name & {entries: any[]}>} */
  const found = new Map();
  for (let names = [...former], name; (name = names.pop());) {
    if (found.has(idOf(name, name.version))) continue;
    const entries = name.has_older === false ? [] : await entriesAt(name, list);
    if (entries.length && await livesOn(name, entries, list)) continue;
    found.set(idOf(name, name.version), { ...name, entries });
    const rewound = entries.findIndex((one) => isRewound(one) && !one.passed);
    const own = entries.slice(0, rewound < 0 ? Infinity : rewound).filter((_, at) => !entries[at - 1]?.passed);
    names.push(...own.flatMap(formerNames));
  }
  return [...found.values()];
}

/** Whether a rewind or a restore has brought the file back to this name, where it still is.
 * @param {Former} name @param {any[]} entries @param {List} list */
async function livesOn(name, entries, list) {
  const contents = new Set([name.etag, ...entries.filter((one) => one.size).map((one) => one.etag)]);
  for (let version = "";;) {
    const page = await list({ ...name, version }, version ? PAGE : NEWEST);
    for (const one of page) {
      if (one.key !== name.key || one.version === entries[0].version || (one.latest && one.marker)) return false;
      if (one.size && contents.has(one.etag)) return true;
    }
    if (!page.length) return false;
    version = page.at(-1).version;
  }
}

/** None if the name's newest version is among them: the file is there again. @param {Name} name @param {List} list */
async function entriesAt(name, list) {
  const entries = [];
  for (let from = name;;) {
    const page = await list(from, PAGE);
    const end = page.findIndex((one) => ends(name, one));
    entries.push(...page.slice(0, end < 0 ? Infinity : end).filter((one) => !one.moved));
    if (end >= 0 || !page.length) return entries[0]?.latest ? [] : entries;
    from = { ...name, version: page.at(-1).version };
  }
}

/** The id of the marker that the file's move left at a former name, if no file depends on it any more.
 * @param {Name} name @param {List} list @returns {Promise<string | undefined>} */
export async function needlessMarker(name, list) {
  const page = await list({ ...name, version: "" }, NEWEST);
  const entries = page.filter((one) => one.key === name.key);
  // Ids sort by age, so it is the oldest marker of a move that is newer than the version that left.
  const at = entries.findLastIndex((one) => one.moved && one.version !== "null" && one.version > name.version);
  const [marker, next] = [entries[at], entries[at + 1]];
  if (!marker?.moved_to || (!next && entries.length === NEWEST)) return;
  const is_last = !next || (next.marker && next.version < name.version && (next.moved || marker.passed));
  return is_last ? marker.version : undefined;
}
