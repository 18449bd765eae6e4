/** Finds the older versions of a file, also those that stayed under names that it had before. */

/** A name of the file. Its versions there are those that are older than `version`.
 * @typedef {{bucket: string, key: string, version: string, has_older?: boolean}} Name */
/** @typedef {Name & {size: number, modified: string}} Older */
/** Lists versions from a name on, the newest first. @typedef {(name: Name, limit: number) => Promise<any[]>} List */

const LISTS_MOST = 20;

/** Whether a listing from this name on has left the file's versions. @param {Name} name @param {any} one */
export const ends = (name, one) => one.key !== name.key || (one.moved && !one.passed);
/** @param {{bucket: string, key: string}} name @param {string} version */
export const idOf = ({ bucket, key }, version) => JSON.stringify([bucket, key, version]);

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
