/** Reads through whole drives for a page, which shows what was found while the reading goes on. */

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
/** One reading. `read` yields the number of names after each page; `found` returns all that was found so far.
 * @template T @typedef {{read: (drive: Drive, ended: AbortSignal) => AsyncIterable<number>, found: () => T}} Reader */

const AGAIN_MS = 5_000;
const DRAWN_MS = 700;

/** The last part of a path. @param {string} path */
export const nameOf = (path) => path.slice(folderAround(path).length).replace(/\/$/, "") || "(no name)";

/** The path of a folder, as a link to it. @param {Drive} drive @param {string} folder */
export function where(drive, folder) {
  const path = joined([drive.title, ...folder.split("/").slice(0, -1)]);
  return h("a", { class: "soft where", href: to(drive.name, ...folder.split("/")), title: path }, path);
}

/** Reads the drives until the page closes; after an error it begins again by itself. A drive that refuses is named and
 * left out. `again` starts over, and `state` is the line that says how far it is.
 * `shows`: whether the page has something to show before the first result.
 * @template T @param {() => Drive[]} drives @param {() => Reader<T>} reader @param {() => boolean} [shows] */
export function survey(drives, reader, shows = () => false) {
  const found = signal(/** @type {T | null} */ (null));
  const [looked, busy, wrong] = [signal(0), signal(true), signal("")];
  const refused = signal(/** @type {string[]} */ ([]));
  let stop = new AbortController();
  let closed = false;

  const read = async (/** @type {AbortSignal} */ mine) => {
    const one = reader();
    const refusals = [];
    let [names, drawn] = [0, Date.now()];
    for (const drive of drives()) {
      try {
        for await (const more of one.read(drive, mine)) {
          mine.throwIfAborted();
          names += more;
          if (Date.now() - drawn < DRAWN_MS) continue;
          [found.value, looked.value, drawn] = [one.found(), names, Date.now()];
        }
      } catch (error) {
        if (!(error instanceof Problem && [403, 404].includes(error.status))) throw error;
        refusals.push(`“${drive.title}” cannot be read. ${error.message}`);
      }
    }
    mine.throwIfAborted();
    [found.value, refused.value, busy.value] = [one.found(), refusals, false];
  };
  const again = () => {
    if (closed) return;
    stop.abort();
    const mine = (stop = new AbortController()).signal;
    [busy.value, wrong.value, looked.value] = [true, "", 0];
    untracked(() => read(mine)).catch((error) => {
      if (mine.aborted) return;
      wrong.value = String(error.message);
      const timer = setTimeout(again, AGAIN_MS);
      mine.addEventListener("abort", () => clearTimeout(timer));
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
    if (wrong.value) return warning(h("p", {}, wrong.value), h("button", { onclick: again }, "Try again"));
    if (!busy.value) return refused.value.map((text) => warning(h("p", {}, text)));
    if (looked.value) return h("p", { class: "soft" }, `${count(looked.value)} names read…`);
    if (found.value) return "";
    return shows() ? h("p", { class: "soft" }, "Reading names…") : waiting();
  });
  return { found, busy, again, state };
}
