/** The details of a selected file or folder: a preview, facts, how much is in it, and old versions. */

import { h, show } from "../../core/dom.js";
import { counted, exactly, size } from "../../core/format.js";
import { icon } from "../../core/icons.js";
import { signal, untracked } from "../../core/signal.js";
import { soon } from "../../core/soon.js";
import { menuButton } from "../../ui/menu-button.js";
import { fail } from "../../ui/toast.js";
import { download } from "../download/download.js";
import { driveNamed } from "../drives/drives.js";
import { address, factsOf, forDevelopers } from "./facts.js";
import { preview } from "../preview/preview.js";
import { follow } from "../listing/changes.js";
import { folderAround, folderOf } from "../listing/names.js";
import { isForeign } from "../drives/received.js";
import { stays } from "../drives/retention.js";
import { share, sharedNote } from "../sharing/share.js";
import { versions } from "../versions/versions.js";
import { typeName } from "../listing/type-names.js";
import { folderTotal } from "./total.js";

/** @typedef {import("../listing/names.js").Entry} Entry */
/** @typedef {import("../move-copy-delete/organise.js").Here} Here */

/** By the reading of an open folder, so that its drive's rules are read once. @type {WeakMap<object, () => string>} */
const fates = new WeakMap();
const MINUTE_MS = 60_000;
/** By their icons. @type {Record<string, string>} */
const KINDS = {
  image: "picture",
  film: "film",
  music: "sound file",
  text: "text file",
  box: "archive",
  file: "other file",
};

/** Entries that lists show already, while the peers do not know them yet. `done` never rejects.
 * @type {Set<{bucket: string, keys: Set<string>, done: Promise<unknown>}>} */
const arrivals = new Set();
follow((bucket, { come = [] }, work) => {
  const forget = () => void arrivals.delete(arrival);
  const arrival = { bucket, keys: new Set(come.map((one) => one.key)), done: work.then(forget, forget) };
  arrivals.add(arrival);
});

/** @param {string} name @param {import("../../core/dom.js").Child} value */
const fact = (name, value) => h("div", {}, h("dt", {}, name), h("dd", {}, value));

/** The time is that of the camera's clock, in whatever zone that was. @param {string} told The header x-atoll-picture. */
function pictureFacts(told) {
  const [pixels, taken] = told.split(" ");
  return [
    taken ? fact("Taken", exactly(Date.parse(taken))) : "",
    pixels ? fact("Pixels", pixels.replace("x", " × ")) : "",
  ];
}

/** @param {string} bucket @param {Entry} entry @param {() => void} share @param {import("../../core/dom.js").Child} [more] */
const buttons = (bucket, entry, share, more = "") =>
  h(
    "div",
    { class: "acts" },
    h("button", { type: "button", onclick: () => void download(bucket, [entry]) }, icon("download"), "Download"),
    !isForeign(bucket) && h("button", { type: "button", onclick: share }, icon("link"), "Share"),
    more,
  );

/** @param {Here} here @param {Entry} entry @param {{open: () => void, share: () => void, more: () => import("../../ui/menu.js").Item[]}} acts
 * @returns {import("../../core/dom.js").Child | import("../../core/dom.js").Child[]} */
