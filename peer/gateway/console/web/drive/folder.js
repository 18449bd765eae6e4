/** The page of one folder: its files, and ways to add more. */

import { addCommands } from "../core/commands.js";
import { h, show } from "../core/dom.js";
import { counted, size } from "../core/format.js";
import { icon } from "../core/icons.js";
import { isTyping, shortcut } from "../core/keys.js";
import { go, to } from "../core/route.js";
import { derived, ended, signal, untracked } from "../core/signal.js";
import { menu } from "../ui/menu.js";
import { toStorage } from "../ui/to-storage.js";
import { fail } from "../ui/toast.js";
import { chosen, droppedFiles } from "../upload/pick.js";
import { stored } from "../upload/queue.js";
import { actsOf, backItems } from "./file-list/acts.js";
import { cut, dropTarget, filesIn } from "./file-list/carried.js";
import { hasPanel } from "./file-list/chosen.js";
import { follow } from "./listing/changes.js";
import { order, sortItems } from "./file-list/columns.js";
import { drives } from "./drives/drives.js";
import { narrow } from "./file-list/files.js";
import { searchField } from "./search/field.js";
import { typeOf } from "./listing/kinds.js";
import {
  aboutFolder,
  connect,
  driveItems,
  folderTotal,
  keepLive,
  marks,
  newFolder,
  place,
  seenBy,
  upload,
} from "./later.js";
import { layoutButton } from "./file-list/layout.js";
import { openFolder } from "./listing/listing.js";
import { entryOf, folderAround, folderOf } from "./listing/names.js";
import { detailsDialog, listPage } from "./file-list/page.js";
import { isForeign, mayEdit, rootOf } from "./drives/received.js";
import { learnUsage, usage, whyFull } from "./drives/usage.js";

/** @typedef {import("./listing/names.js").Entry} Entry */
/** @typedef {import("./listing/reading.js").Reading} Reading */
/** @typedef {import("./file-list/carried.js").Target} Target */
/** @typedef {import("../ui/menu.js").Item} Item */
/** `root`: the prefix of the shared folder; "" in a drive. `title`: of that folder or the drive. `name`: of this folder.
 * @typedef {Target & {root: string, title: string, name: string}} Place */

const GATHER_MS = 250;
/** The folder that was left last, as "bucket/key". */
let left = "";

const put = (/** @type {import("./file-list/carried.js").Carried} */ carried, /** @type {Target} */ target) =>
  place(carried, target).catch(fail);

/** Adds uploaded files to the list, many at a time. @param {Reading} reading @param {Target} here */
function showUploads(reading, { bucket, prefix }) {
  /** @type {Map<string, Entry>} */
  const come = new Map();
  let timer = 0;
  const show = () => {
    timer = 0;
    const here = new Set(reading.state.value.entries.filter((one) => one.folder).map((one) => one.key));
    reading.change({ come: [...come.values()].filter((one) => !here.has(one.key)) });
    come.clear();
  };
  const tell = (/** @type {string} */ name, /** @type {string} */ key, /** @type {File | null} */ file) => {
    if (name !== bucket || !key.startsWith(prefix)) return;
    const inner = key.indexOf("/", prefix.length) + 1;
    const modified = new Date().toISOString();
    if (inner) come.set(key.slice(0, inner), folderOf(key.slice(0, inner), prefix));
    else if (file) {
      const entry = entryOf({ key, size: file.size, modified, content_type: typeOf(file), etag: "" }, prefix);
      come.set(key, { ...entry, modified: file.lastModified });
    }
    timer ||= setTimeout(show, GATHER_MS);
  };
  stored.add(tell);
  ended(() => {
    clearTimeout(timer);
    stored.delete(tell);
  });
}

/** Updates the list when something in this folder is moved, deleted or made, also by an undo after the page was left.
 * Returns whether the last such change has emptied the folder. @param {Reading} reading @param {Target} here */
function showChanges(reading, { bucket, prefix }) {
  const emptied = signal(false);
  const inside = (/** @type {string} */ key) => folderAround(key) === prefix || key === prefix;
  follow((name, { gone = [], come = [] }, work) => {
    if (name !== bucket) return;
    const change = { gone: gone.filter(inside), come: come.filter((one) => inside(one.key)) };
    if (change.gone.length + change.come.length) reading.change(change, work);
    else if (!gone.length && !come.length) reading.change({}, work); // anything may change
    else if (come.some((one) => one.key.startsWith(prefix))) work.then(() => reading.again(), () => {}); // it may lie in a new folder
    if (change.gone.length + change.come.length) emptied.value = !reading.state.value.entries.length;
  });
  return emptied;
}

