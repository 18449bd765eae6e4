/** Adds up what takes the space below a folder, as a quota counts it. Pure. */

/** @typedef {import("../drives/drives.js").Drive} Drive */
/** @typedef {import("../versions/pasts.js").Sum} Sum */
/** @typedef {"files" | "old" | "deleted" | "uploads"} Kind */
/** Bytes of each kind, and of all. @typedef {{drive: Drive, key: string, bytes: number} & Record<Kind, number>} Folder */
/** A file, or `count` old versions of it. @typedef {{drive: Drive, key: string, gone: boolean} & Sum} Large */
/** `active`: when its last part arrived. @typedef {{drive: Drive, key: string, upload: string, bytes: number, active: number}} Upload */

const KEPT_MOST = 1_000;

/** @template {{bytes: number}} T @param {T[]} all @param {number} most */
export const largest = (all, most) => [...all].sort((a, b) => b.bytes - a.bytes).slice(0, most);

/** Adds to a list that keeps the KEPT_MOST largest at least. @template {{bytes: number}} T @param {T[]} list @param {T} one */
function keep(list, one) {
  if (list.length >= 2 * KEPT_MOST) list.splice(0, list.length, ...largest(list, KEPT_MOST));
  list.push(one);
}

export class Tally {
  /** The objects that stand for folders are not counted as files. @type {Record<Kind, Sum>} */
  sums = {
    files: { count: 0, bytes: 0 },
    old: { count: 0, bytes: 0 },
    deleted: { count: 0, bytes: 0 },
    uploads: { count: 0, bytes: 0 },
  };
  /** @type {Folder[]} */
  folders = [];
  /** @type {Large[]} */
  files = [];
  /** @type {Large[]} */
  old = [];
  /** @type {Upload[]} */
  uploads = [];
  /** For each drive, the time of the newest version that was counted. @type {Map<Drive, number>} */
  until = new Map();
  #prefix;

  /** @param {string | null} prefix With null, whole drives take the place of folders. */
  constructor(prefix) {
    this.#prefix = prefix;
  }

  get bytes() {
    return Object.values(this.sums).reduce((all, one) => all + one.bytes, 0);
  }

  /** Keys must come in order. @param {Drive} drive @param {import("../versions/pasts.js").Past} past */
  take(drive, { key, current, old, deleted }) {
    const files = (/** @type {number} */ bytes) => (key.endsWith("/") && !bytes ? 0 : 1);
    if (current) this.#add(drive, key, "files", files(current.size), current.size);
    if (current?.size) keep(this.files, { drive, key, gone: false, count: 1, bytes: current.size });
    if (deleted.count) this.#add(drive, key, "deleted", files(deleted.bytes), deleted.bytes);
    if (!old.count) return;
    this.#add(drive, key, "old", old.count, old.bytes);
    keep(this.old, { drive, key, gone: !current, count: old.count, bytes: old.bytes });
  }

  /** @param {Upload} one */
  takeUpload(one) {
    this.#add(one.drive, one.key, "uploads", 1, one.bytes);
    keep(this.uploads, one);
  }

  /** @param {Drive} drive @param {string} of @param {Kind} kind @param {number} count @param {number} bytes */
  #add(drive, of, kind, count, bytes) {
    this.sums[kind].count += count;
    this.sums[kind].bytes += bytes;
    const end = this.#prefix === null ? 0 : of.indexOf("/", this.#prefix.length) + 1;
    if (this.#prefix !== null && !end) return;
    const key = of.slice(0, end);
    const is = (/** @type {Folder} */ one) => one.drive === drive && one.key === key;
    let folder = this.folders.slice(kind === "uploads" ? 0 : -1).find(is);
    if (!folder) keep(this.folders, folder = { drive, key, bytes: 0, files: 0, old: 0, deleted: 0, uploads: 0 });
    folder[kind] += bytes;
    folder.bytes += bytes;
  }
}
