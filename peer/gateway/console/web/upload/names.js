/** Finds out which names exist already, with as few pages of the listing as possible. */

import { folderAround } from "../drive/listing/names.js";

/** @typedef {{key: string, size: number, etag?: string, modified: string, changed?: string, stored?: string}} Found */
/** `next`: the key behind which the next page begins; null on the last page.
 * @typedef {{objects: Found[], next: string | null}} Page */

const FEWEST = 20;
const MOST = 1_000;

/** Compares names by their UTF-8 bytes, as listings are sorted. JavaScript compares UTF-16, which puts characters above
 * U+FFFF too early.
 * @param {string} a @param {string} b */
export function inOrder(a, b) {
  const end = Math.min(a.length, b.length);
  for (let at = 0; at < end; at += 1) {
    const [one, other] = [a.charCodeAt(at), b.charCodeAt(at)];
    if (one !== other) return place(one) - place(other);
  }
  return a.length - b.length;
}

/** @param {number} unit */
const place = (unit) => (unit >= 0xe000 ? unit - 0x800 : unit >= 0xd800 ? unit + 0x2000 : unit);

/** A name just before `key`, so that a listing behind it begins with `key`. @param {string} key */
export function justBefore(key) {
  const last = [...key].at(-1) ?? "";
  const shorter = key.slice(0, key.length - last.length);
  const code = (last.codePointAt(0) ?? 0) - 1;
  if (code < 0) return shorter;
  return shorter + String.fromCodePoint(code === 0xdfff ? 0xd7ff : code) + "\u{10ffff}";
}

/** The objects that have one of these names. Names are looked up in their order; pages of the listing between them are
 * skipped.
 * @param {Iterable<string>} wanted @param {(after: string, limit: number) => Promise<Page>} page @returns {Promise<Map<string, Found>>} */
export async function existing(wanted, page) {
  const names = [...new Set(wanted)].sort(inOrder);
  const found = new Map();
  let at = 0;
  while (at < names.length) {
    const first = /** @type {string} */ (names[at]);
    const { objects, next } = await page(justBefore(first), Math.max(FEWEST, Math.min(MOST, 2 * (names.length - at))));
    const listed = new Map(objects.map((one) => [one.key, one]));
    const behind = next;
    while (at < names.length && (behind === null || inOrder(/** @type {string} */ (names[at]), behind) <= 0)) {
      const name = /** @type {string} */ (names[at]);
      const one = listed.get(name);
      if (one) found.set(name, one);
      at += 1;
    }
  }
  return found;
}

/** The ways to write a name that look the same: as given, with composed accents, and with separate ones, as macOS has them.
 * @param {string} name */
export const spellings = (name) =>
  /^[ -~]*$/.test(name) ? [name] : [...new Set([name, name.normalize("NFC"), name.normalize("NFD")])];

/** The folders around a path, from the outermost, which is "". @param {string} path */
export function foldersOf(path) {
  const folders = [];
  for (let folder = path; folder;) folders.unshift(folder = folderAround(folder));
  return folders;
}

/** Adds the folders around a path to a set that has those around its other members. Stops before "".
 * @param {Set<string>} paths @param {string} path */
function addFolders(paths, path) {
  for (let at = folderAround(path); at && !paths.has(at); at = folderAround(at)) paths.add(at);
}

/** The paths of a folder that would look like this file, or of a file that would look like this folder.
 * @param {string} path */
function asOtherKind(path) {
  const around = folderAround(path);
  const name = path.slice(around.length);
  return spellings(name.endsWith("/") ? name.slice(0, -1) : `${name}/`).map((one) => around + one);
}

/** Looks up paths below a prefix. `there`: the objects that have them. `blocked`: those among the paths and their folders
 * that do not exist, while a folder has the file's name, or a file the folder's. Both names mostly lie on one page.
 * @param {string} prefix @param {string[]} paths @param {(after: string, limit: number) => Promise<Page>} page Of all keys below the prefix. */
export async function lookUp(prefix, paths, page) {
  /** @type {Map<string, Found>} */
  const there = new Map();
  /** @type {Set<string>} */
  const folders = new Set();
  /** The folders in which a page has ended. It may have had only deleted files of theirs. @type {Set<string>} */
  const entered = new Set();
  const exists = (/** @type {string} */ path) => there.has(path) || folders.has(prefix + path);
  const look = async (/** @type {string[]} */ some) => {
    const keys = [...some, ...some.flatMap(asOtherKind)].map((path) => prefix + path);
    const found = await existing(keys, async (after, limit) => {
      const listed = await page(after, limit);
      for (const { key } of listed.objects) addFolders(folders, key);
      if (listed.next) addFolders(entered, `${listed.next}/`);
      return listed;
    });
    for (const [key, one] of found) there.set(key.slice(prefix.length), one);
  };
  // The outermost names come first: most uploads bring a new folder, whose files then need no lookup.
  const byTop = Map.groupBy(paths, (path) => path.slice(0, path.indexOf("/") + 1) || path);
  await look([...byTop.keys()]);
  const own = new Set(byTop.keys());
  for (const [top, below] of byTop) {
    if (exists(top) || entered.has(prefix + top)) { for (const path of below) addFolders(own.add(path), path); }
  }
  await look([...own].filter((path) => !byTop.has(path)));
  return { there, blocked: new Set([...own].filter((path) => !exists(path) && asOtherKind(path).some(exists))) };
}

/** Finds these paths as a person would: each name in a path may be stored in another of its `spellings`.
 * @param {string[]} paths
 * @param {(folder: string, names: string[]) => Promise<Set<string>>} among Which of these names a folder has. Those of folders end with a slash.
 * @returns {Promise<Map<string, string>>} The paths that have to be written otherwise to meet what is stored, and how. */
export async function respelled(paths, among) {
  /** @type {Map<string, string>} */
  const changed = new Map();
  /** @param {string[]} some The paths in one folder. @param {number} from The length of its path in them. @param {string} folder Its path as it is stored. */
  const look = async (some, from, folder) => {
    /** @type {Map<string, string[]>} */
    const byName = new Map();
    for (const path of some) {
      if (path.slice(0, from) !== folder) changed.set(path, folder + path.slice(from));
      const name = path.slice(from, path.indexOf("/", from) + 1 || undefined);
      if (!byName.get(name)?.push(path)) byName.set(name, [path]);
    }
    const unsure = (/** @type {string} */ path) => spellings(path.slice(from)).length > 1;
    const asked = [...byName].filter(([, below]) => below.some(unsure));
    if (!asked.length) return;
    const there = await among(folder, asked.flatMap(([name]) => spellings(name)));
    for (const [name, below] of asked) {
      // Two chosen files that look alike stay two.
      const stored = spellings(name).find((one) => there.has(one) && (one === name || !byName.has(one)));
      if (!stored) continue;
      there.delete(stored);
      if (name.endsWith("/")) await look(below, from + name.length, folder + stored);
      else if (stored !== name) changed.set(/** @type {string} */ (below[0]), folder + stored);
    }
  };
  await look(paths, 0, "");
  return changed;
}

/** Whether a stored object is this file, by its size and the time that it was stored with. Some programs and disks keep
 * only seconds, or every second one.
 * @param {{size: number, lastModified: number}} file @param {Found} there */
export function isUnchanged(file, there) {
  const times = [file.lastModified, Date.parse(there.changed ?? "")];
  const unit = Math.max(...times.map((ms) => (ms % 2000 ? (ms % 1000 ? 1 : 1000) : 2000)));
  const [one, other] = times.map((ms) => Math.floor(ms / unit));
  return file.size === there.size && one === other;
}
