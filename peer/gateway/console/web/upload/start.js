/** Starts the upload of chosen files. Before the first byte is sent, it asks what to do about names that exist and quotas
 * that are too small. */

import { h } from "../core/dom.js";
import { count, counted, listed, size, when } from "../core/format.js";
import { go } from "../core/route.js";
import { signal } from "../core/signal.js";
import { beside, clash } from "../drive/move-copy-delete/clash.js";
import { beforeStoring } from "../drive/sharing/following.js";
import { folderAround } from "../drive/listing/names.js";
import { isForeign } from "../drive/drives/received.js";
import { ask, at, Problem, query } from "../link/api.js";
import { forget } from "../link/kept.js";
import { dialog } from "../ui/dialog.js";
import { toStorage } from "../ui/to-storage.js";
import { fail, toast } from "../ui/toast.js";
import { existing, isUnchanged, respelled } from "./names.js";
import { again as read, chosen, handlesOf, preparation, renamed } from "./pick.js";
import { add, arrived, changedIn, checking, drop, ended, idOf, underWay } from "./queue.js";
import { fitting, groups, roomIn } from "./room.js";
import { explain } from "./unshared.js";

/** @typedef {import("./pick.js").Picked} Picked */
/** @typedef {import("./names.js").Found} Found */

const SHOWN = 100;
const KEY_BYTES = 1_024;
/** For this long the list of uploads does not say that names are being looked up. */
const QUIET_MS = 500;
/** What macOS and Windows leave in folders. A file that was chosen by itself has no slash in its path. */
const SYSTEM_FILE = /\/(\.DS_Store|\._[^/]+|Thumbs\.db|desktop\.ini)$/i;

/** A folder that holds nothing else is kept, as an empty one. @param {Picked[]} picked */
function withoutSystemFiles(picked) {
  const kept = picked.filter((one) => !SYSTEM_FILE.test(one.path));
  const omitted = picked.filter((one) => SYSTEM_FILE.test(one.path));
  const emptied = new Map(omitted.map((one) => [folderAround(one.path), one.handle]));
  for (const { path } of kept) {
    for (let folder = path; folder && emptied.size; folder = folderAround(folder)) emptied.delete(folder);
  }
  for (const [path, handle] of emptied) kept.push({ path, file: null, handle });
  return { kept, omitted: omitted.map(({ path }) => path.slice(folderAround(path).length).replace(/^\._.*/s, "._*")) };
}

/** Asks about names that exist and quotas that are too small, then adds the files to the uploads. Resolves before they
 * are sent. `resumed`: these files continue an earlier upload, so those that are stored already are left out.
 * `follows`: the id of an earlier row whose place this upload takes. The browser forgets that row, unless the user cancels.
 * `whole`: how many files that row had. After another interruption, the user must choose all of them again.
 * @param {string} bucket @param {string} prefix @param {Picked[]} picked @param {{resumed?: boolean, replace?: boolean, note?: string, follows?: string, whole?: number}} [how] */
export async function upload(bucket, prefix, picked, how = {}) {
  const { resumed = false, note = "", follows, whole } = how;
  let { replace = false } = how;
  const { kept, omitted } = withoutSystemFiles(picked);
  checkNames(prefix, kept);
  if (!kept.length) return;
  const [{ spelled, there }, usage] = await lookAround(bucket, prefix, kept);
  const found = (/** @type {Picked} */ one) => there.get(prefix + one.path);
  // A folder that exists needs no question: leave it out.
  let wanted = spelled.filter((one) => one.file || !found(one));
  if (resumed) wanted = wanted.filter((one) => !isSame(one, found(one)));
  if (resumed && !wanted.length) toast("All of it is stored already");
  if (wanted.some(found) && !replace) {
    const same = wanted.filter(found).every((one) => isSame(one, found(one)));
    const total = wanted.length;
    // "Replace" is for the files that differ. Only if none does, the user may want the others sent again.
    if (!same) wanted = wanted.filter((one) => !(found(one)?.changed && isSame(one, found(one))));
    const pairs = wanted.filter(found).map((one) => ({ one, old: /** @type {Found} */ (found(one)) }));
    const names = pairs.map(({ one }) => one.path);
    const table = compared(pairs, same, total - wanted.length);
    const way = await clash(names, filesIn(wanted), bucket, { more: table, first: same ? "skip" : "replace" });
    if (!way) return;
    replace = way === "replace";
    if (way === "skip") wanted = wanted.filter((one) => !found(one));
    else if (way === "both") wanted = wanted.map((one) => (found(one) ? renamed(one, beside(one.path)) : one));
  }
  if (usage && wanted.length && !isForeign(bucket)) { // there the owner's quota counts
    const room = roomIn(usage, bucket, underWay(bucket));
    for (const one of wanted) room.bytes += arrived.get(`${bucket}/${prefix}${one.path}`) ?? 0;
    wanted = await fit(wanted, room);
    if (!wanted.length) return;
  }
  const keys = wanted.map((one) => prefix + one.path);
  if (keys.length && !(await beforeStoring(bucket, keys, "upload", { bucket, prefix }))) return;
  if (follows) forget(follows);
  if (wanted.length) add(bucket, prefix, wanted, replace, note, whole);
  if (omitted.length) {
    toast(`Left out ${counted(omitted.length, "system file")}: ${listed([...new Set(omitted)].sort())}`);
  }
}

