/** Finds the older versions of a file, also those that stayed under names that it had before. */

/** A name of the file. Its versions there are those that are older than `version`.
 * @typedef {{bucket: string, key: string, version: string, has_older?: boolean}} Name */
/** @typedef {Name & {size: number, modified: string}} Older */
/** Lists versions from a name on, the newest first. @typedef {(name: Name, limit: number) => Promise<any[]>} List */

const LISTS_MOST = 20;
const PAGE = 1_000;
const NEWEST = 20;

/** Whether a listing from this name on has left the file's versions. @param {Name} name @param {any} one */
const ends = (name, one) => one.key !== name.key || (one.moved && !one.passed);
/** @param {{bucket: string, key: string}} name @param {string} version */
const idOf = ({ bucket, key }, version) => JSON.stringify([bucket, key, version]);

/** The versions before the current one, the newest first, and whether there are more than `most`. At each name they end
 * at the marker of an earlier move, as those behind it belong to the file that left then, unless it only passed through.
 * @param {string} bucket @param {string} key @param {List} list @param {number} most */
export async function olderVersions(bucket, key, list, most) {
  /** @type {Older[]} */
  const found = [];
  /** @type {Name[]} */
  const names = [{ bucket, key, version: "" }];
  const seen = new Set();
  for (let lists = 0, name; lists < LISTS_MOST && found.length <= most && (name = names.shift()); lists += 1) {
    const before = [];
    for (const one of await list(name, most + 2)) {
      const id = idOf(name, one.version);
      if (ends(name, one) || seen.has(id)) break;
      seen.add(id);
      if (one.marker) continue;
      if (name.version || !one.latest) {
        found.push({ ...name, version: one.version, size: one.size, modified: one.modified });
      }
      before.push(...(one.moved_from ?? []));
    }
    names.unshift(...before.filter((one) => one.has_older !== false));
  }
  found.sort((a, b) => Date.parse(b.modified) - Date.parse(a.modified));
  return { versions: found.slice(0, most), more: found.length > most || names.length > 0 };
}

/** All that a file has left under its former names: those names, also the earlier ones, each with the file's versions and
 * plain delete markers there. @param {Name[]} former @param {List} list */
export async function leftBehind(former, list) {
  /** @type {Map<string, Name & {entries: any[]}>} */
  const found = new Map();
  for (let names = [...former], name; (name = names.pop());) {
    if (found.has(idOf(name, name.version))) continue;
    const entries = name.has_older === false ? [] : await entriesAt(name, list);
    found.set(idOf(name, name.version), { ...name, entries });
    // As in Deleted, the names of a version that a rewind has deleted are not followed.
    const rewound = entries.findIndex((one) => one.batch?.startsWith("rewind-"));
    names.push(...entries.slice(0, rewound < 0 ? Infinity : rewound).flatMap((one) => one.moved_from ?? []));
  }
  return [...found.values()];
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
