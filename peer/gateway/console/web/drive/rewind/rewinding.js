/** What a rewind would do or has done, summed up from the peer's pages, in bounded memory. Pure. */

import { counted, listed, size } from "../../core/format.js";

/** @typedef {{bucket: string, key: string}} Name */
/** @typedef {"returns" | "changes" | "goes"} Kind */
/** @typedef {Name & {change: Kind, size: number, renamed?: Name | null, error?: {code: string, message: string, retry: boolean} | null}} Change */
/** @typedef {{as_of: string, changes: Change[], looked: number, warnings: string[], next: string | null, refusal?: {message: string} | null}} Page */
/** A folder, or with the prefix "" a drive. @typedef {{bucket: string, prefix: string}} Range */
/** @typedef {{files: number, folders: number, bytes: number}} Amount */
/** A line of the preview: one change, or all that undo renames from one folder to another. `first`: the first of them.
 * @typedef {Change & Amount & {first: Change}} Row */

export const NAMED_MOST = 50;
/** For one, and for several. @type {Record<Kind | "renamed", [string, string]>} */
const VERBS = {
  renamed: ["gets its old name back", "get their old names back"],
  returns: ["comes back", "come back"],
  changes: ["is set back", "are set back"],
  goes: ["goes", "go"],
};
const none = () => ({ files: 0, folders: 0, bytes: 0, named: /** @type {Map<string, Row>} */ (new Map()) });
const idOf = (/** @type {Name} */ name, /** @type {Name | null | undefined} */ other) =>
  JSON.stringify([name.bucket, name.key, other?.bucket, other?.key]);

/** @param {Amount} total @param {Amount} part @param {1 | -1} [sign] */
function addTo(total, part, sign = 1) {
  total.files += sign * part.files;
  total.folders += sign * part.folders;
  total.bytes += sign * part.bytes;
}

/** If a change undoes a rename that kept the end of the path, the same change for the two folders. @param {Change} one */
function folded(one) {
  if (!one.renamed) return one;
  const [here, there] = [one.key.split("/"), one.renamed.key.split("/")];
  let same = 0;
  while (same < here.length && here.at(-1 - same) === there.at(-1 - same)) same += 1;
  if (!same) return one;
  const folder = (/** @type {string[]} */ parts) => parts.slice(0, -same).map((part) => `${part}/`).join("");
  return { ...one, key: folder(here), renamed: { ...one.renamed, key: folder(there) } };
}

/** "14 files"; folders are counted only if there is no file. "" for nothing. @param {Amount} amount */
export const briefly = (
  { files, folders },
) => (files ? counted(files, "file") : folders ? counted(folders, "folder") : "");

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
  /** Why the peer would refuse the whole rewind. */
  refusal = "";
  /** False if a peer has answered that removes also after a failed addition. */
  adds_first = true;
  addition_failed = false;

  /** @param {Range} range */
  constructor(range) {
    this.range = range;
  }

  /** @param {Page} page */
  add(page) {
    this.as_of ||= page.as_of;
    this.looked += page.looked;
    this.refusal ||= page.refusal?.message ?? "";
    this.adds_first &&= "refusal" in page;
    for (const one of page.warnings) this.warnings.add(one);
    for (const one of page.changes) {
      if (one.error) {
        this.addition_failed ||= one.change !== "goes" && one.error.code !== "ChangedMeanwhile";
        if ((this.refused += 1) <= NAMED_MOST) this.refusals.push(one);
        continue;
      }
      const [kind, shown, is_folder] = [this.kinds[one.change], folded(one), one.key.endsWith("/")];
      const amount = { files: Number(!is_folder), folders: Number(is_folder), bytes: one.size };
      addTo(kind, amount);
      const id = idOf(shown, shown.renamed);
      const row = kind.named.get(id);
      if (row) addTo(row, amount);
      else if (kind.named.size < NAMED_MOST) kind.named.set(id, { ...shown, ...amount, first: one });
      this.changes += 1;
      if (!isInside(this.range, one)) this.outside += 1;
      this.added.set(one.bucket, (this.added.get(one.bucket) ?? 0) + (one.change === "goes" ? 0 : one.size));
    }
  }

  /** The kinds, with renames as one of their own: those whose old names all return, and whose new names all go. */
  #paired() {
    const all = { renamed: none(), ...structuredClone(this.kinds) };
    for (const [id, row] of all.goes.named) {
      const back_id = row.renamed ? idOf(row.renamed, row) : "";
      const back = all.returns.named.get(back_id);
      if (back?.files !== row.files || back.folders !== row.folders) continue;
      addTo(all.goes, row, -1);
      addTo(all.returns, back, -1);
      addTo(all.renamed, back);
      all.goes.named.delete(id);
      all.returns.named.delete(back_id);
      all.renamed.named.set(id, row);
    }
    return all;
  }

  /** Each kind that occurs, in words: "3 files come back (12 MiB)". `rest`: how many of them are not named. */
  told() {
    const occurring = Object.entries(this.#paired()).filter(([, { files, folders }]) => files + folders);
    return occurring.map(([name, { files, folders, bytes, named }]) => {
      const kind = /** @type {keyof typeof VERBS} */ (name);
      const what = [files ? counted(files, "file") : "", folders ? counted(folders, "folder") : ""].filter(Boolean);
      const words = `${listed(what)} ${VERBS[kind][files + folders === 1 ? 0 : 1]}${files ? ` (${size(bytes)})` : ""}`;
      const rows = [...named.values()].map((row) => (row.files + row.folders > 1 ? row : { ...row, ...row.first }));
      const rest = rows.reduce((left, row) => left - row.files - row.folders, files + folders);
      return { kind, words, named: rows, rest };
    });
  }

  /** What the confirming button says: "Restore 14 files", "Restore 2 files, remove 1 file". */
  does() {
    const { renamed, returns, changes, goes } = this.#paired();
    addTo(returns, renamed);
    addTo(returns, changes);
    const [restored, removed] = [briefly(returns), briefly(goes)];
    if (!restored) return removed ? `Remove ${removed}` : "Restore";
    return `Restore ${restored}${removed && `, remove ${removed}`}`;
  }
}

/** @param {Range} range @param {Name} name */
export const isInside = (range, { bucket, key }) => bucket === range.bucket && key.startsWith(range.prefix);

/** A time as the value of a field for the local date and time. @param {number} at */
export const localOf = (at) => new Date(at - new Date(at).getTimezoneOffset() * 60_000).toISOString().slice(0, 19);