/** @param {Picked[]} picked */
const filesIn = (picked) => picked.filter((one) => one.file).length;

/** Asks for the usage, and for what is stored under the names of these files; `spelled` has the files under those names.
 * If the cluster cannot answer, or a policy refuses, nothing is found.
 * The upload then waits in the list, and the peers refuse what would
 * replace a file or exceed a quota.
 * @param {string} bucket @param {string} prefix @param {Picked[]} picked */
async function lookAround(bucket, prefix, picked) {
  const until = { signal: preparation.stop.signal };
  const page = (/** @type {Parameters<typeof query>[0]} */ asked) => ask(at(bucket, "objects") + query(asked), until);
  const among = async (/** @type {string} */ folder, /** @type {string[]} */ names) => {
    const start = prefix + folder;
    const found = await existing(names.map((name) => start + name), async (after, limit) => {
      const { objects, prefixes, next } = await page({ prefix: start, delimiter: "/", after, limit });
      return { objects: [...objects, ...prefixes.map((/** @type {string} */ key) => ({ key }))], next };
    });
    return new Set(names.filter((name) => found.has(start + name)));
  };
  const stored = async () => {
    const other = await respelled(picked.map((one) => one.path), among);
    const spelled = picked.map((one) => (other.has(one.path) ? renamed(one, other.get(one.path) ?? "") : one));
    const keys = spelled.map((one) => prefix + one.path);
    return { spelled, there: await existing(keys, (after, limit) => page({ prefix, after, limit })) };
  };
  const unknown = (/** @type {unknown} */ error) => {
    if (!(error instanceof Problem) || ![0, 403, 503].includes(error.status)) throw error;
    return { spelled: picked, there: /** @type {Map<string, Found>} */ (new Map()) };
  };
  const looking = Promise.all([stored().catch(unknown), ask("/v1/usage", until).catch(() => null)]);
  const shown = new Promise((end) => setTimeout(end, QUIET_MS));
  const files = (await Promise.race([looking, shown])) ? 0 : filesIn(picked);
  checking.value += files;
  const found = await looking.finally(() => (checking.value -= files));
  until.signal.throwIfAborted();
  return found;
}

/** Whether the stored object seems to be this file. Without a time of its own, it must have been stored after the file's
 * last change.
 * @param {Picked} one @param {Found | undefined} there */
function isSame({ file }, there) {
  if (!there || !file) return there !== undefined;
  if (there.changed) return isUnchanged(file, there);
  return file.size === there.size && file.lastModified <= timeOf(there);
}

/** @param {Found} there */
const timeOf = (there) => Date.parse(there.changed ?? there.stored ?? there.modified);

/** Throws if a name is longer than the cluster takes. @param {string} prefix @param {Picked[]} picked */
function checkNames(prefix, picked) {
  const bytes = new TextEncoder();
  const long = picked.find((one) => {
    const length = prefix.length + one.path.length;
    return 3 * length > KEY_BYTES && bytes.encode(prefix + one.path).length > KEY_BYTES;
  });
  if (long) throw new Error(`“${long.path.slice(0, 60)}…” is too long: a name with its folders can have 1,024 bytes.`);
}

/** A table with the size and time of the existing and the new file of each name.
 * @param {{one: Picked, old: Found}[]} pairs @param {boolean} same @param {number} unchanged How many other files are left out. */
