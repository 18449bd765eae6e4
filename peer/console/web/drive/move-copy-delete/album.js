/** A link opens one file or folder, so the link for a selection leads to a new folder with copies. */

import { signal } from "../../core/signal.js";
import { object, request } from "../../link/api.js";
import { field } from "../../ui/dialog.js";
import { progress } from "../../ui/progress.js";
import { commonFolder } from "../download/selected.js";
import { changed } from "../listing/changes.js";
import { checked, folderOf } from "../listing/names.js";
import { copyAll, takenAs } from "./carry.js";
import { beforeStoring } from "../sharing/following.js";
import { targetOf } from "../sharing/reach.js";
import { share } from "../sharing/share.js";
import { reload, sleeping } from "../sharing/shared.js";

/** @typedef {import("../listing/names.js").Entry} Entry */

/** Creates a folder, numbered if files, links or shares have its name.
 * @param {string} bucket @param {string} prefix @param {string} name */
async function freshFolder(bucket, prefix, name) {
  const shared = [...await reload(bucket), ...sleeping(bucket)].map(targetOf);
  for (let number = 1;; number += 1) {
    const key = `${prefix}${name}${number > 1 ? ` (${number})` : ""}/`;
    if (shared.some((target) => target.startsWith(key)) || await takenAs(bucket, key)) continue;
    if (!(await beforeStoring(bucket, [key], "copy", { bucket, prefix }))) throw new Error("Nothing was shared.");
    await request(object(bucket, key), { method: "PUT", headers: { "if-none-match": "*" } });
    changed(bucket, { come: [folderOf(key, prefix)] });
    return key;
  }
}

/** The field for the folder's name, and `fill`, which resolves to the folder's key. After an error, `fill` uses the same
 * folder again. @param {string} bucket @param {Entry[]} entries @param {string} suggested */
function album(bucket, entries, suggested) {
  const [name, key] = [signal(suggested), signal("")];
  const hint = "Copies go into this folder. They take space, and stay shared if you delete the originals.";
  const input = field("New folder", name, { required: true, disabled: () => Boolean(key.value) }, hint);
  const clashes = new Set(entries.map((one) => one.name)).size < entries.length; // among the hits of a search
  const fill = async () => {
    key.value ||= await freshFolder(bucket, commonFolder(entries.map((one) => one.key)), checked(name.value));
    const steps = entries.map((one, index) => {
      const to = `${key.value}${clashes ? `${index + 1} ` : ""}${one.name}${one.folder ? "/" : ""}`;
      return { ...one, to, replace: true };
    });
    await progress("Copying", (tell, ended) => copyAll(bucket, bucket, steps, tell, ended));
    if (!input.isConnected) throw new Error("Cancelled.");
    return key.value;
  };
  return { input, fill };
}

/** The Share dialog for several entries. @param {string} bucket @param {Entry} first @param {Entry[]} all */
export const shareAll = (bucket, first, all) => share(bucket, first, all, (name) => album(bucket, all, name));
