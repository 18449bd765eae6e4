/** What users do with files: make folders, rename, move, copy, delete, and undo. The list shows a change at once, and
 * takes it back if it fails. */

import { h } from "../../core/dom.js";
import { count, counted } from "../../core/format.js";
import { signal } from "../../core/signal.js";
import { joined, withoutTurns } from "../../core/visible.js";
import { object, Problem, request } from "../../link/api.js";
import { dialog, field } from "../../ui/dialog.js";
import { progress } from "../../ui/progress.js";
import { toast } from "../../ui/toast.js";
import {
  absent,
  checkOriginals,
  copyAll,
  each,
  isFree,
  removeAll,
  restoreAll,
  takenAs,
  takenByOtherKind,
  vanished,
} from "./carry.js";
import { changed } from "../listing/changes.js";
import { folderTree } from "./choose-folder.js";
import { clash, kindError } from "./clash.js";
import { checkRoom, measure } from "./copy-room.js";
import { described } from "../listing/described.js";
import { driveNamed, drives } from "../drives/drives.js";
import { beforeDelete, beforeStoring, follow } from "../sharing/following.js";
import { freshDrive } from "../drives/fresh.js";
import { confirmed, reversed, run } from "./moves.js";
import { checkSettled, look } from "./unfinished-moves.js";
import { checked, folderAround, folderOf } from "../listing/names.js";
import { editShareAt, isForeign, mayEdit, nameOfShare, received, rootOf, shareAt } from "../drives/received.js";
import { stays } from "../drives/retention.js";

/** @typedef {import("../listing/names.js").Entry} Entry */
/** @typedef {import("../file-list/carried.js").Carried} Carried */
/** @typedef {import("../file-list/carried.js").Target} Target */
/** An entry, and what it becomes. @typedef {{from: Entry, next: Entry, replace?: boolean}} Pair */
/** The folder that is shown. `changed` reads it again.
 * @typedef {{bucket: string, prefix: string, changed: () => void}} Here */

/** "“a.txt”" or "3 items". @param {Entry[]} entries */
const told = (entries) => (entries.length === 1 ? `“${entries[0]?.name}”` : counted(entries.length, "item"));

/** "Home / Papers". @param {Target} to */
function pathOf({ bucket, prefix }) {
  const root = rootOf(bucket, prefix);
  return joined([root.title, ...prefix.slice(root.prefix.length).split("/").slice(0, -1)]);
}

/** Files move among the user's own drives, or within one shared folder.
 * @param {Target} from @param {Target} to */
function mayMove(from, to) {
  if (!isForeign(from.bucket) && !isForeign(to.bucket)) return true;
  const share = editShareAt(from.bucket, from.prefix);
  return Boolean(share) && share === editShareAt(to.bucket, to.prefix);
}

/** The drives and shared folders to which files can go. @param {Target} from @param {"move" | "copy"} way */
function destinations(from, way) {
  const own = (drives.value ?? []).map(({ name, title }) => ({ bucket: name, prefix: "", title }));
  const shared = received.value
    .filter((one) => isForeign(one.bucket) && !one.key && editShareAt(one.bucket, one.prefix ?? "") === one)
    .map((one) => ({ bucket: one.bucket, prefix: one.prefix ?? "", title: nameOfShare(one) }));
  return [...own, ...shared].filter((to) => way === "copy" || mayMove(from, to));
}

/** The entry as it will be in another folder or under another name.
 * @param {Entry} entry @param {string} prefix @param {string} name @returns {Entry} */
const renamed = (entry, prefix, name) => ({ ...entry, name, key: prefix + name + (entry.folder ? "/" : "") });

/** Throws if a file and a folder would have the same name. @param {string} bucket @param {string} key */
async function checkKind(bucket, key) {
  if (await takenByOtherKind(bucket, key)) throw kindError(key.slice(folderAround(key).length));
}

/** Makes an empty folder: an object whose name ends with a slash. Other folders exist as long as something is in them.
 * @param {Here} here */
export async function newFolder(here) {
  const name = signal("");
  const made = await dialog(
    "New folder",
    [field("Name", name, { autofocus: true, required: true, autocomplete: "off" })],
    async () => {
      const key = `${here.prefix}${checked(name.value)}/`;
      if (await takenAs(here.bucket, key)) throw new Error("This folder exists already.");
      await checkKind(here.bucket, key);
      await request(object(here.bucket, key), { method: "PUT", headers: { "if-none-match": "*" } }).catch(
        (error) => {
          if (error instanceof Problem && error.status === 412) throw new Error("This folder exists already.");
          throw error;
        },
      );
      return key;
    },
    { does: "Create" },
  );
  if (made) changed(here.bucket, { come: [folderOf(made, here.prefix)] });
}

