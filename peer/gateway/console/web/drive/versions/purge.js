/** Restores deleted files, and deletes them and old versions forever.
 *
 * Each action lists the versions again, and the peer refuses to remove a file that exists (`spare_current`). So what was
 * restored or stored anew meanwhile stays. A file's markers go after all its versions, so that none of these returns. */

import { h } from "../../core/dom.js";
import { count, counted, size } from "../../core/format.js";
import { ask, at, Problem } from "../../link/api.js";
import { versionPages, versionsFrom } from "../listing/version-pages.js";
import { sentence } from "../../link/words.js";
import { dialog } from "../../ui/dialog.js";
import { progress } from "../../ui/progress.js";
import { toast } from "../../ui/toast.js";
import { each } from "../move-copy-delete/carry.js";
import { leftBehind, needlessMarker } from "./left-behind.js";
import { Pasts } from "./pasts.js";
import { askUsage } from "../drives/usage.js";

/** @typedef {import("./pasts.js").Past} Past */
/** @typedef {{key: string, version: string, size?: number, marker?: boolean}} Unwanted */
/** @typedef {Awaited<ReturnType<typeof leftBehind>>[0]} Left */
/** What an action concerns. `single`: only the key `prefix` itself.
 * @typedef {{bucket: string, prefix: string, single?: boolean}} Scope */

const PAGE = 1_000;
const NAMED_MOST = 8;

/** The keys of a scope with their versions, in pages. `pasts.newest` then tells how far they reach in time.
 * @param {Scope} scope @param {AbortSignal} ended */
export async function* pastsOf({ bucket, prefix, single }, ended, pasts = new Pasts()) {
  for await (const page of versionPages(bucket, prefix, ended)) {
    const versions = single ? page.versions.filter((one) => one.key === prefix) : page.versions;
    const last = page.last || versions.length < page.versions.length;
    yield pasts.take(versions, last);
    if (last) return;
  }
}

/** Removes versions, and counts what became of them. */
export class Removal {
  removed = 0;
  bytes = 0;
  /** Versions that have become the file again. */
  spared = 0;
  /** Versions that the cluster keeps, with the reasons for some of their keys. */
  refused = 0;
  /** @type {Map<string, string>} */
  reasons = new Map();
  #tell;
  #ended;

  /** @param {import("../move-copy-delete/carry.js").Tell} tell @param {AbortSignal} ended */
  constructor(tell, ended) {
    this.#tell = tell;
    this.#ended = ended;
  }

  /** Throws if the user has stopped it. */
  goOn() {
    this.#ended.throwIfAborted();
  }

  /** @param {number} bytes Of one that was removed. */
  count(bytes) {
    this.bytes += bytes;
    this.#tell(this.removed += 1, 0);
  }

  /** @param {string} key @param {string} why */
  refuse(key, why) {
    this.refused += 1;
    if (this.reasons.size < NAMED_MOST) this.reasons.set(key, why);
  }

