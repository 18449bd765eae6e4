/** Groups deleted files as they were deleted: a folder is one entry. Pure.
 *
 * The page labels the markers of a folder that it deletes (`batch`: the folder's depth, a dot, and a random id). Other
 * deletions below one top folder belong together if they follow each other closely. */

/** @typedef {import("../versions/pasts.js").Past} Past */
/**
 * @typedef {object} Deletion
 * @property {string} key Of the only file, or of the folder that holds them all.
 * @property {boolean} single Whether it stands for one key.
 * @property {Past["last"]} [last] The last version of its first key.
 * @property {string} batch
 * @property {number} from When the first one was deleted.
 * @property {number} to
 * @property {number} files Not counting the objects that stand for folders.
 * @property {number} bytes With their old versions.
 * @property {Deletion[]} some The first SOME_MOST files.
 * @property {{length: number}} near How much of its first key is also the beginning of a key that exists.
 */

const OF_FOLDER = /^\d+\./;
const GAP_MS = 3_000;
const SOME_MOST = 100;
const KEPT_MOST = 1_000;

/** The length of the beginning that two texts share. @param {string} a @param {string} b */
function shared(a, b) {
  let length = 0;
  while (length < a.length && a[length] === b[length]) length += 1;
  return length;
}

/** The folder of this depth around a key. @param {string} key @param {number} depth */
const above = (key, depth) => key.split("/").slice(0, -1).slice(0, depth).map((name) => `${name}/`).join("");

/** Whether it is shown as a folder, and not as some files of one. @param {Deletion} one */
export const isFolder = (one) =>
  one.single ? one.key.endsWith("/") : OF_FOLDER.test(one.batch) || one.near.length < one.key.length;

/** Whether a key is still deleted by this deletion. @param {Deletion} one @param {Past} past */
export const holds = (one, past) =>
  past.deleted.count > 0 && (one.single ? past.key === one.key : past.key.startsWith(one.key)) &&
  past.batch === one.batch && past.at >= one.from && past.at <= one.to;

/** One deleted key. @param {Past} past @returns {Deletion} */
function single({ key, last, batch, at, deleted: { bytes } }) {
  const files = key.endsWith("/") && !bytes ? 0 : 1;
  return { key, last, single: true, batch, from: at, to: at, files, bytes, some: [], near: { length: 0 } };
}

/** @param {Deletion} a @param {Deletion} b @returns {Deletion} */
function joined(a, b) {
  const files = (/** @type {Deletion} */ one) => (one.single && one.files ? [one] : one.some);
  return {
    ...a,
    key: a.key.slice(0, shared(a.key, b.key)).replace(/[^/]*$/, ""),
    single: false,
    from: Math.min(a.from, b.from),
    to: Math.max(a.to, b.to),
    files: a.files + b.files,
    bytes: a.bytes + b.bytes,
    some: a.some.length >= SOME_MOST ? a.some : [...files(a), ...files(b)].slice(0, SOME_MOST),
  };
}

export class Deletions {
  /** Of all deleted keys, also those for which `list` has no room. */
  sum = { files: 0, bytes: 0 };
  /** @type {Deletion[]} */
  #closed = [];
  /** Those of the present top folder. @type {Deletion[]} */
  #open = [];
  #top = "";
  /** What was deleted until then is not listed. */
  #floor = -Infinity;
  /** The last key that exists, and the deletions that began behind it. */
  #alive = "";
  /** @type {Deletion[]} */
  #behind = [];
  #wanted;

  /** @param {(key: string) => boolean} [wanted] Lists only these keys, each by itself. */
  constructor(wanted) {
    this.#wanted = wanted;
  }

  /** The last KEPT_MOST deletions or more, in no order. */
  get list() {
    return [...this.#closed, ...this.#open];
  }

  /** Keys must come in order. @param {Past} past */
  take(past) {
    if (past.current) {
      for (const { near, key } of this.#behind.splice(0)) near.length = Math.max(near.length, shared(key, past.key));
      this.#alive = past.key;
    }
    if (!past.deleted.count || this.#wanted?.(past.key) === false) return;
    const one = single(past);
    this.sum = { files: this.sum.files + one.files, bytes: this.sum.bytes + one.bytes };
    const top = this.#wanted ? "" : above(one.key, 1);
    if (!top || top !== this.#top) this.#closed.push(...this.#open.splice(0));
    this.#top = top;
    const fits = (/** @type {Deletion} */ other) =>
      other.batch === one.batch && (one.batch || (one.to >= other.from - GAP_MS && one.to <= other.to + GAP_MS));
    const others = this.#open.filter(fits);
    if (others.length) this.#open = [...this.#open.filter((other) => !fits(other)), [...others, one].reduce(joined)];
    else if (one.to > this.#floor) this.#begin(one);
  }

  /** @param {Deletion} one */
  #begin(one) {
    one.near.length = shared(one.key, this.#alive);
    const folder = this.#top && OF_FOLDER.test(one.batch) ? above(one.key, parseInt(one.batch)) : "";
    this.#behind.push(one);
    this.#open.push(folder ? { ...one, key: folder, single: false, some: one.files ? [one] : [] } : one);
    if (this.#closed.length + this.#open.length <= 2 * KEPT_MOST) return;
    const kept = new Set(this.list.sort((a, b) => b.to - a.to).slice(0, KEPT_MOST));
    this.#floor = [...kept].at(-1)?.to ?? 0;
    this.#closed = this.#closed.filter((other) => kept.has(other));
    this.#open = this.#open.filter((other) => kept.has(other));
    const nears = new Set([...kept].map((other) => other.near));
    this.#behind = this.#behind.filter((other) => nears.has(other.near));
  }
}
