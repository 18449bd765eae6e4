/** Lists across all drives: the newest and the deleted files. They show what they have found while the search goes on. */

import { h, show } from "../core/dom.js";
import { count, counted, exactly, size, when } from "../core/format.js";
import { icon } from "../core/icons.js";
import { to } from "../core/route.js";
import { ended, signal, untracked } from "../core/signal.js";
import { isolated, joined } from "../core/visible.js";
import { ask, at, query } from "../link/api.js";
import { fail, toast } from "../ui/toast.js";
import { waiting } from "../ui/waiting.js";
import { Deletions } from "./deletions.js";
import { drives } from "./drives.js";
import { kindOf } from "./kinds.js";
import { entryOf, everything } from "./listing.js";
import { folderAround } from "./names.js";
import { restore } from "./organise.js";
import { viewer } from "./preview.js";

/** @typedef {import("./drives.js").Drive} Drive */
/** @typedef {import("./names.js").Entry & {drive: Drive}} Hit */
/** @typedef {import("./deletions.js").Deletion & {drive: Drive}} Gone */
/** Files that were deleted from one folder. @typedef {{drive: Drive, folder: string, files: Gone[]}} Group */
/** Searches all drives. Calls `tell` after every page with all that was found so far.
 * @template T @typedef {(tell: (found: T[], looked: number) => void, ended: AbortSignal) => Promise<void>} Search */

const SHOWN = 200;
const AGAIN_MS = 5_000;

/** The path of a folder, as a link to it. @param {Drive} drive @param {string} folder */
const where = (drive, folder) =>
  h(
    "a",
    { class: "soft where", href: to(drive.name, ...folder.split("/")) },
    joined([drive.title, ...folder.split("/").slice(0, -1)]),
  );

/** A page that shows what `search` finds. After an error it searches again by itself.
 * @template T @param {Search<T>} search @param {(found: import("../core/signal.js").Signal<T[]>) => import("../core/dom.js").Child[]} rows @param {string} nothing */
function page(search, rows, nothing) {
  const found = signal(/** @type {T[]} */ ([]));
  const looked = signal(0);
  const busy = signal(true);
  const wrong = signal("");
  let stop = new AbortController();
  const begin = async () => {
    stop.abort();
    stop = new AbortController();
    const mine = stop;
    [busy.value, wrong.value] = [true, ""];
    const tell = (/** @type {T[]} */ all, /** @type {number} */ number) => {
      if (mine.signal.aborted) return;
      found.value = all;
      looked.value = number;
    };
    await search(tell, mine.signal).catch((error) => {
      if (mine.signal.aborted) return;
      wrong.value = String(error.message);
      const again = setTimeout(begin, AGAIN_MS);
      mine.signal.addEventListener("abort", () => clearTimeout(again));
    });
    if (!mine.signal.aborted) busy.value = false;
  };
  begin();
  ended(() => stop.abort());
  const state = () => {
    if (wrong.value) {
      return h("div", { class: "list-line" }, h("p", {}, wrong.value), h("button", { onclick: begin }, "Try again"));
    }
    if (busy.value) return looked.value ? h("p", { class: "soft" }, `${count(looked.value)} names read…`) : waiting();
    return found.value.length ? "" : h("p", { class: "none soft" }, nothing);
  };
  return h(
    "section",
    { class: "table-page" },
    show(h("div", { role: "status" }), state),
    show(h("ul", { class: "listing" }), () => {
      const all = found.value;
      return untracked(() => (all.length ? rows(found) : []));
    }),
  );
}

/** The newest files of all drives. */
export const recent = () =>
  page(
    async (tell, ended) => {
      /** @type {Hit[]} */
      let found = [];
      let looked = 0;
      for (const drive of drives.value ?? []) {
        for await (const objects of everything(drive.name, "", ended)) {
          looked += objects.length;
          const files = objects.filter((one) => !one.key.endsWith("/"));
          found.push(...files.map((one) => ({ ...entryOf(one, folderAround(one.key)), drive })));
          found = found.sort((a, b) => b.modified - a.modified).slice(0, SHOWN);
          tell([...found], looked);
        }
      }
    },
    (found) =>
      found.value.map((one) => {
        const open = () => viewer(one.drive.name, found.value.filter((other) => other.drive === one.drive), one);
        return h(
          "li",
          {},
          icon(one.kind),
          h("button", { class: "bare name", onclick: open }, one.name),
          where(one.drive, folderAround(one.key)),
          h("span", { class: "limits", title: exactly(one.modified) }, when(one.modified)),
          h("span", { class: "acts" }, size(one.size)),
        );
      }),
    "Nothing is stored yet.",
  );

