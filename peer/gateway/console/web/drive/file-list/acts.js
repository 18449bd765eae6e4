/** The actions for selected files. Menus, the bar, keys and the palette offer the same ones. */

import { fail } from "../../ui/toast.js";
import { driveNamed } from "../drives/drives.js";
import { bring, download, remove, rename, rewind, share, shareAll } from "../later.js";
import { folderAround } from "../listing/names.js";
import { isForeign, mayEdit } from "../drives/received.js";

/** @typedef {import("../listing/names.js").Entry} Entry */
/** `first`: shown even where there is little room. @typedef {import("../../ui/menu.js").Item & {first?: boolean}} Act */

/** "Go back to…" for a folder, if its drive keeps or has kept versions. @param {string} bucket @param {string} prefix @returns {Act[]} */
export function backItems(bucket, prefix) {
  const drive = driveNamed(bucket);
  const run = () => void rewind(bucket, prefix).catch(fail);
  return drive?.versions || drive?.suspended ? [{ name: "Go back to…", icon: "clock", run }] : [];
}

/** The actions for these entries. Some exist only for a single one.
 * @param {import("../move-copy-delete/organise.js").Here} here @param {Entry[]} entries @param {{open: (entry: Entry) => void, details?: (entry: Entry) => void}} page `details`: if the page shows none by itself. @returns {Act[]} */
export function actsOf(here, entries, { open, details }) {
  const [one] = entries;
  if (!one) return [];
  const alone = entries.length === 1;
  const edits = entries.every((entry) => mayEdit(here.bucket, folderAround(entry.key)));
  /** @param {() => Promise<unknown>} work */
  const run = (work) => () => void work().catch(fail);
  /** @type {(Act | false)[]} */
  const all = [
    alone && { name: "Open", icon: one.folder ? "folder" : "eye", key: "Enter", run: () => open(one) },
    { name: "Download", icon: "download", first: true, run: run(() => download(here.bucket, entries)) },
    !isForeign(here.bucket) &&
    { name: "Share", icon: "link", first: true, run: run(() => (alone ? share : shareAll)(here.bucket, one, entries)) },
    alone && edits && { name: "Rename", icon: "edit", key: "F2", run: run(() => rename(here, one)) },
    edits && { name: "Move to…", icon: "move", run: run(() => bring(here, entries, "move")) },
    { name: "Copy to…", icon: "copy", run: run(() => bring(here, entries, "copy")) },
    ...(alone && one.folder ? backItems(here.bucket, one.key) : []),
    alone && details !== undefined && { name: "Details", icon: "text", run: () => details(one) },
    edits &&
    { name: "Delete", icon: "bin", key: "Delete", danger: true, first: true, run: run(() => remove(here, entries)) },
  ];
  return all.filter((act) => act !== false);
}
