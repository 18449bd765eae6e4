/** The old versions of a file, in its details. */

import { h, show } from "../../core/dom.js";
import { exactly, size, when } from "../../core/format.js";
import { signal } from "../../core/signal.js";
import { ask, at } from "../../link/api.js";
import { sentence } from "../../link/words.js";
import { dialog } from "../../ui/dialog.js";
import { menuButton } from "../../ui/menu-button.js";
import { fail, toast } from "../../ui/toast.js";
import { download } from "../download/download.js";
import { olderVersions } from "./earlier.js";
import { beforeStoring } from "../sharing/following.js";
import { versionsFrom } from "../listing/version-pages.js";
import { removeVersions } from "./purge.js";
import { isForeign } from "../drives/received.js";

/** @typedef {import("../listing/names.js").Entry} Entry */
/** @typedef {import("../move-copy-delete/organise.js").Here} Here */
/** @typedef {import("./earlier.js").Older} Older */

const SHOWN = 50;
const SHOWN_MOST = 950;

/** Makes an old version the current one by copying it, so no version is lost.
 * @param {Here} here @param {Entry} entry @param {Older} one */
async function restore(here, entry, { bucket, key, version }) {
  if (!(await beforeStoring(here.bucket, [entry.key], "restore"))) return;
  await ask(at(bucket, "copy"), { method: "POST", json: { key, version, to_bucket: here.bucket, to_key: entry.key } })
    // Without its code, the error gets no button that leads to deleting old versions.
    .catch((error) => Promise.reject(error.code === "QuotaExceeded" ? new Error(error.message) : error));
  toast(`The old version of “${entry.name}” is restored`);
  here.changed();
}

/** @param {Here} here @param {Entry} entry @param {Older} one */
async function remove(here, entry, one) {
  const sure = await dialog(
    "Delete this version forever?",
    [h("p", {}, `“${entry.name}” as it was on ${exactly(Date.parse(one.modified))}. Nothing can bring it back.`)],
    async () => {
      const [{ error }] = await removeVersions(one.bucket, [one]);
      if (error) throw new Error(sentence(error.message, error.code));
      return true;
    },
    { does: "Delete forever", danger: true },
  );
  if (sure) here.changed();
}

/** @param {Here} here @param {Entry} entry */
export function versions(here, entry) {
  if (isForeign(here.bucket)) return "";
  const found = signal({ versions: /** @type {Older[]} */ ([]), more: false });
  const trouble = signal("");
  let most = SHOWN;
  const load = () =>
    olderVersions(here.bucket, entry.key, versionsFrom, most).then(
      (all) => ([found.value, trouble.value] = [all, ""]),
      (error) => (trouble.value = error.message),
    );
  const all = () => {
    most = SHOWN_MOST;
    load();
  };
  load();
  const row = (/** @type {Older} */ one) =>
    h(
      "li",
      {},
      h(
        "span",
        { title: exactly(Date.parse(one.modified)) },
        `Added ${when(Date.parse(one.modified))}`,
        one.key === entry.key && one.bucket === here.bucket ? "" : h("small", { class: "soft" }, `as ${one.key}`),
      ),
      h("span", { class: "soft" }, size(one.size)),
      menuButton("This version", () => [
        { name: "Download", icon: "download", run: () => download(one.bucket, [one]) },
        { name: "Restore", icon: "undo", run: () => void restore(here, entry, one).catch(fail) },
        {
          name: "Delete forever",
          icon: "bin",
          danger: true,
          run: () => void remove(here, entry, one).then(load).catch(fail),
        },
      ]),
    );
  const rest = () =>
    most === SHOWN
      ? h("button", { type: "button", class: "bare link", onclick: all }, "Show more")
      : h("p", { class: "soft" }, "There may be older ones.");
  return show(h("section", { class: "versions" }), () => {
    const head = h("h3", {}, "Old versions");
    if (trouble.value) return [head, h("p", { class: "soft" }, trouble.value)];
    const { versions, more } = found.value;
    return versions.length ? [head, h("ul", {}, ...versions.map(row)), more ? rest() : ""] : [];
  });
}
