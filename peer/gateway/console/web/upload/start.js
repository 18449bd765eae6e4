/** Starts the upload of chosen files. Before the first byte is sent, it asks what to do about names that exist and quotas
 * that are too small. */

import { h } from "../core/dom.js";
import { count, counted, listed, size, when } from "../core/format.js";
import { go } from "../core/route.js";
import { signal } from "../core/signal.js";
import { beside, choose, clash, kindError } from "../drive/move-copy-delete/clash.js";
import { beforeStoring } from "../drive/sharing/following.js";
import { described } from "../drive/listing/described.js";
import { folderAround } from "../drive/listing/names.js";
import { isForeign } from "../drive/drives/received.js";
import { ask, at, Problem, query } from "../link/api.js";
import { forget } from "../link/kept.js";
import { dialog } from "../ui/dialog.js";
import { toStorage } from "../ui/to-storage.js";
import { fail, toast } from "../ui/toast.js";
import { abort, arrivedOf, begun } from "./begun.js";
import { existing, lookUp, respelled } from "./names.js";
import { again as read, chosen, handlesOf, preparation, renamed, waits } from "./pick.js";
import { prepare, seemsSame, sourceOf, timeOf } from "./plan.js";
import { add, changedIn, checking, drop, ended, idOf, isBusy, rows, underWay } from "./queue.js";
import { fitting, groups, needed, roomIn } from "./room.js";
import { LARGE } from "./sizes.js";
import { explain } from "./unshared.js";

/** @typedef {import("./pick.js").Picked} Picked */
/** @typedef {import("./names.js").Found} Found */
/** @typedef {import("./plan.js").Planned} Planned */
/** The upload that another one continues. @typedef {{id: string, loose: string, steps?: import("./plan.js").Step[]}} Earlier */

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

/** Asks what is to be asked, then adds the files to the uploads. Resolves before they are sent. The new record takes the
 * place of the `earlier` one, unless the user cancels.
 * @param {string} bucket @param {string} prefix @param {Picked[]} picked @param {{earlier?: Earlier, note?: string}} [how] */
export async function upload(bucket, prefix, picked, { earlier, note } = {}) {
  const { kept, omitted } = withoutSystemFiles(picked);
  checkNames(prefix, kept);
  if (!kept.length) return;
  const record = earlier && (earlier.steps ?? []);
  const hasParts = kept.some(({ file }) => file && file.size > LARGE) || record?.some((step) => step.bytes > LARGE);
  const prepared = await prepare(kept, record, {
    look: (files) => lookAround(bucket, prefix, files),
    kindError,
    isGone: (folder) => isGone(bucket, prefix + folder),
    begun: async (paths) => (hasParts ? begunAmong(bucket, prefix, paths).catch(() => []) : []),
    askGone: (folder) => askGone(prefix + folder),
    askClash: (clashes, { files, unchanged }) => {
      const same = clashes.every(seemsSame);
      const names = clashes.map(({ one }) => one.path);
      return clash(names, files, bucket, {
        more: compared(clashes, same, unchanged),
        first: same ? "skip" : "replace",
      });
    },
    fit,
    beside,
  });
  if (!prepared) return;
  const { plan, stale } = prepared;
  const keys = plan.filter(waits).map((one) => prefix + one.path);
  if (keys.length && !(await beforeStoring(bucket, keys, "upload", { bucket, prefix }))) return;
  await Promise.allSettled(stale.map(abort)); // what remains is listed as unfinished
  for (const row of rows.value) if (idOf(row) === earlier?.id && !isBusy(row)) drop(row);
  const ids = keys.length ? add(bucket, prefix, plan, { note, loose: earlier?.loose }) : [];
  if (earlier && !ids.includes(earlier.id)) await forget(earlier.id);
  if (earlier && !keys.length) toast("Nothing is left to send");
  if (omitted.length) {
    toast(`Left out ${counted(omitted.length, "system file")}: ${listed([...new Set(omitted)].sort())}`);
  }
}

/** @param {Picked[]} picked */
const filesIn = (picked) => picked.filter((one) => one.file).length;

/** Whether a folder is known to have nothing in it. @param {string} bucket @param {string} folder */
async function isGone(bucket, folder) {
  if (!folder) return false;
  const page = await ask(at(bucket, "objects") + query({ prefix: folder, limit: 1 })).catch(() => null);
  return page?.objects.length === 0 && !page.next;
}

