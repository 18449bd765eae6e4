/** Sorts the versions of a drive by what they are to a user: the file, a deleted file, or an old version. Pure.
 *
 * Every version with bytes is exactly one of the three, so their sums are what a quota counts. */

/** A version as the API lists it.
 * @typedef {{key: string, version: string, marker: boolean, moved?: boolean, batch?: string, size: number, modified: string}} Version */
/** @typedef {{count: number, bytes: number}} Sum */
/** `some`: the newest KEPT_MOST of them. `since`: when a newer version replaced it.
 * @typedef {Sum & {some: {version: string, size: number, since: number}[]}} Kept */
/**
 * @typedef {object} Past The versions of one key.
 * @property {string} key
 * @property {Version | null} current
 * @property {Kept} deleted The versions of the deleted file. What lies behind a move's marker belongs to the moved file.
 * @property {Version} [last] The newest of them.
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
      this.#past = { key: one.key, current, deleted: none(), old: none(), markers: [], hiding: 0, at: 0, batch: "" };
      this.#old = Boolean(current);
      if (current) return;
    }
    const past = this.#past;
    if (one.moved) this.#old = true;
    if (!one.marker) {
      const kept = this.#old ? past.old : past.deleted;
      if (!this.#old) past.last ??= one;
      kept.count += 1;
      kept.bytes += one.size;
      if (kept.count <= KEPT_MOST) kept.some.push({ version: one.version, size: one.size, since });
    } else if (!this.#old && past.markers.length < KEPT_MOST) {
      past.markers.push(one.version);
      if (!past.deleted.count) [past.hiding, past.at, past.batch] = [past.markers.length, time, one.batch ?? ""];
    }
  }
}