/** Asks for a new name, and moves the file or folder to it. Can be undone. @param {Here} here @param {Entry} entry */
export async function rename(here, entry) {
  checkSettled(here.bucket, [entry]);
  const name = signal(withoutTurns(entry.name));
  const around = entry.key.slice(0, entry.key.length - entry.name.length - (entry.folder ? 1 : 0));
  const to = await dialog(
    `Rename ${entry.folder ? "folder" : "file"}`,
    [field("Name", name, {
      autofocus: true,
      required: true,
      autocomplete: "off",
      spellcheck: "false",
      "data-stem": true,
    })],
    async () => {
      const next = renamed(entry, around, checked(name.value));
      if (next.key === entry.key) return next;
      const there = await takenAs(here.bucket, next.key);
      if (there && there !== entry.key) throw new Error(`“${next.name}” exists already.`);
      await checkKind(here.bucket, next.key);
      return next;
    },
    { does: "Rename" },
  );
  if (!to || to.key === entry.key) return;
  await move(
    here.bucket,
    here.bucket,
    [{ from: entry, next: to }],
    `“${entry.name}” is now called “${to.name}”`,
    "renaming",
  );
}

/** @param {Pair[]} pairs */
const stepsOf = (pairs) =>
  pairs.map(({ from, next, replace }) => ({
    key: from.key,
    to: next.key,
    folder: from.folder,
    public: from.public,
    replace,
  }));

/** Throws if an entry has vanished: lists, dialogs and the clipboard can be out of date.
 * @param {string} bucket @param {Entry[]} entries @param {string} outcome */
async function checkPresent(bucket, entries, outcome) {
  const keys = entries.map((entry) => entry.key);
  const missing = await progress("Checking the files", (_, ended) => absent(bucket, keys, ended));
  if (!missing.length) return;
  changed(bucket, {});
  throw vanished(bucket, missing, outcome);
}

/** Moves entries, unless one is locked or the user does not want the consequences.
 * @param {string} bucket @param {string} to_bucket @param {Pair[]} pairs @param {string} done Said at the end.
 * @param {"moving" | "renaming"} doing */
async function move(bucket, to_bucket, pairs, done, doing) {
  const [left, made] = [pairs.map((one) => one.from), pairs.map((one) => one.next)];
  const there = { what: told(left), bucket, to_bucket, steps: stepsOf(pairs) };
  checkSettled(bucket, left);
  if (!(await confirmed(there))) return;
  await checkPresent(bucket, left, "Nothing was changed.");
  /** @param {import("./moves.js").Move} one @param {Entry[]} gone @param {Entry[]} come @param {string} [title] */
  const go = (one, gone, come, title) => {
    const work = run(one, title);
    changed(one.bucket, { gone: gone.map(({ key }) => key) }, work);
    const former = bucket === to_bucket && gone.length === 1 ? gone[0]?.key : undefined;
    changed(one.to_bucket, { come, former }, work);
    return work;
  };
  const files = await go(there, left, made);
  if (!files) return;
  const back = reversed(there);
  const undo = back
    ? async () => {
      checkSettled(to_bucket, made);
      if (await go(back, made, left, `Undoing: ${there.what}`)) return `${doing} ${there.what}`;
    }
    : undefined;
  toast(pairs.length > 1 ? `${files} moved` : done, { undo }); // of several items, only the total is certain
}

/** Asks for a folder, and moves or copies entries into it.
 * @param {Here} here @param {Entry[]} entries @param {"move" | "copy"} way */
export async function bring(here, entries, way) {
  const from = { bucket: here.bucket, prefix: folderAround(entries[0]?.key ?? "") };
  const tops = destinations(from, way);
  const first = mayEdit(from.bucket, from.prefix) ? from : tops[0];
  if (!first) throw new Error("You have no drive to copy to. Create one first.");
  const to = signal(first);
  const wrong = signal("");
  const name = signal("");
  const does = way === "move" ? "Move" : "Copy";
  const isBrought = (/** @type {Target} */ one) =>
    one.bucket === here.bucket && entries.some(({ key }) => key === one.prefix);
  const chosen = await dialog(
    `${does} ${told(entries)}`,
    [
      folderTree(
        to,
        (error) => (wrong.value = error instanceof Error ? error.message : String(error)),
        isBrought,
        tops,
      ),
      h("p", { class: "wrong", hidden: () => !wrong.value }, () => wrong.value),
      h("p", { class: "soft", role: "status" }, () => `Into ${pathOf(to.value)}`),
      field("New folder in it", name, { autocomplete: "off", placeholder: "None" }),
    ],
    async () => {
      const prefix = to.value.prefix + (name.value.trim() ? `${checked(name.value)}/` : "");
      const target = { bucket: to.value.bucket, prefix };
      check({ way, bucket: here.bucket, entries }, target);
      if (name.value.trim() && !(await takenAs(target.bucket, prefix))) await checkKind(target.bucket, prefix);
      return target;
    },
    { does },
  );
  if (chosen) await place({ way, bucket: here.bucket, entries }, chosen);
}