/** Groups deleted files by folder, the last deleted first. @param {Gone[]} files @returns {Group[]} */
function grouped(files) {
  /** @type {Map<string, Group>} */
  const groups = new Map();
  for (const one of files.sort((a, b) => b.modified - a.modified)) {
    const folder = folderAround(one.key);
    const id = `${one.drive.name}/${folder}`;
    const group = groups.get(id) ?? { drive: one.drive, folder, files: [] };
    group.files.push(one);
    groups.set(id, group);
  }
  return [...groups.values()];
}

/** The deleted files of all drives that keep old versions, or did so earlier. */
export function deleted() {
  const opened = signal(/** @type {Group | null} */ (null));
  /** @type {Search<Gone>} */
  const search = async (tell, ended) => {
    /** @type {Gone[]} */
    const all = [];
    let looked = 0;
    for (const drive of (drives.value ?? []).filter((one) => one.versions || one.suspended)) {
      const deletions = new Deletions();
      let next = { after: "", after_version: "" };
      do {
        const answer = await ask(at(drive.name, "versions") + query({ ...next, limit: 1000 }), { signal: ended });
        looked += answer.versions.length;
        for (const one of deletions.take(answer.versions)) all.push({ drive, ...one });
        tell([...all], looked);
        next = { after: answer.next ?? "", after_version: answer.next_version ?? "" };
      } while (next.after);
    }
  };
  return page(search, (found) => {
    const back = async (/** @type {Gone[]} */ files) => {
      const [one] = files;
      if (!one) return;
      const markers = files.flatMap(({ key, markers }) => markers.map((version) => ({ key, version })));
      await restore({ bucket: one.drive.name, prefix: "", versions: true, changed: () => {} }, markers);
      found.value = found.value.filter((other) => !files.includes(other));
      toast(
        files.length === 1 ? `“${nameOf(one.key)}” is there again` : `${count(files.length)} files are there again`,
      );
    };
    const button = (/** @type {string} */ name, /** @type {Gone[]} */ files) =>
      h(
        "button",
        { class: "bare", title: name, onclick: () => void back(files).catch(fail) },
        icon("undo"),
        h("span", {}, name),
      );
    const file = (/** @type {Gone} */ one) =>
      h(
        "li",
        {},
        icon(one.key.endsWith("/") ? "folder" : kindOf(one.key, "").kind),
        h("span", { class: "name" }, nameOf(one.key)),
        where(one.drive, folderAround(one.key)),
        h("span", { class: "limits", title: exactly(one.modified) }, `deleted ${when(one.modified)}`),
        h("span", { class: "acts" }, button("Restore", [one])),
      );
    const folder = (/** @type {Group} */ group) => {
      const { drive, files } = group;
      const turn = () => {
        opened.value = opened.value === group ? null : group;
      };
      const newest = /** @type {Gone} */ (files[0]).modified;
      return [
        h(
          "li",
          {},
          icon("folder"),
          h(
            "button",
            { class: "bare name", onclick: turn, "aria-expanded": () => String(opened.value === group) },
            `${isolated(nameOf(group.folder) || drive.title)}: ${counted(files.length, "file")}`,
          ),
          where(drive, group.folder),
          h("span", { class: "limits", title: exactly(newest) }, `deleted ${when(newest)}`),
          h("span", { class: "acts" }, button("Restore all", files)),
        ),
        show(
          h("li", { class: "within", hidden: () => opened.value !== group }),
          () => opened.value === group ? h("ul", {}, ...files.slice(0, SHOWN).map(file)) : "",
        ),
      ];
    };
    return grouped([...found.value])
      .slice(0, SHOWN)
      .flatMap((group) => (group.files.length > 1 ? folder(group) : group.files.map(file)));
  }, "There are no deleted files to restore.");
}

/** The last part of a path. @param {string} path */
const nameOf = (path) => path.slice(folderAround(path).length).replace(/\/$/, "");
