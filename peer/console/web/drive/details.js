/** The details of a selected file or folder: a picture, facts, how much is in it, and old versions. */

import { h, show } from "../core/dom.js";
import { counted, exactly, size } from "../core/format.js";
import { icon } from "../core/icons.js";
import { ended } from "../core/signal.js";
import { menuButton } from "../ui/menu.js";
import { fail } from "../ui/toast.js";
import { download } from "./download.js";
import { preview } from "./later.js";
import { sharedNote } from "./share.js";
import { versions } from "./versions.js";
import { weigh, weights } from "./weights.js";

/** @typedef {import("./names.js").Entry} Entry */
/** @typedef {import("./organise.js").Here} Here */

/** @param {string} name @param {import("../core/dom.js").Child} value */
const fact = (name, value) => h("div", {}, h("dt", {}, name), h("dd", {}, value));

/** How much is in a folder. It is counted when the user asks for it. @param {string} bucket @param {string} key */
function weight(bucket, key) {
  const stop = new AbortController();
  ended(() => stop.abort());
  return show(h("span", { role: "status" }), () => {
    const known = weights.value.get(`${bucket}/${key}`);
    const count = () => void weigh(bucket, key, stop.signal).catch(fail);
    if (!known) return h("button", { class: "bare link", onclick: count }, "Count");
    return `${size(known.bytes)}, ${counted(known.files, "file")}${known.busy ? " so far…" : ""}`;
  });
}

/** @param {Here} here @param {Entry} entry @param {{open: () => void, share: () => void, more: () => import("../ui/menu.js").Item[]}} acts */
export function details(here, entry, { open, share, more }) {
  return [
    entry.folder ? h("div", { class: "preview folder" }, icon("folder")) : h(
      "button",
      { type: "button", class: "bare to-viewer", "aria-label": `Open ${entry.name}`, onclick: open },
      preview(here.bucket, entry),
    ),
    h("h2", { class: "title" }, entry.name),
    h(
      "div",
      { class: "acts" },
      h("button", { type: "button", onclick: () => void download(here.bucket, [entry]) }, icon("download"), "Download"),
      h("button", { type: "button", onclick: share }, icon("link"), "Share"),
      menuButton("More", more),
    ),
    h(
      "dl",
      {},
      fact("Size", entry.folder ? weight(here.bucket, entry.key) : size(entry.size)),
      entry.folder ? "" : fact("Changed", exactly(entry.modified)),
      fact("Type", entry.folder ? "Folder" : entry.type.split(";")[0] || "unknown"),
    ),
    sharedNote(here.bucket, entry),
    entry.folder ? "" : versions(here, entry),
  ];
}
