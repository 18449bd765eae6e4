/** Files that are copied, cut or dragged. The system's own clipboard carries them, so another tab of the console can
 * paste them, and a paste always gives what was copied last. */

import { signal } from "../../core/signal.js";
import { fail } from "../../ui/toast.js";
import { droppedFiles } from "../../upload/pick.js";
import { upload } from "../later.js";
import { folderAround } from "../listing/names.js";
import { mayEdit } from "../drives/received.js";

/** @typedef {import("../listing/names.js").Entry} Entry */
/** `way` is "move" after a cut or a drag.
 * @typedef {{way: "move" | "copy", bucket: string, entries: Entry[]}} Carried */
/** Where files go. @typedef {{bucket: string, prefix: string}} Target */

const TYPE = "application/x-atoll-files";
/** Keys of files that were cut and not pasted yet. @type {import("../../core/signal.js").Signal<Set<string>>} */
export const cut = signal(new Set());
/** The folder from which files are dragged. While they are dragged, browsers do not tell a page what they are. */
let source = "";

/** Puts files into a clipboard or a drag: for the console, and as names for other programs.
 * @param {DataTransfer} data @param {Carried} carried */
export function putInto(data, carried) {
  data.setData(TYPE, JSON.stringify(carried));
  data.setData("text/plain", carried.entries.map((one) => one.name).join("\n"));
}

/** The files of a drive in the data; null if there are none. @param {DataTransfer} data @returns {Carried | null} */
export function filesIn(data) {
  try {
    return JSON.parse(data.getData(TYPE));
  } catch {
    return null;
  }
}

/** Begins to drag files. @param {DataTransfer} data @param {Carried} carried */
export function drag(data, carried) {
  putInto(data, carried);
  const folders = new Set(carried.entries.map((one) => folderAround(one.key)));
  source = folders.size === 1 ? `${carried.bucket}/${[...folders][0]}` : "";
}

/** Properties of an element on which files can be dropped: files of a drive are passed to `place`, files of the computer
 * are uploaded.
 * @param {Target} to @param {(carried: Carried, to: Target) => unknown} place @param {() => boolean} [able] Whether it takes anything at the moment. */
export function dropTarget(to, place, able = () => true) {
  const over = signal(false);
  const wanted = (/** @type {DragEvent} */ event) => {
    const types = event.dataTransfer?.types ?? [];
    if (event.defaultPrevented) return false; // an element inside has taken the files
    if (!able() || !mayEdit(to.bucket, to.prefix)) return false;
    return types.includes("Files") ||
      (types.includes(TYPE) && (event.ctrlKey || source !== `${to.bucket}/${to.prefix}`));
  };
  return {
    "data-over": () => over.value,
    ondragover(/** @type {DragEvent} */ event) {
      over.value = wanted(event);
      if (!over.value || !event.dataTransfer) return;
      event.preventDefault();
      if (event.dataTransfer.types.includes(TYPE)) event.dataTransfer.dropEffect = event.ctrlKey ? "copy" : "move";
    },
    ondragleave(/** @type {DragEvent} */ event) {
      const inside = /** @type {Element} */ (event.currentTarget).contains(
        /** @type {Node | null} */ (event.relatedTarget),
      );
      if (!inside) over.value = false;
    },
    ondrop(/** @type {DragEvent} */ event) {
      const data = event.dataTransfer;
      const here = over.value && wanted(event);
      over.value = false;
      if (!here || !data) return;
      event.preventDefault();
      const carried = filesIn(data);
      if (carried) place({ ...carried, way: event.ctrlKey ? "copy" : "move" }, to);
      else droppedFiles(data).then((picked) => upload(to.bucket, to.prefix, picked)).catch(fail);
    },
  };
}