/** Throws if the entries cannot go there. @param {Carried} carried @param {Target} to */
function check({ way, bucket, entries }, to) {
  if (way === "move" && !entries.every((one) => mayMove({ bucket, prefix: folderAround(one.key) }, to))) {
    throw new Error("Files move only within a folder that you may edit. Copy them instead.");
  }
  if (bucket !== to.bucket) return;
  if (way === "move" && entries.every((one) => folderAround(one.key) === to.prefix)) {
    throw new Error("They are in this folder already.");
  }
  if (entries.some((one) => one.folder && to.prefix.startsWith(one.key))) {
    throw new Error("A folder cannot go into itself.");
  }
}

/** A free name for an entry whose name is taken: `a (2).txt`, then `a (3).txt` and so on.
 * @param {Target} to @param {Entry} entry */
async function free(to, entry) {
  const dot = entry.folder ? -1 : entry.name.lastIndexOf(".");
  const cut = dot > 0 ? dot : entry.name.length;
  for (let number = 2;; number += 1) {
    const one = renamed(entry, to.prefix, `${entry.name.slice(0, cut)} (${number})${entry.name.slice(cut)}`);
    if (await isFree(to.bucket, one.key)) return one;
  }
}

/** Moves or copies files and folders that were dropped, pasted, or chosen in a dialog. Asks what to do with names that
 * exist.
 * @param {Carried} carried @param {Target} to */
export async function place(carried, to) {
  const { way, bucket, entries } = carried;
  check(carried, to);
  /** @type {Pair[]} */
  let steps = entries.map((from) => ({ from, next: renamed(from, to.prefix, from.name) }));
  const there = new Set();
  await progress("Looking for names that exist", async (tell, ended) => {
    let done = 0;
    await each(steps, async (one) => {
      ended.throwIfAborted();
      const key = await takenAs(to.bucket, one.next.key);
      if (key && key !== one.next.key && !steps.some((other) => other.next.key === key)) {
        one.next = renamed(one.from, to.prefix, key.slice(to.prefix.length, one.from.folder ? -1 : undefined));
      }
      if (key === one.next.key) there.add(one);
      else await checkKind(to.bucket, one.next.key);
      tell(done += 1, steps.length);
    });
  });
  if (there.size) {
    const again = steps.every((one) => bucket === to.bucket && one.from.key === one.next.key); // copied into the folder where it is
    const names = steps.filter((one) => there.has(one)).map((one) => one.from.name);
    const folders = steps.some((one) => there.has(one) && one.from.folder);
    const answer = again
      ? "both"
      : await clash(names, entries.length, to.bucket, { where: `in ${pathOf(to)}`, folders });
    if (!answer) return;
    if (answer === "skip") steps = steps.filter((one) => !there.has(one));
    for (const one of steps.filter((each) => there.has(each))) {
      if (answer === "both") one.next = await free(to, one.from);
      else one.replace = true;
    }
  }
  if (!steps.length) return;
  for (const { from, next } of bucket === to.bucket ? steps.filter((one) => one.replace) : []) {
    // From a/a/ up to a/, the files of a/a/a/ would replace those of a/a/ before these have left.
    const inner = from.key.startsWith(next.key) && from.key + from.key.slice(next.key.length);
    if (next.folder && from.key !== next.key && inner && await takenAs(bucket, inner)) {
      throw new Error(`“${from.name}” would replace its own files there. Rename it first.`);
    }
  }
  if (way === "copy") await copy(bucket, to.bucket, steps);
  else await move(bucket, to.bucket, steps, `${told(steps.map((one) => one.from))} moved`, "moving");
}

