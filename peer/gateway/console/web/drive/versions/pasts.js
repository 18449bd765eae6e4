/** Sorts the versions of a drive by what they are to a user: the file, a deleted file, or an old version. Pure.
 *
 * Every version with bytes is exactly one of the three, so their sums are what a quota counts. */

import { formerNames, isRewound } from "./left-behind.js";

/** A version as the API lists it.
 * @typedef {{key: string, version: string, marker: boolean, moved?: boolean, passed?: boolean, batch?: string, size: number,
 * modified: string, etag?: string, moved_from?: Name[], moved_to?: Name | null}} Version */
/** @typedef {import("./earlier.js").Name} Name */
/** @typedef {{count: number, bytes: number}} Sum */
/** `some`: the newest KEPT_MOST of them. `since`: when a newer version replaced it.
 * @typedef {Sum & {some: {version: string, size: number, since: number}[]}} Kept */
/**
 * @typedef {object} Past The versions of one key.
 * @property {string} key
 * @property {Version | null} current
 * @property {Kept} deleted The versions of the deleted file. What lies behind a move's marker belongs to the moved file,
 * unless that has only passed through this name.
 * @property {import("./left-behind.js").Former[]} former The names that the deleted file had before it was renamed.
 * @property {boolean} covered Whether another file has passed through the name since the deletion. Its marker must stay.
 * @property {Version} [last] The newest version in `deleted`.
 * @property {Kept} old
 * @property {string[]} markers The delete markers of the deleted file, the newest first.
 * @property {number} hiding How many of `markers` must go to restore it.
 * @property {number} at When it was deleted.
 * @property {string} batch The label of that deletion; "" if it has none.
 */

const KEPT_MOST = 10_000;

export class Pasts {
  /** The time of the newest version that was seen. */
  newest = 0;
  /** @type {Past | null} */
  #past = null;
  /** Whether the present key's further versions are old ones. */
  #old = false;
  #since = 0;
  /** Whether the next version is that of a file which has passed through. */
  #passing = false;
  /** Whether a rewind has deleted the further versions. Their file may live on under a former name. */
  #rewound = false;

  /** Returns the keys that this page completes. Pages must come in order: by key, the newest version first.
   * @param {Version[]} versions @param {boolean} last */
  take(versions, last) {
    /** @type {Past[]} */
    const whole = [];
    for (const one of versions) {
      if (this.#past && this.#past.key !== one.key) whole.push(this.#past);
      this.#add(one);
    }
    if (last && this.#past) whole.push(this.#past);
    return whole;
  }

  /** @param {Version} one */
  #add(one) {
    const [since, time] = [this.#since, Date.parse(one.modified)];
    [this.#since, this.newest] = [time, Math.max(this.newest, time)];
    if (this.#past?.key !== one.key) {
      const [current, none] = [one.marker ? null : one, () => ({ count: 0, bytes: 0, some: [] })];
      const deletion = { former: [], covered: false, markers: [], hiding: 0, at: 0, batch: "" };
      this.#past = { key: one.key, current, deleted: none(), old: none(), ...deletion };
      [this.#old, this.#passing, this.#rewound] = [Boolean(current), false, false];
      if (current) return;
    }
    const [past, old] = [this.#past, this.#old || this.#passing];
    this.#passing = false;
    if (one.marker) return this.#addMarker(past, one, time);
    const kept = old ? past.old : past.deleted;
    if (!old) past.last ??= one;
    kept.count += 1;
    kept.bytes += one.size;
    if (kept.count > KEPT_MOST) return;
    kept.some.push({ version: one.version, size: one.size, since });
    if (!old && !this.#rewound) past.former.push(...formerNames(one));
  }

  /** @param {Past} past @param {Version} one @param {number} time */
  #addMarker(past, one, time) {
    if (one.moved && !one.passed) this.#old = true;
    if (this.#old || past.markers.length === KEPT_MOST) return;
    const hides = !past.deleted.count;
    if (one.passed && hides) [past.covered, this.#passing] = [true, !one.moved];
    else if (!one.moved) {
      past.markers.push(one.version);
      this.#rewound = isRewound(one) || (this.#rewound && !hides);
    }
    if (hides) [past.hiding, past.at, past.batch] = [past.markers.length, time, one.batch ?? ""];
  }
}
