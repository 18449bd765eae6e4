/** A link opens one file or folder, so the link for a selection leads to a new folder with copies. */

import { signal } from "../../core/signal.js";
import { field } from "../../ui/dialog.js";
import { progress } from "../../ui/progress.js";
import { commonFolder } from "../download/selected.js";
import { changed } from "../listing/changes.js";
import { checked } from "../listing/names.js";
import { copyAll, isFree, removeAll } from "./carry.js";
import { checkRoom, measure } from "./copy-room.js";
import { beforeStoring } from "../sharing/following.js";
import { targetOf } from "../sharing/reach.js";
import { share } from "../sharing/share.js";
import { nameAt, noted, reload, revoke, sleeping } from "../sharing/shared.js";

/** @typedef {import("../listing/names.js").Entry} Entry */
/** @typedef {import("../sharing/reach.js").Link} Link */

/** The key for a new folder, numbered if files, links or shares have its name.
 * @param {string} bucket @param {string} prefix @param {string} name */
async function freshFolder(bucket, prefix, name) {
  const shared = [...await reload(bucket), ...sleeping(bucket)].map(targetOf);
  for (let number = 1;; number += 1) {
    const key = `${prefix}${name}${number > 1 ? ` (${number})` : ""}/`;
    if (!shared.some((target) => target.startsWith(key)) && await isFree(bucket, key)) return key;
  }
}

/** Ends the link of a folder that could not be filled, and deletes the folder and its copies.
 * @param {Link} link @param {string[]} keys */
async function discard(link, keys) {
  await revoke(link);
  noted(link, null);
  const items = keys.map((key) => ({ key, folder: key !== link.prefix && key.endsWith("/") }));
  await progress("Deleting the copies", (tell, ended) => removeAll(link.bucket, items, tell, ended));
}

/** The field for the folder's name, and `fill`, which resolves to the link. That is made first, along with its folder, so
 * that a refused link leaves nothing behind. @param {string} bucket @param {Entry[]} entries @param {string} suggested */
function album(bucket, entries, suggested) {
  const name = signal(suggested);
  const hint = "Copies go into this folder. They take space, and stay shared if you delete the originals.";
  const input = field("New folder", name, { required: true }, hint);
  const clashes = new Set(entries.map((one) => one.name)).size < entries.length; // among the hits of a search
  const prefix = commonFolder(entries.map((one) => one.key));
  const fill = async (/** @type {(key: string) => Promise<Link>} */ linkTo) => {
    const key = await freshFolder(bucket, prefix, checked(name.value));
    await checkRoom(bucket, await measure(bucket, entries));
    if (!(await beforeStoring(bucket, [key], "copy", { bucket, prefix }))) throw new Error("Nothing was shared.");
    const link = await linkTo(key);
    const steps = entries.map((one, index) => {
      const to = `${key}${clashes ? `${index + 1} ` : ""}${one.name}${one.folder ? "/" : ""}`;
      return { ...one, to, replace: true };
    });
    try {
      await progress("Copying", (tell, ended) => copyAll(bucket, bucket, steps, tell, ended), "Nothing was shared");
      if (!input.isConnected) throw new Error("Cancelled.");
      return link;
    } catch (error) {
      await discard(link, [key, ...steps.map((step) => step.to)]).catch((why) => {
        throw new Error(`The copy has stopped, and “${nameAt(bucket, key)}” could not be deleted. ${why.message}`);
      });
      throw new Error(`Nothing was shared. ${/** @type {Error} */ (error).message}`);
    } finally {
      changed(bucket, {});
    }
  };
  return { input, fill };
}

/** The Share dialog for several entries. @param {string} bucket @param {Entry} first @param {Entry[]} all */
export const shareAll = (bucket, first, all) => share(bucket, first, all, (name) => album(bucket, all, name));