/** Copies entries, unless they do not fit. @param {string} bucket @param {string} to_bucket @param {Pair[]} pairs */
async function copy(bucket, to_bucket, pairs) {
  const [originals, made] = [pairs.map((one) => one.from), pairs.map((one) => one.next)];
  const [named, steps] = [told(originals), stepsOf(pairs)];
  const [prefix = "", other] = new Set(originals.map((one) => folderAround(one.key)));
  const from = other === undefined ? { bucket, prefix } : undefined;
  if (!(await beforeStoring(to_bucket, made.map((one) => one.key), "copy", from))) return;
  await checkPresent(bucket, originals, "Nothing was copied.");
  const needed = await measure(bucket, originals);
  const replaces = pairs.some((one) => one.replace);
  // Without old versions, what is replaced makes room.
  if (!replaces || driveNamed(to_bucket)?.versions) await checkRoom(to_bucket, needed);
  let copied = 0;
  const work = progress(`Copying ${named}`, (tell, ended) =>
    copyAll(bucket, to_bucket, steps, (_done, _total, key) => {
      if (!key?.endsWith("/")) tell(copied += 1, needed.files);
    }, ended));
  changed(to_bucket, { come: made }, work);
  await work.catch((error) => {
    const tally = `Only ${count(copied)} of ${counted(needed.files, "file")} copied.`;
    if (copied && copied < needed.files && error.name !== "AbortError") error.message = `${tally} ${error.message}`;
    throw error;
  });
  const undo = () => {
    const back = progress(`Undoing: ${named}`, async (tell, ended) => {
      await checkOriginals(bucket, to_bucket, steps, ended);
      const { missing } = await removeAll(to_bucket, made, tell, ended);
      if (missing.length) throw vanished(to_bucket, missing, missing.length < made.length ? "The rest is undone." : "");
      return `copying ${named}`;
    });
    changed(to_bucket, { gone: made.map((one) => one.key) }, back);
    return back;
  };
  toast(`${named} copied`, { undo: replaces ? undefined : undo });
}

/** What deleting does while versions are suspended, in words. @param {string} bucket @param {Entry[]} entries */
async function whileSuspended(bucket, [first, second]) {
  const known = first && !first.folder && !second && await described(bucket, first.key).catch(() => null);
  if (!known) return "Whatever was stored while this drive kept no old versions is gone forever.";
  return known.version === "null"
    ? "It was stored while this drive kept no old versions, so this cannot be undone."
    : "It was stored while this drive kept old versions, so you can restore it from Deleted.";
}

/** Deletes entries. Asks first only if the user cannot undo it: the drive keeps no old versions, or is another's.
 * @param {Here} here @param {Entry[]} entries */
export async function remove(here, entries) {
  const what = told(entries);
  // A move may have begun elsewhere, and the cluster does not refuse deletions during one.
  const [drive] = await Promise.all([freshDrive(here.bucket), entries.some((one) => one.folder) && look()]);
  checkSettled(here.bucket, entries);
  if (!drive.versions) {
    const number = entries.filter((one) => one.folder).length;
    const folders = number ? ` Everything in the ${number === 1 ? "folder" : "folders"} is deleted, too.` : "";
    const never = !drive.suspended;
    const [title, text] = never
      ? [`Delete ${what} forever?`, "This drive keeps no old versions, so this cannot be undone."]
      : [`Delete ${what}?`, await whileSuspended(here.bucket, entries)];
    const sure = await dialog(title, [h("p", {}, text + folders)], () => true, { does: "Delete", danger: true });
    if (!sure) return;
  }
  const owner = shareAt(here.bucket, entries[0]?.key ?? "")?.user;
  if (owner) {
    const text = h("p", {}, `This deletes for everyone. Only ${owner} can restore it.`);
    if (!(await dialog(`Delete ${what}?`, [text], () => true, { does: "Delete", danger: true }))) return;
  }
  if (!(await beforeDelete(here.bucket, entries))) return;
  const keys = entries.map((one) => one.key);
  const work = progress(
    `Deleting ${what}`,
    (tell, ended) =>
      follow(here.bucket, null, entries, async (links) => ({
        links,
        ...await removeAll(here.bucket, entries, tell, ended),
      })),
  );
  changed(here.bucket, { gone: keys }, work);
  const { links, markers, missing, sent } = await work;
  const restorable = !owner && drive.versions;
  const undo = restorable && markers?.length ? () => restore(here, markers, entries) : undefined;
  const rest = missing.length < keys.length ? "The rest is deleted." : "Nothing is left to delete here.";
  if (keys.length === 1 && links.length && !sent) toast(`${what} deleted. It had no files.`, { undo });
  else if (missing.length) toast(vanished(here.bucket, missing, rest).message, { undo, error: true });
  else if (restorable && !markers) toast(`${what} deleted. Everything stays in Deleted ${await stays(here.bucket)}.`);
  else toast(`${what} deleted`, { undo });
}

/** @param {Here} here @param {import("./carry.js").Marker[]} markers @param {Entry[]} entries */
async function restore(here, markers, entries) {
  const work = progress("Restoring", (tell, ended) => restoreAll(here.bucket, entries, markers, tell, ended));
  changed(here.bucket, { come: entries }, work);
  const [key, ...others] = await work;
  here.changed();
  const what = `“${key}”${others.length ? ` and ${counted(others.length, "other file")}` : ""}`;
  if (key) throw new Error(`Not restored: ${what}. Replaced or removed meanwhile; look in Old versions and Deleted.`);
  return `deleting ${told(entries)}`;
}
