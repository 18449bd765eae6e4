/** What a rewind would do or has done, summed up from the peer's pages, in bounded memory. Pure. */

import { counted, listed, size } from "../core/format.js";

/** @typedef {{bucket: string, key: string}} Name */
/** @typedef {"returns" | "changes" | "goes"} Kind */
/** @typedef {Name & {change: Kind, size: number, renamed?: Name | null, error?: {code: string, message: string, retry: boolean} | null}} Change */
/** @typedef {{as_of: string, changes: Change[], looked: number, warnings: string[], next: string | null}} Page */
/** A folder, or with the prefix "" a drive. @typedef {{bucket: string, prefix: string}} Range */

export const NAMED_MOST = 50;
/** For one, and for several. @type {Record<Kind, [string, string]>} */
const VERBS = {
  returns: ["comes back", "come back"],
  changes: ["is set back", "are set back"],
  goes: ["goes", "go"],
};
const KINDS = /** @type {Kind[]} */ (Object.keys(VERBS));
const none = () => ({ files: 0, folders: 0, bytes: 0, named: /** @type {Change[]} */ ([]) });

export class Sum {
  /** The peer's time at the first page. */
  as_of = "";
  looked = 0;
  kinds = { returns: none(), changes: none(), goes: none() };
  /** The changes without an error, and those of them that lie outside the range. */
  changes = 0;
  outside = 0;
  /** The changes with an error, and the first of them. */
  refused = 0;
  /** @type {Change[]} */
  refusals = [];
  /** @type {Set<string>} */
  warnings = new Set();
  /** The bytes that are added to each bucket in which anything changes. @type {Map<string, number>} */
  added = new Map();

  /** @param {Range} range */
  constructor(range) {
    this.range = range;
  }

  /** @param {Page} page */
  add(page) {
    this.as_of ||= page.as_of;
    this.looked += page.looked;
    for (const one of page.warnings) this.warnings.add(one);
    for (const one of page.changes) {
      if (one.error) {
        if ((this.refused += 1) <= NAMED_MOST) this.refusals.push(one);
        continue;
      }
      const kind = this.kinds[one.change];
      kind[one.key.endsWith("/") ? "folders" : "files"] += 1;
      kind.bytes += one.size;
      if (kind.named.length < NAMED_MOST) kind.named.push(one);
      this.changes += 1;
      if (!isInside(this.range, one)) this.outside += 1;
      this.added.set(one.bucket, (this.added.get(one.bucket) ?? 0) + (one.change === "goes" ? 0 : one.size));
    }
  }

  /** Each kind that occurs, in words: "3 files come back (12 MB)". `rest`: how many of them are not named. */
  told() {
    return KINDS.filter((kind) => this.kinds[kind].named.length).map((kind) => {
      const { files, folders, bytes, named } = this.kinds[kind];
      const what = [files ? counted(files, "file") : "", folders ? counted(folders, "folder") : ""].filter(Boolean);
      const words = `${listed(what)} ${VERBS[kind][files + folders === 1 ? 0 : 1]}${files ? ` (${size(bytes)})` : ""}`;
      return { kind, words, named, rest: files + folders - named.length };
    });
  }
}

/** @param {Range} range @param {Name} name */
export const isInside = (range, { bucket, key }) => bucket === range.bucket && key.startsWith(range.prefix);

/** A time as the value of a field for the local date and time. @param {number} at */
export const localOf = (at) => new Date(at - new Date(at).getTimezoneOffset() * 60_000).toISOString().slice(0, 19);