  /** Returns the keys of which something stays, each with whether it is a file that exists.
   * @param {string} bucket @param {Unwanted[]} all */
  async #remove(bucket, all, stoppable = true) {
    /** @type {Map<string, boolean>} */
    const staying = new Map();
    for (let start = 0; start < all.length; start += PAGE) {
      if (stoppable) this.goOn();
      const some = all.slice(start, start + PAGE);
      const results = await removeVersions(bucket, some);
      for (const [index, { key, size }] of some.entries()) {
        const { error } = results[index];
        if (error?.retry) throw new Error(`“${key}”: ${sentence(error.message, error.code)}`);
        if (error) staying.set(key, error.code === "PreconditionFailed" || Boolean(staying.get(key)));
        if (error?.code === "PreconditionFailed") this.spared += 1;
        else if (error) this.refuse(key, sentence(error.message, error.code));
        else if (size !== undefined) this.count(size);
      }
    }
    return staying;
  }

  /** Does `work` on each page of a scope, and again while a key had more versions than a `Past` holds.
   * @param {Scope} scope @param {"deleted" | "old"} kind @param {(page: Past[]) => Promise<unknown>} work */
  async #through(scope, kind, work) {
    for (let cut = true, before = -1; cut && this.removed > before;) {
      [cut, before] = [false, this.removed];
      for await (const page of pastsOf(scope, this.#ended)) {
        cut ||= page.some((one) => one[kind].count > one[kind].some.length);
        await work(page);
      }
    }
  }

  /** Removes deleted files, also under their former names. @param {Scope} scope @param {(past: Past) => boolean} wanted */
  deleted(scope, wanted) {
    return this.#through(scope, "deleted", async (page) => {
      const versions = (/** @type {Past[]} */ pasts, /** @type {number} */ from, to = Infinity) =>
        pasts.flatMap(({ key, deleted }) => deleted.some.slice(from, to).map((one) => ({ key, ...one })));
      const all = page.filter((one) => (one.markers.length || one.deleted.count) && wanted(one));
      const left = await this.#leftBehind(all);
      // The newest version goes first: if it is the file again, its old versions stay, too.
      const first = await this.#remove(scope.bucket, versions(all, 0, 1));
      const emptied = await this.#removeLeft(all.flatMap(({ key }) => (first.has(key) ? [] : left.get(key) ?? [])));
      const rest = await this.#remove(scope.bucket, versions(all.filter(({ key }) => !first.get(key)), 1));
      const empty = all.filter(({ key, deleted }) =>
        !first.has(key) && !rest.has(key) && deleted.count === deleted.some.length
      );
      await this.#remove(
        scope.bucket,
        empty.flatMap(({ key, markers }) => markers.map((version) => ({ key, version }))),
      );
      await this.#removeMarkers(emptied);
    });
  }

  /** By key, what deleted files have left under their former names. @param {Past[]} pasts */
  async #leftBehind(pasts) {
    /** @type {Map<string, Left[]>} */
    const left = new Map();
    await each(pasts.filter((one) => one.former.length), async ({ key, former }) => {
      this.goOn();
      left.set(key, await leftBehind(former, versionsFrom));
    });
    return left;
  }

  /** Cannot be stopped, as the versions that lead to these may be gone already. Returns the names that are now empty.
   * @param {Left[]} names */
  async #removeLeft(names) {
    const emptied = [];
    for (const [bucket, here] of Map.groupBy(names, (one) => one.bucket)) {
      const entries = here.flatMap((one) => one.entries);
      const staying = await this.#remove(bucket, entries.filter((one) => !one.marker), false);
      const markers = entries.filter((one) => one.marker && !staying.has(one.key));
      await this.#remove(bucket, markers.map(({ key, version }) => ({ key, version })), false);
      emptied.push(...here.filter((one) => !staying.has(one.key)));
    }
    return emptied;
  }

  /** A rewind would take a move's marker for a file that it cannot bring back. @param {Left[]} names */
  async #removeMarkers(names) {
    for (const [bucket, here] of Map.groupBy(names, (one) => one.bucket)) {
      /** @type {Unwanted[]} */
      const markers = [];
      await each(here, async (name) => {
        this.goOn();
        const version = await needlessMarker(name, versionsFrom);
        if (version) markers.push({ key: name.key, version });
      });
      await this.#remove(bucket, markers);
    }
  }

  /** Removes the versions that were old by the time `until`. @param {Scope} scope @param {number} until */
  old(scope, until) {
    const versions = (/** @type {Past} */ { key, old }) =>
      old.some.filter((one) => one.since <= until).map((one) => ({ key, ...one }));
    return this.#through(scope, "old", (page) => this.#remove(scope.bucket, page.flatMap(versions)));
  }

  /** Removes the markers that hide deleted files. @param {Scope} scope @param {(past: Past) => boolean} wanted */
  async restore(scope, wanted) {
    const markers = (/** @type {Past} */ { key, markers, hiding }) =>
      markers.slice(0, hiding).map((version) => ({ key, version, size: 0, marker: true }));
    const due = new Set();
    for await (const page of pastsOf(scope, this.#ended)) {
      const { hidden = [], covered = [] } = Object.groupBy(
        page.filter(wanted),
        (one) => one.covered ? "covered" : "hidden",
      );
      const staying = await this.#remove(scope.bucket, hidden.flatMap(markers));
      for (const { key, last } of hidden) if (last && !staying.has(key)) due.add(key);
      await each(covered, (past) => this.#copyBack(scope.bucket, past));
    }
    for await (const page of pastsOf(scope, this.#ended)) for (const past of page) due.delete(past.current?.key);
    for (const key of due) this.refuse(key, "It was deleted or moved meanwhile.");
  }

  /** Restores a file that lies beneath another file's marker, which rewinds need. @param {string} bucket @param {Past} past */
  async #copyBack(bucket, { key, last }) {
    this.goOn();
    const json = { key, version: last?.version, to_key: key };
    try {
      await ask(at(bucket, "copy"), { method: "POST", json, headers: { "If-None-Match": "*" } });
      this.count(0);
    } catch (error) {
      if (!(error instanceof Problem) || error.status >= 500) throw error;
      if (error.code === "PreconditionFailed") this.spared += 1;
      else this.refuse(key, error.message);
    }
  }
}

/** Spares current files. Markers whose ids no file can take do not need that.
 * @param {string} bucket @param {Unwanted[]} some @returns {Promise<any[]>} */
export async function removeVersions(bucket, some) {
  const safe = some.every((one) => one.marker && one.version !== "null");
  const json = { objects: some.map(({ key, version }) => ({ key, version })), spare_current: safe ? undefined : true };
  return (await ask(at(bucket, "delete"), { method: "POST", json })).results;
}

/** Runs a removal with a progress bar, and names what the cluster refused.
 * @param {string} title @param {(removal: Removal) => Promise<unknown>} work @param {(removal: Removal) => string} refusal The title for that. */
export async function removing(title, work, refusal) {
  const done = await progress(title, async (tell, ended) => {
    const removal = new Removal(tell, ended);
    await work(removal);
    return removal;
  }).finally(askUsage);
  if (done.refused) {
    const named = [...done.reasons].map(([key, why]) =>
      h("li", {}, h("b", {}, key), h("span", { class: "soft" }, why))
    );
    const content = [
      done.bytes ? h("p", {}, `${size(done.bytes)} freed.`) : "",
      h("ul", { class: "refusals" }, ...named),
      done.reasons.size === NAMED_MOST && done.refused > NAMED_MOST ? h("p", { class: "soft" }, "And others.") : "",
    ];
    void dialog(refusal(done), content, () => {}, { told: true });
  }
  return done;
}

/** Asks, and then deletes forever. Resolves to what was done; undefined if the user said no.
 * @param {string} what @param {string} told What goes, in numbers. @param {(removal: Removal) => Promise<unknown>} work */
export async function forever(what, told, work) {
  const content = [h("p", {}, told, " This cannot be undone.")];
  if (!await dialog(`Delete ${what} forever?`, content, () => true, { does: "Delete forever", danger: true })) return;
  const done = await removing(`Deleting ${what}`, work, ({ refused }) => `${count(refused)} could not be deleted`);
  const spared = done.spared ? ". What was restored meanwhile stays." : "";
  if (done.removed && !done.refused) toast(`Deleted forever: ${size(done.bytes)} freed${spared}`);
  else if (!done.refused) toast("Nothing was deleted: it was restored or removed meanwhile");
  return done;
}

/** Asks, and deletes all files forever that were deleted below a prefix until the time given for each drive.
 * @param {Map<import("../drives/drives.js").Drive, number>} until @param {string} prefix @param {number} files @param {number} bytes */
export const empty = (until, prefix, files, bytes) =>
  forever(
    prefix ? "this folder's deleted files" : "everything in Deleted",
    frees(files, "file", bytes),
    async (removal) => {
      for (const [{ name }, time] of until) await removal.deleted({ bucket: name, prefix }, (past) => past.at <= time);
    },
  );

/** "Deleting 3 files frees 12 MiB." @param {number} number @param {string} noun @param {number} bytes */
export const frees = (number, noun, bytes) =>
  number ? `Deleting ${counted(number, noun)} frees ${size(bytes)}.` : "Only empty folders are deleted.";
