/** Starts the upload of chosen files. Before the first byte is sent, it asks what to do about names that exist and quotas
 * that are too small. */

import { h } from "../core/dom.js";
import { count, counted, size, when } from "../core/format.js";
import { signal } from "../core/signal.js";
import { beside, clash } from "../drive/clash.js";
import { ask, at, query } from "../link/api.js";
import { forget } from "../link/kept.js";
import { dialog } from "../ui/dialog.js";
import { fail } from "../ui/toast.js";
import { existing } from "./names.js";
import { again as read, chosen, handlesOf, renamed } from "./pick.js";
import { add, arrived, changedIn, drop, ended, idOf, underWay } from "./queue.js";
import { fitting, groups, roomIn } from "./room.js";

/** @typedef {import("./pick.js").Picked} Picked */
/** @typedef {import("./names.js").Found} Found */

const SHOWN = 100;
const KEY_BYTES = 1_024;

/** Asks about names that exist and quotas that are too small, then adds the files to the uploads. Resolves before they
 * are sent. `resumed`: these files continue an earlier upload, so those that are stored already are left out.
 * `follows`: the id of an earlier row whose place this upload takes. The browser forgets that row, unless the user cancels.
 * @param {string} bucket @param {string} prefix @param {Picked[]} picked @param {{resumed?: boolean, replace?: boolean, note?: string, follows?: string}} [how] */
export async function upload(bucket, prefix, picked, { resumed = false, replace = false, note = "", follows } = {}) {
  checkNames(prefix, picked);
  if (!picked.length) return;
  const [there, usage] = await Promise.all([
    existing(
      picked.map((one) => prefix + one.path),
      (after, limit) => ask(at(bucket, "objects") + query({ prefix, after, limit })),
    ),
    ask("/v1/usage").catch(() => null), // the peers check quotas, too
  ]);
  const found = (/** @type {Picked} */ one) => there.get(prefix + one.path);
  // A folder that exists needs no question: leave it out.
  let wanted = picked.filter((one) => one.file || !found(one));
  if (resumed) wanted = wanted.filter((one) => !isSame(one, found(one)));
  const clashes = wanted.filter(found);
  if (clashes.length && !replace) {
    const same = clashes.every((one) => isSame(one, found(one)));
    const pairs = clashes.map((one) => ({ one, old: /** @type {Found} */ (found(one)) }));
    const names = clashes.map((one) => one.path);
    const way = await clash(names, wanted.length, bucket, compared(pairs, same), same ? "skip" : "replace");
    if (!way) return;
    replace = way === "replace";
    if (way === "skip") wanted = wanted.filter((one) => !found(one));
    else if (way === "both") wanted = wanted.map((one) => (found(one) ? renamed(one, beside(one.path)) : one));
  }
  if (usage && wanted.length) {
    const room = roomIn(usage, bucket, underWay(bucket));
    for (const one of wanted) room.bytes += arrived.get(`${bucket}/${prefix}${one.path}`) ?? 0;
    wanted = await fit(wanted, room);
    if (!wanted.length) return;
  }
  if (follows) forget(follows);
  if (wanted.length) add(bucket, prefix, wanted, replace, note);
}

/** Whether the stored object seems to be this file, by size and time.
 * @param {Picked} one @param {Found | undefined} there */
const isSame = ({ file }, there) =>
  there !== undefined && (!file || (file.size === there.size && file.lastModified <= Date.parse(there.modified)));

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
 * @param {{one: Picked, old: Found}[]} pairs @param {boolean} same */
function compared(pairs, same) {
  const cell = (/** @type {number} */ bytes, /** @type {number} */ at) => h("td", {}, size(bytes), h("br"), when(at));
  pairs.sort((a, b) => a.one.path.localeCompare(b.one.path, undefined, { numeric: true }));
  const rows = pairs.slice(0, SHOWN).map(({ one, old }) =>
    h(
      "tr",
      {},
      h("th", { scope: "row" }, one.path),
      cell(old.size, Date.parse(old.modified)),
      cell(one.file?.size ?? 0, one.file?.lastModified ?? 0),
    )
  );
  const head = h(
    "tr",
    {},
    ...["Name", "Here, uploaded", "New, changed"].map((name) => h("th", { scope: "col" }, name)),
  );
  return h(
    "div",
    { class: "compared", tabindex: 0, role: "group", "aria-label": "Both files of each name" },
    same ? h("p", { class: "soft" }, "Probably here already: same size, and not changed since the upload.") : "",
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
  const remedy = "Delete something with its old versions, or ask an operator for more space.";
  if (!chosen.value.size) {
    const title = all.length === 1 ? `“${all[0]?.name}” does not fit` : "None of these files fits";
    await dialog(title, [h("p", {}, told), h("p", { class: "soft" }, remedy)], () => true, { told: true });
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
      h("p", { class: "soft" }, remedy),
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
  await upload(row.bucket, row.prefix, left, { replace: row.replace, note, follows: idOf(row) });
}

ended.add((row) => {
  if (handlesOf(changedIn(row)).length && !row.note.value) {
    again(row, "It changed while it was sent, so it started again.").catch(fail);
  }
});
