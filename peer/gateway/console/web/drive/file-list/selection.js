/** The selected entries of a list, and the current one, as in a desktop's file manager. */

import { signal } from "../../core/signal.js";
import { plain } from "../../core/plain.js";

/** @typedef {import("../listing/names.js").Entry} Entry */
/** `shift` selects the range from the entry that was chosen last. `control` keeps the selection; with `shift`, the
 * range is added to it.
 * @typedef {{shift?: boolean, control?: boolean}} With */

const TYPED_MS = 800;

export class Selection {
  entries = signal(/** @type {Entry[]} */ ([]));
  /** The key of the current entry, on which the keyboard acts. */
  current = signal("");
  /** Keys of the selected entries. */
  chosen = signal(/** @type {Set<string>} */ (new Set()));
  /** Selected entries that others have removed. They count only as long as `chosen` is the same set. */
  #lost = signal({ chosen: this.chosen.value, entries: /** @type {Entry[]} */ ([]) });
  #at = 0;
  #anchor = 0;
  #typed = "";
  #typed_at = 0;
  /** Whether End was pressed last: then the last entry stays the current one while names arrive. */
  #to_end = false;
  /** The current entry's new key, until the list has it: a search finds it only after the rename. */
  #renamed = "";

  /** The index of the current entry. */
  get at() {
    const all = this.entries.value;
    if (all[this.#at]?.key !== this.current.value) {
      const found = all.findIndex((one) => one.key === this.current.value);
      this.#at = found < 0 ? Math.max(0, Math.min(this.#at, all.length - 1)) : found;
    }
    return this.#at;
  }

  /** The selected entries, in the order of the list. @returns {Entry[]} */
  get all() {
    const { size } = this.chosen.value;
    return size ? this.entries.value.filter((one) => this.chosen.value.has(one.key)) : [];
  }

  /** The entries that have vanished from this selection. */
  get lost() {
    const { chosen, entries } = this.#lost.value;
    return chosen === this.chosen.value ? entries : [];
  }

  /** Notes which selected entries a new listing lacks. Call it before `fill`. @param {Entry[]} listed */
  noteLost(listed) {
    const lost = new Map([...this.lost, ...this.all].map((entry) => [entry.key, entry]));
    if (!lost.size) return;
    for (const { key } of listed) lost.delete(key);
    this.#lost.value = { chosen: this.chosen.value, entries: [...lost.values()] };
  }

  /** Takes over a new state of the list. Entries that still exist stay selected. `arriving`: it is still being read
   * for the first time; a file that somebody adds later must not take the selection.
   * @param {Entry[]} entries @returns {boolean} Whether the current entry moved, with the end or by a rename. */
  fill(entries, arriving = true) {
    const at = this.at;
    const anchor = this.entries.value[this.#anchor]?.key;
    this.entries.value = entries;
    if (arriving && this.#to_end && entries.length) {
      this.#choose(entries.length - 1);
      return true;
    }
    if (this.chosen.value.has(this.#renamed) && entries.some(({ key }) => key === this.#renamed)) {
      [this.current.value, this.#renamed] = [this.#renamed, ""];
      this.#anchor = this.at;
      return true;
    }
    if (entries[at]?.key !== this.current.value) {
      const now = this.at;
      this.current.value = entries[now]?.key ?? "";
      if (entries[this.#anchor]?.key !== anchor) this.#anchor = now;
    }
    return false;
  }

  /** Keeps an entry current and selected under its new key. Call it before `fill`. @param {string} from @param {string} to */
  rename(from, to) {
    if (this.current.value === from) this.current.value = this.#renamed = to;
    const next = new Set(this.chosen.value);
    if (next.delete(from)) this.chosen.value = next.add(to);
  }

  /** @param {number} index */
  #choose(index) {
    const key = this.entries.value[index]?.key;
    if (key === undefined) return;
    this.#at = this.#anchor = index;
    this.current.value = key;
    this.chosen.value = new Set([key]);
  }

  /** Makes an entry the current one, after a click or a key. @param {number} index @param {With} [how] */
  go(index, { shift = false, control = false } = {}) {
    const all = this.entries.value;
    const to = Math.max(0, Math.min(all.length - 1, index));
    const entry = all[to];
    this.#to_end = false;
    if (!entry) return;
    if (!shift && !control) return this.#choose(to);
    this.#at = to;
    this.current.value = entry.key;
    if (!shift) return;
    const between = all.slice(Math.min(this.#anchor, to), Math.max(this.#anchor, to) + 1).map((one) => one.key);
    this.chosen.value = new Set(control ? [...this.chosen.value, ...between] : between);
  }

  /** Goes to the last entry, and stays at the end while names arrive. @param {With} [how] */
  end(how) {
    this.go(this.entries.value.length - 1, how);
    this.#to_end = !how?.shift && !how?.control;
  }

  /** Adds an entry to the selection, or removes it. @param {number} index */
  toggle(index) {
    const key = this.entries.value[index]?.key;
    if (key === undefined) return;
    this.#to_end = false;
    this.#at = this.#anchor = index;
    this.current.value = key;
    const next = new Set(this.chosen.value);
    if (!next.delete(key)) next.add(key);
    this.chosen.value = next;
  }

  everything() {
    this.#to_end = false;
    this.chosen.value = new Set(this.entries.value.map((one) => one.key));
  }

  clear() {
    this.#to_end = false;
    if (this.chosen.value.size) this.chosen.value = new Set();
  }

  /** Whether the user is typing a name, so that a space belongs to it. @param {number} now */
  typing(now) {
    return now - this.#typed_at < TYPED_MS;
  }

  /** Goes to the next name that begins with the letters typed so far. Typing one letter repeatedly goes through the names
   * that begin with it.
   * @param {string} letter @param {number} now In milliseconds. */
  type(letter, now) {
    this.#typed = (this.typing(now) ? this.#typed : "") + plain(letter);
    this.#typed_at = now;
    const same = new Set(this.#typed).size === 1;
    const wanted = same ? plain(letter) : this.#typed;
    const all = this.entries.value;
    const from = same ? this.at + 1 : this.at;
    const fits = (/** @type {Entry} */ one) => plain(one.name).startsWith(wanted);
    const after = all.findIndex((one, index) => index >= from && fits(one));
    const found = after < 0 ? all.findIndex(fits) : after;
    if (found >= 0) this.go(found);
  }
}
