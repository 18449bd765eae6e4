/** Parts of the drive that its first view does not need. They are loaded when the page is idle (`rest`), or earlier if
 * they are used. After that the page does not depend on the peer that served it.
 *
 * Only modules of the first view import this one. The parts import each other directly. */

import { soon } from "../core/soon.js";
import { fail } from "../ui/toast.js";
import { asOneChange } from "../ui/undo.js";

/** @typedef {import("../core/dom.js").Child} Child */

/** @type {(() => Promise<unknown>)[]} */
const parts = [];
let wake = () => {};
const idle = new Promise((go) => (wake = () => go(null)));

/** A module that is loaded later.
 * @template M @param {() => Promise<M>} load */
export function part(load) {
  /** @type {M | null} */
  let its = null;
  const ready = async () => (its ??= await load());
  parts.push(ready);
  /** Calls `use` at once if the module is there, so that a dialog is open before the user's next key.
   * @template T @param {(its: M) => T | Promise<T>} use */
  const run = async (use) => await use(its ?? await ready());
  /** What `make` builds, or a placeholder for it until the module is there.
   * @param {(its: M) => Child | Child[]} make */
  const view = (make) => its ? make(its) : soon(() => ready().then((its) => () => make(its)), fail);
  /** Like `view`, for what stands beside a folder: the module is not asked for before the page is idle.
   * @param {(its: M) => Child} make @returns {Child} */
  const beside = (make) => its ? make(its) : soon(() => idle.then(ready).then((its) => () => make(its)), () => {});
  return { ready, run, view, beside };
}

const organise = part(() => import("./move-copy-delete/organise.js"));
const looks = part(() => import("./preview/preview.js"));
const grid = part(() => import("./preview/grid.js"));
const places = part(() => import("./recent.js"));
const search = part(() => import("./search/everywhere.js"));
const bin = part(() => import("./deleted/deleted.js"));
const space = part(() => import("./storage/storage.js"));
const settings = part(() => import("../buckets/own.js"));
const you = part(() => import("../you/account.js"));
const devices = part(() => import("../you/connect.js"));
const start = part(() => import("../upload/start.js"));
const uploads = part(() => import("../upload/tray.js"));
const albums = part(() => import("./move-copy-delete/album.js"));
const sharing = part(() => import("./sharing/share.js"));
const lent = part(() => import("./shared-with-me/with-me.js"));
const marking = part(() => import("./sharing/marks.js"));
const news = part(() => import("./sharing/news.js"));
const facts = part(() => import("./details/details.js"));
const totals = part(() => import("./details/total.js"));
const live = part(() => import("./listing/live.js"));
const saving = part(() => import("./download/download.js"));
const all = part(() => import("./all-drives.js"));
const whole = part(() => import("./drive-menu.js"));
const past = part(() => import("./rewind/rewind.js"));

export function rest() {
  wake();
  return Promise.all(parts.map((ready) => ready()));
}

/** @type {typeof import("./move-copy-delete/organise.js").place} */
export const place = (...given) => asOneChange(() => organise.run((its) => its.place(...given)));
/** @type {typeof import("./move-copy-delete/organise.js").newFolder} */
export const newFolder = (...given) => organise.run((its) => its.newFolder(...given));
/** @type {typeof import("./move-copy-delete/organise.js").rename} */
export const rename = (...given) => asOneChange(() => organise.run((its) => its.rename(...given)));
/** @type {typeof import("./move-copy-delete/organise.js").bring} */
export const bring = (...given) => asOneChange(() => organise.run((its) => its.bring(...given)));
/** @type {typeof import("./move-copy-delete/organise.js").remove} */
export const remove = (...given) => asOneChange(() => organise.run((its) => its.remove(...given)));
/** @type {typeof import("../upload/start.js").upload} */
export const upload = (...given) => start.run((its) => its.upload(...given));

/** @type {typeof import("./preview/preview.js").viewer} */
export const viewer = (...given) => void looks.run((its) => its.viewer(...given)).catch(fail);

/** @param {string} [bucket] */
export const connect = (bucket) => void devices.run((its) => its.connect(bucket)).catch(fail);

/** @type {typeof import("./preview/grid.js").thumbnail} */
export const thumbnail = (...given) => void grid.run((its) => its.thumbnail(...given)).catch(() => {});

/** @type {typeof import("./sharing/share.js").share} */
export const share = (...given) => sharing.run((its) => its.share(...given));
/** @type {typeof import("./move-copy-delete/album.js").shareAll} */
export const shareAll = (...given) => albums.run((its) => its.shareAll(...given));
/** @type {typeof import("./shared-with-me/with-me.js").openShared} */
export const openShared = (...given) => lent.run((its) => its.openShared(...given));
/** @type {typeof import("./download/download.js").download} */
export const download = (...given) => saving.run((its) => its.download(...given));
/** @type {typeof import("./rewind/rewind.js").rewind} */
export const rewind = (...given) => asOneChange(() => past.run((its) => its.rewind(...given)));
/** The menu of a drive; empty if its module cannot be loaded.
 * @param {Parameters<typeof import("./drive-menu.js").driveItems>} given */
export const driveItems = (...given) => whole.run((its) => its.driveItems(...given)).catch(() => []);

/** @param {Parameters<typeof import("./details/details.js").details>} given */
export const details = (...given) => facts.view((its) => its.details(...given));
/** @param {Parameters<typeof import("./details/details.js").aboutFolder>} given */
export const aboutFolder = (...given) => facts.beside((its) => its.aboutFolder(...given));
/** @param {Parameters<typeof import("./details/total.js").folderTotal>} given */
export const folderTotal = (...given) => totals.beside((its) => its.folderTotal(...given));
/** @param {import("./listing/reading.js").Reading} reading */
export const keepLive = (reading) => live.beside((its) => its.keepLive(reading));
/** @param {Parameters<typeof import("./sharing/marks.js").marks>} given */
export const marks = (...given) => marking.beside((its) => its.marks(...given));
/** @param {Parameters<typeof import("./sharing/marks.js").seenBy>} given */
export const seenBy = (...given) => marking.beside((its) => its.seenBy(...given));
/** @param {string} page */
export const dot = (page) => news.beside((its) => its.dot(page));
export const tray = () => uploads.beside((its) => its.tray());

/** @param {() => void} make */
export const allDrives = (make) => all.view((its) => its.allDrives(make));
/** @param {() => void} make */
export const noDrive = (make) => all.view((its) => its.noDrive(make));
/** @param {string} text */
export const searchPage = (text) => search.view((its) => its.searchPage(text));
export const recent = () => places.view((its) => its.recent());
export const deleted = () => bin.view((its) => its.deleted());
export const storage = () => space.view((its) => its.storage());
/** @param {string} name */
export const buckets = (name) => settings.view((its) => its.bucketsPage(name));
export const links = () => sharing.view((its) => its.links());
export const withMe = () => lent.view((its) => its.withMe());
export const account = () => you.view((its) => its.account());