/** @param {string} folder */
function askGone(folder) {
  const name = folder.slice(0, -1);
  const text = "It was renamed, moved or deleted since this upload began. " +
    "To complete that folder instead, cancel, and first give it its old name and place.";
  const ways = { all: "Make the folder again, with all files", rest: "Make it again, with only the missing files" };
  return choose(`The folder “${name}” is gone`, h("p", {}, text), ways, "all");
}

/** The unfinished uploads in parts that have one of these paths.
 * @param {string} bucket @param {string} prefix @param {Set<string>} paths */
async function begunAmong(bucket, prefix, paths) {
  const pathOf = (/** @type {{key: string}} */ { key }) => key.slice(prefix.length);
  const found = await begun((one) => one.bucket === bucket && one.key.startsWith(prefix) && paths.has(pathOf(one)));
  return Promise.all(found.map(async (one) => ({ ...one, path: pathOf(one), arrived: await arrivedOf(one) })));
}

/** Asks for the room, and for what is stored under the names of these files; `spelled` has the files under those names.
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
    const paths = spelled.map((one) => one.path);
    return { spelled, ...await lookUp(prefix, paths, (after, limit) => page({ prefix, after, limit })) };
  };
  const unknown = async (/** @type {unknown} */ error) => {
    if (!(error instanceof Problem) || ![0, 403, 503].includes(error.status)) throw error;
    /** @type {Map<string, Found>} */
    const there = new Map();
    // The share of a single file allows no listing.
    const only = error.status === 403 && picked.length === 1 ? picked[0] : undefined;
    if (only) await described(bucket, prefix + only.path).then((found) => there.set(only.path, found), () => {});
    return { spelled: picked, there, blocked: new Set() };
  };
  const looking = Promise.all([stored().catch(unknown), ask("/v1/usage", until).catch(() => null)]);
  const shown = new Promise((end) => setTimeout(end, QUIET_MS));
  const files = (await Promise.race([looking, shown])) ? 0 : filesIn(picked);
  checking.value += files;
  const [found, usage] = await looking.finally(() => (checking.value -= files));
  until.signal.throwIfAborted();
  // In a drive of another, the owner's quota counts.
  return { ...found, room: usage && !isForeign(bucket) ? roomIn(usage, bucket, underWay(bucket)) : null };
}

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
 * @param {import("./plan.js").Clash[]} pairs @param {boolean} same @param {number} unchanged How many other files are left out. */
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

/** The files to send: all of them if there is room, otherwise those that the user chooses, or undefined.
 * @param {Planned[]} wanted @param {import("./room.js").Room} room @returns {Promise<Planned[] | undefined>} */
async function fit(wanted, room) {
  const bytes = wanted.reduce((sum, one) => sum + needed(one), 0);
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
    return;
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
  return going ? [...chosen.value].flatMap((one) => one.files) : undefined;
}

/** Sends the files of a row that are not stored. Asks about names that exist by now. Files that have changed are read
 * again; if the browser has kept no handles, the user chooses them again. Those that are gone or were not chosen again
 * stay in the upload, which then shows them as not stored.
 * @param {import("./queue.js").Row} row @param {string} [note] */
export async function again(row, note = "") {
  /** @type {Picked[]} */
  let picked = row.plan.filter((one) => one.file || waits(one));
  const changed = changedIn(row);
  if (changed.length) {
    const handles = handlesOf(changed);
    const fresh = handles.length ? (await read(handles)).picked : await chosen(row.folder && !row.loose);
    if (!handles.length && !fresh.length) return;
    const byPath = new Map(fresh.map((one) => [one.path, one]));
    const anew = (/** @type {Picked} */ one) => row.files.has(one.path) ? byPath.get(sourceOf(one)) : undefined;
    if (!handles.length && !picked.some(anew)) throw new Error(`That is not “${row.name}”. Choose it again.`);
    picked = picked.map((one) => ({ ...one, ...anew(one), path: one.path }));
  }
  drop(row);
  await upload(row.bucket, row.prefix, picked, { note, earlier: { id: idOf(row), loose: row.loose, steps: row.plan } });
}

ended.add(explain);
ended.add((row) => {
  if (handlesOf(changedIn(row)).length && !row.note.value) {
    again(row, "It changed while it was sent, so it started again.").catch(fail);
  }
});
