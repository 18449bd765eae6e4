/** The menu of a whole drive. */

import { h } from "../core/dom.js";
import { go } from "../core/route.js";
import { signal } from "../core/signal.js";
import { dialog, field } from "../ui/dialog.js";
import { progress } from "../ui/progress.js";
import { fail, toast } from "../ui/toast.js";
import { connect } from "../you/connect.js";
import { renameDrive } from "../you/drives.js";
import { removeDrive } from "./move-copy-delete/carry.js";
import { loadDrives } from "./drives/load.js";
import { share } from "./sharing/share.js";
import { folderOf } from "./listing/names.js";

/** @typedef {import("./drives/drives.js").Drive} Drive */
/** @typedef {import("../ui/menu.js").Item} Item */

/** Deletes a drive. The user must type its name first, because it cannot be restored.
 * @param {{name: string, title: string}} drive */
export async function askAndRemove({ name, title }) {
  const typed = signal("");
  const sure = await dialog(
    `Delete the drive “${title}”?`,
    [
      h("p", {}, "Everything in it goes, with all old versions and links. Nothing can bring it back."),
      field(`Type ${title}`, typed, {
        autofocus: true,
        autocomplete: "off",
        autocapitalize: "none",
        spellcheck: "false",
      }),
    ],
    () => true,
    { does: "Delete forever", danger: true, ready: () => typed.value.trim() === title },
  );
  if (!sure) return;
  go();
  await progress(`Deleting the drive “${title}”`, (tell, ended) => removeDrive(name, tell, ended)).finally(loadDrives);
  toast(`The drive “${title}” is deleted`);
}

/** @param {Drive} drive @param {Item[]} back Its "Go back to…", if it has one. @returns {Item[]} */
export const driveItems = (drive, back) => [
  {
    name: "Share the drive",
    icon: "link",
    run: () => void share(drive.name, { ...folderOf("", ""), name: drive.title }).catch(fail),
  },
  { name: "Connect a phone or app", icon: "key", run: () => void connect(drive.name).catch(fail) },
  ...back,
  { name: "Settings", icon: "settings", run: () => go("~buckets", drive.name) },
  { name: "Rename the drive", icon: "edit", run: () => void renameDrive(drive).catch(fail) },
  { name: "Delete the drive", icon: "bin", danger: true, run: () => void askAndRemove(drive).catch(fail) },
];