/** Takes pasted files: those of a drive are copied or moved, those of the computer are uploaded. @param {Target} here */
function takePasted({ bucket, prefix }) {
  const paste = (/** @type {ClipboardEvent} */ event) => {
    const data = event.clipboardData;
    if (!data || isTyping(event.target) || document.querySelector("dialog[open]")) return;
    const carried = filesIn(data);
    if (carried) {
      cut.value = new Set();
      put(carried, { bucket, prefix });
    } else if (data.files.length) droppedFiles(data).then((picked) => upload(bucket, prefix, picked)).catch(fail);
  };
  document.addEventListener("paste", paste);
  ended(() => document.removeEventListener("paste", paste));
}

/** The path of the folder. Each folder above is a link on which files can be dropped. @param {Place} here */
function path({ bucket, prefix, root, title, name }) {
  const parts = prefix.slice(root.length).split("/").slice(0, -1);
  const above = [title, ...parts].slice(0, -1).map((one, at) => ({
    name: one,
    prefix: root + parts.slice(0, at).map((part) => `${part}/`).join(""),
  }));
  const href = (/** @type {string} */ around) => to(bucket, ...around.split("/"));
  const last = above.at(-1);
  const list = isForeign(bucket) && { name: "Shared with me", href: to("~shared") };
  const up = last ? { name: last.name, href: href(last.prefix) } : list;
  return [
    up ? h("a", { class: "up", href: up.href, "aria-label": `Up to ${up.name}` }, icon("back")) : "",
    h(
      "nav",
      { class: "crumbs", "aria-label": "Folder" },
      ...above.map((one) =>
        h("a", { href: href(one.prefix), ...dropTarget({ bucket, prefix: one.prefix }, put) }, one.name)
      ),
      h("h1", {}, name),
      marks(bucket, prefix),
    ),
  ];
}

/** Shown in an empty folder. @param {Place} here @param {(event: Event) => void} pick */
function nothing({ bucket, prefix }, pick) {
  const why = () => whyFull(bucket);
  return h(
    "div",
    { class: "empty" },
    icon("upload"),
    h("h2", {}, narrow.matches ? "Nothing here yet" : "Drop files here"),
    h("p", { class: "soft" }, narrow.matches ? "" : "Folders, too. Or paste, or choose them."),
    seenBy(bucket, prefix),
    h("button", { class: "main", disabled: () => Boolean(why()), "aria-haspopup": "menu", onclick: pick }, "Upload"),
    !prefix && !isForeign(bucket) && h("button", { onclick: () => connect(bucket) }, "Connect a phone or app"),
    h("p", { class: "wrong", hidden: () => !why() }, () => `${why()}. `, toStorage()),
  );
}

/** Shown in an empty folder that the user can only view. */
const bare = () => h("div", { class: "empty" }, icon("folder"), h("h2", {}, "Nothing here yet"));

/** Shown if the cluster has no key that begins with the folder's path. `emptied`: the user has taken its last
 * file out. @param {Place} here @param {boolean} emptied */
const missing = ({ bucket, prefix, root, title, name }, emptied) =>
  h(
    "div",
    { class: "empty", role: "status" },
    icon(emptied ? "folder" : "search"),
    h("h2", {}, emptied ? `“${name}” is empty now` : `There is no folder “${name}”`),
    h(
      "p",
      { class: "soft" },
      emptied ? "It disappears when you leave it." : "It may have been renamed, moved or deleted.",
      mayEdit(bucket, prefix) && ` An upload here ${emptied ? "keeps" : "creates"} it.`,
    ),
    h("button", { onclick: () => go(bucket, ...root.split("/")) }, `To ${title}`),
  );

/** Facts about the folder, beside the list or in a dialog.
 * @param {Reading} reading @param {Place} here @param {{value: boolean}} isMissing */
function about(reading, { bucket, prefix, name }, isMissing, isShown = hasPanel) {
  const used = () => usage.value?.buckets.find((one) => one.name === bucket);
  /** Whether the list's own files are not all that the folder holds. Folders come first. */
  const hasMore = derived(() => reading.state.value.cut || reading.state.value.entries[0]?.folder);
  const inside = () => {
    const { entries, as_of, cut } = reading.state.value;
    const files = entries.filter((one) => !one.folder);
    const folders = entries.length - files.length;
    const bytes = files.reduce((sum, one) => sum + one.size, 0);
    if (bytes > (untracked(used)?.bytes ?? bytes)) learnUsage(); // others have stored files
    const told = [
      folders && counted(folders, "folder"),
      files.length && counted(files.length, "file") + (folders || cut ? "" : ` (${size(bytes)})`),
    ];
    return as_of ? (cut ? "At least " : "") + told.filter(Boolean).join(", ") || "Nothing" : "…";
  };
  const held = () => {
    const line = used();
    return line ? `${size(line.bytes)} in all` : usage.value ? "not counted yet" : "…";
  };
  const fact = (/** @type {string} */ term, /** @type {import("../core/dom.js").Child} */ value) =>
    h("div", {}, h("dt", {}, term), h("dd", {}, value));
  return [
    h("h2", { class: "title" }, name),
    show(h("dl"), () => [
      fact("Here", inside),
      hasMore.value && isShown() && fact("Size", folderTotal(bucket, prefix, reading)),
      !isForeign(bucket) && fact("Drive", held),
    ]),
    show(
      h("div", { class: "soon" }),
      () => (isMissing.value ? "" : untracked(() => aboutFolder(bucket, prefix, reading))),
    ),
  ];
}

