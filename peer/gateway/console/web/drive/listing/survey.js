/** Reads through whole drives for a page, which shows what was found while the reading goes on. */

import { pause } from "../../core/attention.js";
import { h, show } from "../../core/dom.js";
import { count } from "../../core/format.js";
import { icon } from "../../core/icons.js";
import { to } from "../../core/route.js";
import { ended, signal, untracked } from "../../core/signal.js";
import { joined } from "../../core/visible.js";
import { Problem } from "../../link/api.js";
import { waiting } from "../../ui/waiting.js";
import { folderAround } from "./names.js";

/** @typedef {import("../drives/drives.js").Drive} Drive */
/** A drive, or what is shared of one.
 * @typedef {{name: string, title: string, share?: import("../drives/received.js").Received}} Source */
/** One reading. `read` yields the number of names after each page; `found` returns all that was found so far.
 * @template T
 * @template [S=Drive]
 * @typedef {{read: (drive: S, ended: AbortSignal) => AsyncIterable<number>, found: () => T}} Reader */

const AGAIN_MS = 5_000;
const DRAWN_MS = 700;

/** The last part of a path. @param {string} path */
export const nameOf = (path) => path.slice(folderAround(path).length).replace(/\/$/, "") || "(no name)";

/** The path of a folder, as a link to it. @param {Source} drive @param {string} folder */
export function where(drive, folder) {
  const root = drive.share?.key ?? drive.share?.prefix ?? "";
  if (!folder.startsWith(root)) return h("a", { class: "soft where", href: to("~shared") }, "Shared with me");
  const path = joined([drive.title, ...folder.slice(root.length).split("/").slice(0, -1)]);
  return h("a", { class: "soft where", href: to(drive.name, ...folder.split("/")), title: path }, path);
}

/** Reads the drives until the page closes; after an error it begins again by itself. A drive that refuses is named and
 * left out, as is a share that fails. What `drives` and `reader` add to `notes` is said, too.
 * `again` starts over, and `state` is the line that says how far it is.
 * `shows`: whether the page has something to show before the first result.
 * @template T
 * @template {Source} S
 * @param {(notes: string[]) => Iterable<S> | AsyncIterable<S>} drives @param {(notes: string[]) => Reader<T, S>} reader @param {() => boolean} [shows] */
export function survey(drives, reader, shows = () => false) {
  const found = signal(/** @type {T | null} */ (null));
  const [looked, busy, wrong] = [signal(0), signal(true), signal("")];
  const refused = signal(/** @type {string[]} */ ([]));
  let stop = new AbortController();
  let closed = false;
  /** The last note about a share that may be read at another try. */
  let failure = "";

  const read = async (/** @type {AbortSignal} */ mine) => {
    const notes = /** @type {string[]} */ ([]);
    const one = reader(notes);
    let [names, drawn] = [0, Date.now()];
    for await (const drive of drives(notes)) {
      mine.throwIfAborted();
      try {
        for await (const more of one.read(drive, mine)) {
          mine.throwIfAborted();
          names += more;
          if (Date.now() - drawn < DRAWN_MS) continue;
          [found.value, looked.value, drawn] = [one.found(), names, Date.now()];
        }
      } catch (error) {
        if (!(error instanceof Problem)) throw error;
        const note = `“${drive.title}” cannot be read. ${error.message}`;
        notes.push(note);
        if ([403, 404].includes(error.status)) continue;
        if (!drive.share) throw error;
        failure = note;
      }
    }
    mine.throwIfAborted();
    [found.value, refused.value, busy.value] = [one.found(), notes, false];
  };
  const again = () => {
    if (closed) return;
    stop.abort();
    const mine = (stop = new AbortController()).signal;
    [busy.value, wrong.value, looked.value] = [true, "", 0];
    untracked(() => read(mine)).catch((error) => {
      if (mine.aborted) return;
      wrong.value = String(error.message);
      pause(AGAIN_MS).then(() => mine.aborted || again());
    });
  };
  again();
  ended(() => {
    closed = true;
    stop.abort();
  });

  /** @param {...import("../../core/dom.js").Child} told */
  const warning = (...told) => h("div", { class: "list-line" }, icon("warn"), ...told);
  const state = show(h("div", { class: "surveyed", role: "status" }), () => {
    const retry = h("button", { onclick: again }, "Try again");
    if (wrong.value) return warning(h("p", {}, wrong.value), retry);
    if (!busy.value) return refused.value.map((text) => warning(h("p", {}, text), text === failure && retry));
    if (looked.value) return h("p", { class: "soft" }, `${count(looked.value)} names read…`);
    if (found.value) return "";
    return shows() ? h("p", { class: "soft" }, "Reading names…") : waiting();
  });
  return { found, busy, again, state };
}
