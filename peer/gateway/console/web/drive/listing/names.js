/** The names of a folder, sorted while they arrive. Each page is merged into the list, because sorting 100,000 names by
 * the rules of a language takes seconds. Folders come first. */

import { kindOf } from "./kinds.js";

/** `modified`: the file's own time, shown as "Changed". `stored`: when it came into the drive; a rename keeps both.
 * `by`: who added it, if somebody else did.
 * @typedef {{name: string, key: string, folder: boolean, kind: import("../../core/icons.js").IconName, shown: string, size: number, modified: number, stored?: number, by?: string, public?: boolean, needs_key?: boolean, version?: string, type: string, etag: string}} Entry */
/** @typedef {{by: "name" | "size" | "modified", down: boolean}} Order */

const language = new Intl.Collator(undefined, { numeric: true, sensitivity: "base" });

/** Sorts `a9` before `a10`, and capitals beside small letters. */
export const naturally = language.compare;

/** @param {Entry} a @param {Entry} b */
export function byName(a, b) {
  return naturally(a.name, b.name) || (a.name < b.name ? -1 : a.name > b.name ? 1 : 0);
}

/** The index at which `one` belongs in a sorted list, not below `from`.
 * @template T @param {T[]} list @param {T} one @param {(a: T, b: T) => number} compare @param {number} from */
function placeOf(list, one, compare, from) {
  const last = list.at(-1);
  if (last === undefined || compare(last, one) <= 0) return list.length; // names mostly arrive in order
  let [low, high] = [from, list.length - 1];
  while (low < high) {
    const middle = (low + high) >> 1;
    if (compare(/** @type {T} */ (list[middle]), one) <= 0) low = middle + 1;
    else high = middle;
  }
  return low;
}

/** Merges two sorted lists.
 * @template T @param {T[]} list @param {T[]} added @param {(a: T, b: T) => number} compare @returns {T[]} */
function merged(list, added, compare) {
  if (!added.length) return list;
  const all = [];
  let from = 0;
  for (const one of added) {
    const at = placeOf(list, one, compare, from);
    for (; from < at; from += 1) all.push(/** @type {T} */ (list[from]));
    all.push(one);
  }
  for (; from < list.length; from += 1) all.push(/** @type {T} */ (list[from]));
  return all;
}

export class Names {
  /** `#folders` and `#files` are sorted by name. @type {Entry[]} */
  #folders = [];
  /** @type {Entry[]} */
  #files = [];
  /** The files by size or time; empty if the order is by name. @type {Entry[]} */
  #ordered = [];
  /** @type {Order} */
  #order = { by: "name", down: false };

  /** @param {Order} order */
  constructor(order) {
    this.sort(order);
  }

  get size() {
    return this.#folders.length + this.#files.length;
  }

  /** All entries, in order. */
  get all() {
    const { by, down } = this.#order;
    if (by !== "name") return this.#folders.concat(this.#ordered);
    return down ? this.#folders.toReversed().concat(this.#files.toReversed()) : this.#folders.concat(this.#files);
  }

  /** @param {Entry[]} entries None may be in the list already. */
  add(entries) {
    const files = entries.filter((one) => !one.folder).sort(byName);
    this.#folders = merged(this.#folders, entries.filter((one) => one.folder).sort(byName), byName);
    this.#files = merged(this.#files, files, byName);
    const first = this.#byValue();
    if (first) {
      const compare = (/** @type {Entry} */ a, /** @type {Entry} */ b) => first(a, b) || byName(a, b);
      this.#ordered = merged(this.#ordered, files.sort(compare), compare);
    }
  }

  /** @param {Set<string>} keys */
  drop(keys) {
    const stays = (/** @type {Entry} */ one) => !keys.has(one.key);
    this.#folders = this.#folders.filter(stays);
    this.#files = this.#files.filter(stays);
    this.#ordered = this.#ordered.filter(stays);
  }

  /** @param {Order} order */
  sort(order) {
    this.#order = order;
    const first = this.#byValue();
    this.#ordered = first ? this.#files.toSorted(first) : []; // files with equal values stay in the order of their names
  }

  #byValue() {
    const { by, down } = this.#order;
    if (by === "name") return null;
    const sign = down ? -1 : 1;
    return (/** @type {Entry} */ a, /** @type {Entry} */ b) => sign * (a[by] - b[by]);
  }
}

/** The entry for an object from the API. @param {any} object @param {string} prefix @returns {Entry} */
export function entryOf(object, prefix) {
  const name = object.key.slice(prefix.length);
  const stored = Date.parse(object.stored ?? object.modified);
  return {
    name,
    key: object.key,
    folder: false,
    ...kindOf(name, object.content_type),
    size: object.size,
    modified: object.changed ? Date.parse(object.changed) : stored,
    stored,
    by: object.added_by === null ? "a guest" : object.added_by,
    type: object.content_type,
    etag: object.etag,
    public: object.public,
    ...(object.needs_key ? { needs_key: true, shown: "" } : {}),
  };
}

/** The entry for a folder. @param {string} key Ends with a slash. @param {string} prefix @returns {Entry} */
export const folderOf = (key, prefix) => ({
  name: key.slice(prefix.length, -1),
  key,
  folder: true,
  kind: "folder",
  shown: "",
  size: 0,
  modified: 0,
  type: "",
  etag: "",
});

/** The folder that contains a key: "", or a path with a slash at its end. @param {string} key */
export const folderAround = (key) => key.slice(0, key.slice(0, -1).lastIndexOf("/") + 1);

/** Checks the name that a user typed for a file or a folder, and returns it without spaces around it. Throws for "." and
 * "..", too: many programs take them for steps in a path, and could not open such a file.
 * @param {string} typed */
export function checked(typed) {
  const name = typed.trim();
  if (!name || name.includes("/")) throw new Error("A name has at least one character, and no slash.");
  if (name === "." || name === "..") throw new Error(`“${name}” cannot be a name. Choose another one.`);
  return name;
}
