/** Recent: the newest files of all drives. */

import { h, showFor } from "../core/dom.js";
import { exactly, size, when } from "../core/format.js";
import { icon } from "../core/icons.js";
import { drives } from "./drives/drives.js";
import { entryOf, everything } from "./listing/listing.js";
import { marks } from "./sharing/marks.js";
import { folderAround } from "./listing/names.js";
import { viewer } from "./preview/preview.js";
import { survey, where } from "./listing/survey.js";

/** @typedef {import("./listing/names.js").Entry & {drive: import("./drives/drives.js").Drive}} Hit */

const SHOWN = 200;

const stored = (/** @type {Hit} */ one) => one.stored ?? one.modified;

/** @param {Hit} one @param {number} _ @param {Hit[]} all */
function row(one, _, all) {
  const open = () => viewer(one.drive.name, all.filter((other) => other.drive === one.drive), one);
  return h(
    "li",
    {},
    icon(one.kind),
    h("button", { class: "bare name", onclick: open }, h("span", {}, one.name), marks(one.drive.name, one.key)),
    where(one.drive, folderAround(one.key)),
    h("span", { class: "limits", title: exactly(stored(one)) }, when(stored(one))),
    h("span", { class: "acts" }, size(one.size)),
  );
}

export function recent() {
  const { found, busy, state } = survey(() => drives.value ?? [], () => {
    /** @type {Hit[]} */
    let newest = [];
    return {
      async *read(drive, ended) {
        for await (const objects of everything(drive.name, "", ended)) {
          const files = objects.filter((one) => !one.key.endsWith("/"));
          const hits = files.map((one) => ({ ...entryOf(one, folderAround(one.key)), drive }));
          newest = [...newest, ...hits].sort((a, b) => stored(b) - stored(a)).slice(0, SHOWN);
          yield objects.length;
        }
      },
      found: () => newest,
    };
  });
  return h(
    "section",
    { class: "table-page" },
    state,
    h("p", { class: "none soft", hidden: () => busy.value || Boolean(found.value?.length) }, "Nothing is stored yet."),
    showFor(h("ul", { class: "listing" }), found, (all) => (all ?? []).map(row)),
  );
}