/** @param {string} bucket @param {string} prefix */
export function folderPage(bucket, prefix) {
  const drive = drives.value?.find((one) => one.name === bucket);
  const { prefix: root, title } = rootOf(bucket, prefix);
  const edits = mayEdit(bucket, prefix);
  const name = prefix ? (prefix.split("/").at(-2) || "(no name)") : title;
  const place = { bucket, prefix, root, title, name };
  const here = { bucket, prefix, changed: () => reading.again() };
  const { reading, close } = openFolder(bucket, prefix, order.value);
  const isMissing = derived(() => {
    const { as_of, looked, entries } = reading.state.value;
    return Boolean(prefix !== root && as_of) && !drive?.folders?.includes(prefix) && !looked && !entries.length;
  });
  const from = left.startsWith(`${bucket}/`) ? left.slice(bucket.length + 1) : "";
  ended(() => {
    left = `${bucket}/${prefix}`;
    close();
  });
  showUploads(reading, place);
  const emptied = showChanges(reading, place);
  if (edits) takePasted(place);

  const pick = (/** @type {boolean} */ whole) => () =>
    void chosen(whole).then((picked) => upload(bucket, prefix, picked)).catch(fail);
  const make = () => void newFolder(here).catch(fail);
  /** @type {() => Item[]} */
  const uploads = () => [
    { name: "Upload files", icon: "upload", run: pick(false) },
    { name: "Upload a folder", icon: "folder", run: pick(true) },
  ];
  /** @type {() => Item[]} */
  const more = () =>
    !edits ? [] : [
      { name: "New folder", icon: "new_folder", run: make },
      ...(whyFull(bucket)
        ? [{ name: "Free up space", icon: /** @type {const} */ ("pie"), run: () => go("~storage") }]
        : uploads()),
    ];
  const back = () => backItems(bucket, prefix);
  /** The details offer these, too, but narrow pages have none. @returns {Item[]} */
  const whole = () => {
    const acts = prefix ? actsOf(here, [folderOf(prefix, folderAround(prefix))], { open: () => {} }) : [];
    const items = acts.filter((one) => one.icon === "download" || one.icon === "link");
    const run = () => detailsDialog(() => about(reading, place, isMissing, () => true));
    return hasPanel() ? items : [...items, { name: "Details", icon: "text", run }];
  };
  const all = async () => [
    ...more(),
    ...whole(),
    ...sortItems(),
    ...(drive && !prefix ? await driveItems(drive, back()) : back()),
  ];
  const open = (/** @type {() => Item[] | Promise<Item[]>} */ items) => async (/** @type {Event} */ event) =>
    menu(/** @type {Element} */ (event.currentTarget), await items());
  for (
    const end of [
      shortcut("Escape", "Back", () => prefix !== root && go(bucket, ...folderAround(prefix).split("/"))),
      addCommands(() => more().map((one) => ({ ...one, group: "Do", told: name }))),
      addCommands(() => back().map((one) => ({ ...one, group: "Do", told: name, words: "rewind restore time" }))),
      addCommands((text) => {
        const run = () => go("~find", bucket, text, ...(root ? ["", root] : []));
        return text ? [{ name: `Find “${text}” in ${title}`, icon: "search", group: "Find", run }] : [];
      }),
    ]
  ) ended(end);

  const bar = () => [
    ...path(place),
    searchField(bucket, title, "", root),
    edits && h(
      "button",
      { class: "bare only-icon wide", "aria-label": "New folder", title: "New folder", onclick: make },
      icon("new_folder"),
    ),
    layoutButton(),
    h("button", { class: "bare only-icon", "aria-label": "More of this folder", onclick: open(all) }, icon("more")),
    edits && h(
      "button",
      {
        class: "main upload-here",
        disabled: () => Boolean(whyFull(bucket)),
        title: () => whyFull(bucket) || null,
        "aria-haspopup": "menu",
        onclick: open(uploads),
      },
      icon("upload"),
      "Upload",
    ),
  ];
  const below = edits && h(
    "button",
    {
      class: "main float",
      hidden: () => !reading.state.value.entries.length,
      "aria-label": "Add",
      onclick: open(more),
    },
    icon("plus"),
  );
  return untracked(() =>
    listPage({
      here,
      reading,
      name,
      from,
      bar,
      above: keepLive(reading),
      below,
      nothing:
        () => (isMissing.value ? missing(place, emptied.value) : !edits ? bare() : nothing(place, open(uploads))),
      about: () => about(reading, place, isMissing),
      ground: async (at) => menu(at, await all()),
      area: dropTarget(place, put),
    })
  );
}