export function details(here, entry, acts) {
  const { bucket } = here;
  const { open, share, more } = acts;
  const arrival = [...arrivals].find((one) => one.bucket === bucket && one.keys.has(entry.key));
  if (arrival) {
    const waiting = h(
      "div",
      {},
      h("h2", { class: "title" }, entry.name),
      h("p", { class: "soft" }, "On its way here…"),
    );
    return soon(() => arrival.done.then(() => () => details(here, entry, acts)), fail, waiting);
  }
  const shows = !entry.folder && entry.shown && entry.size > 0;
  const of_picture = signal("");
  const top = [
    shows
      ? h(
        "div",
        { class: "to-viewer", onclick: open },
        // The button covers the preview. Within it, the file's text would count as its label.
        h("button", { type: "button", "aria-label": `Open ${entry.name}` }),
        untracked(() => preview(bucket, entry, (made) => (of_picture.value = made.dataset.facts ?? ""))),
      )
      : "",
    h(
      "div",
      { class: "named" },
      shows ? "" : h("span", { class: `kind ${entry.kind}` }, icon(entry.kind)),
      h("h2", { class: "title" }, entry.name),
    ),
    buttons(bucket, entry, share, menuButton("More", more)),
  ];
  if (entry.folder) {
    const facts = h("dl", {}, fact("Size", folderTotal(bucket, entry.key)), fact("Type", "Folder"));
    return [...top, facts, sharedNote(bucket, entry), forDevelopers(address(bucket, entry.key))];
  }
  const { known, lock, rest } = factsOf(bucket, entry.key, entry.type);
  const { stored = entry.modified } = entry;
  const facts = () => [
    ...pictureFacts(of_picture.value),
    fact("Size", entry.size < 1000 ? size(entry.size) : `${size(entry.size)} (${counted(entry.size, "byte")})`),
    fact("Changed", exactly(entry.modified)),
    Math.abs(stored - entry.modified) < MINUTE_MS ? "" : fact("Added", exactly(stored)),
    entry.by ? fact("Added by", entry.by) : "",
    fact("Type", typeName(entry)),
    entry.needs_key ? fact("Content", "Encrypted with its owner's key (SSE-C), so it cannot be opened here") : "",
    known()?.encrypted ? fact("On disk", "Encrypted") : "",
  ];
  return [...top, show(h("dl"), facts), lock, sharedNote(bucket, entry), versions(here, entry), rest];
}

/** The kinds of files in a list, the one that takes most space first. @param {Entry[]} entries */
function kinds(entries) {
  const all = [...Map.groupBy(entries.filter((one) => !one.folder), (one) => one.kind)]
    .map(([kind, files]) => ({ kind, files: files.length, bytes: files.reduce((sum, one) => sum + one.size, 0) }))
    .sort((a, b) => b.bytes - a.bytes);
  const total = all.reduce((sum, one) => sum + one.bytes, 0) || 1;
  const line = (/** @type {typeof all[0]} */ { kind, files, bytes }) =>
    h(
      "li",
      {},
      h("span", { class: "kind" }, icon(kind)),
      h("span", {}, counted(files, KINDS[kind] ?? "file")),
      h("span", { class: "soft" }, size(bytes)),
      h("div", { class: "meter" }, h("i", { style: { width: `${(100 * bytes) / total}%` } })),
    );
  return all.length > 1 ? [h("h3", {}, "Kinds of files here"), h("ul", {}, all.map(line))] : [];
}

/** More about the open folder, while nothing is selected.
 * @param {string} bucket @param {string} prefix @param {import("../listing/reading.js").Reading} reading */
export function aboutFolder(bucket, prefix, reading) {
  const entry = folderOf(prefix, folderAround(prefix));
  const drive = driveNamed(bucket);
  if (drive && !fates.has(reading)) fates.set(reading, fate(drive));
  const listed = () => (reading.state.value.busy ? [] : kinds(reading.state.value.entries));
  return h(
    "div",
    { class: "soon" },
    drive ? h("p", { class: "soft" }, fates.get(reading) ?? "") : "",
    prefix ? [buttons(bucket, entry, () => void share(bucket, entry).catch(fail)), sharedNote(bucket, entry)] : "",
    show(h("div", { class: "by-kind" }), listed),
    forDevelopers(address(bucket, prefix)),
  );
}

/** What becomes of a deleted file, in words. For a drive that keeps versions they are "…" until its rules are read.
 * @param {import("../drives/drives.js").Drive} drive */
function fate({ name, versions, suspended }) {
  const otherwise = suspended ? ", unless it was stored while old versions were kept" : "; old versions are not kept";
  const words = signal(versions ? "…" : `is gone forever${otherwise}`);
  if (versions) stays(name).then((long) => (words.value = `stays ${long}`));
  return () => `A deleted file ${words.value}.`;
}