function compared(pairs, same, unchanged) {
  const cell = (/** @type {number} */ bytes, /** @type {number} */ at) => h("td", {}, size(bytes), h("br"), when(at));
  pairs.sort((a, b) => a.one.path.localeCompare(b.one.path, undefined, { numeric: true }));
  const rows = pairs.slice(0, SHOWN).map(({ one, old }) =>
    h(
      "tr",
      {},
      h("th", { scope: "row" }, one.path),
      cell(old.size, timeOf(old)),
      cell(one.file?.size ?? 0, one.file?.lastModified ?? 0),
    )
  );
  const head = h(
    "tr",
    {},
    ...["Name", "Here", "New"].map((name) => h("th", { scope: "col" }, name)),
  );
  return h(
    "div",
    { class: "compared", tabindex: 0, role: "group", "aria-label": "Both files of each name" },
    same ? h("p", { class: "soft" }, "Probably here already: same size, and not changed since.") : "",
    unchanged
      ? h("p", { class: "soft" }, `Not sent again: ${counted(unchanged, "file")} of the same size and time.`)
      : "",
    h("table", {}, h("thead", {}, head), h("tbody", {}, ...rows)),
    pairs.length > SHOWN ? h("p", { class: "soft" }, `and ${count(pairs.length - SHOWN)} more`) : "",
  );
}

/** The files to send: all of them if there is room, otherwise those that the user chooses.
 * @param {Picked[]} wanted @param {import("./room.js").Room} room @returns {Promise<Picked[]>} */
async function fit(wanted, room) {
  const bytes = wanted.reduce((sum, one) => sum + (one.file?.size ?? 0), 0);
  if (bytes <= room.bytes && wanted.length <= room.files) return wanted;
  const few = bytes <= room.bytes;
  const told = few
    ? `${counted(wanted.length, "file")}, and ${room.of} has room for ${count(room.files)} more.`
    : `${wanted.length === 1 ? "It needs" : "They need"} ${size(bytes)}, and ${
      size(room.bytes)
    } of ${room.of} are left.`;
  const all = groups(wanted);
  const chosen = signal(fitting(all, room));
  const counts = "Deleted files and old versions count, too.";
  if (!chosen.value.size) {
    const title = all.length === 1 ? `“${all[0]?.name}” does not fit` : "None of these files fits";
    const words = [h("p", {}, told), h("p", { class: "soft" }, `${counts} An operator can give you more room.`)];
    if (await dialog(title, words, () => true, { does: "Free up space" })) go("~storage");
    return [];
  }
  const sum = () => [...chosen.value].reduce((total, one) => total + one.bytes, 0);
  const number = () => [...chosen.value].reduce((total, one) => total + one.files.length, 0);
  const fits = () => sum() <= room.bytes && number() <= room.files;
  const choice = (/** @type {(typeof all)[number]} */ group) =>
    h(
      "label",
      { class: "choice" },
      h("input", {
        type: "checkbox",
        checked: chosen.value.has(group),
        onchange: () => {
          const next = new Set(chosen.value);
          if (!next.delete(group)) next.add(group);
          chosen.value = next;
        },
      }),
      h("span", { class: "name" }, group.name),
      h("span", { class: "soft" }, size(group.bytes)),
    );
  const going = await dialog(
    "Not everything fits",
    [
      h("p", {}, told, " Choose what to upload."),
      h("div", { class: "fitting" }, ...all.map(choice)),
      h(
        "p",
        { class: () => (fits() ? "soft" : "wrong"), role: "status" },
        () => few ? `${counted(number(), "file")} of ${count(room.files)}` : `${size(sum())} of ${size(room.bytes)}`,
      ),
      h("p", { class: "soft" }, `${counts} `, toStorage(), ", or ask an operator for more."),
    ],
    () => true,
    { does: "Upload these", ready: () => chosen.value.size > 0 && fits() },
  );
  return going ? [...chosen.value].flatMap((one) => one.files) : [];
}

/** Sends the files of a row that are not stored. Asks about names that exist by now. Files that have changed are read
 * again; if the browser has kept no handles, the user chooses them again. Those that are gone or were not chosen again
 * stay in the upload, which then shows them as not stored.
 * @param {import("./queue.js").Row} row @param {string} [note] */
export async function again(row, note = "") {
  let left = [...row.files.values()];
  const changed = changedIn(row);
  if (changed.length) {
    const handles = handlesOf(changed);
    const fresh = handles.length ? (await read(handles)).picked : await chosen(row.folder && !row.loose);
    if (!handles.length && !fresh.length) return;
    const byPath = new Map(fresh.map((one) => [one.path, one]));
    const anew = (/** @type {Picked} */ one) => byPath.get(one.source ?? one.path);
    if (!handles.length && !left.some(anew)) throw new Error(`That is not “${row.name}”. Choose it again.`);
    left = left.map((one) => ({ ...one, ...anew(one), path: one.path }));
  }
  drop(row);
  await upload(row.bucket, row.prefix, left, { replace: row.replace, note, follows: idOf(row), whole: row.whole });
}

ended.add(explain);
ended.add((row) => {
  if (handlesOf(changedIn(row)).length && !row.note.value) {
    again(row, "It changed while it was sent, so it started again.").catch(fail);
  }
});
