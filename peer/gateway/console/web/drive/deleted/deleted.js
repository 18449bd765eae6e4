/** Deleted: what can be restored or deleted forever, in all drives that keep old versions or did so earlier. */

import { h, show } from "../../core/dom.js";
import { each } from "../../core/each.js";
import { count, counted, exactly, size, when } from "../../core/format.js";
import { icon } from "../../core/icons.js";
import { to } from "../../core/route.js";
import { ended, signal, untracked } from "../../core/signal.js";
import { isolated } from "../../core/visible.js";
import { toast } from "../../ui/toast.js";
import { changed } from "../listing/changes.js";
import { Deletions, holds, isFolder } from "./deletions.js";
import { drives } from "../drives/drives.js";
import { beforeStoring } from "../sharing/following.js";
import { isPictured, kindOf } from "../listing/kinds.js";
import { matcher } from "../search/matcher.js";
import { entryOf, folderAround } from "../listing/names.js";
import { thumbnail } from "../preview/grid.js";
import { Pasts } from "../versions/pasts.js";
import { empty, forever, frees, pastsOf, removing } from "../versions/purge.js";
import { act, line, once, settled } from "./sized.js";
import { nameOf, survey, where } from "../listing/survey.js";
import { askUsage, totals } from "../drives/usage.js";

/** @typedef {import("../drives/drives.js").Drive} Drive */
/** @typedef {import("./deletions.js").Deletion & {drive: Drive}} Gone */
/** `until`: for each drive with deleted files, the time of the newest version that was read.
 * @typedef {{list: Gone[], files: number, bytes: number, until: Map<Drive, number>, words: string}} Found */
/** `over`: called after an action, with whether it has done all. @typedef {{busy: () => boolean, over: (one: Gone, whole: boolean) => void}} Page */

const SHOWN = 200;
const TYPED_MS = 300;

/** @param {string} words @returns {import("../listing/survey.js").Reader<Found>} */
function reader(words) {
  const wanted = matcher(words, false);
  /** @type {{drive: Drive, pasts: Pasts, deletions: Deletions}[]} */
  const read = [];
  /** @type {Promise<boolean> | undefined} */
  let asked;
  return {
    async *read(drive, ended) {
      if (await (asked ??= askUsage()) && totals([drive])?.old === 0) return;
      const [pasts, deletions] = [new Pasts(), new Deletions(words ? wanted : undefined)];
      read.push({ drive, pasts, deletions });
      for await (const page of pastsOf({ bucket: drive.name, prefix: "" }, ended, pasts)) {
        for (const one of page) deletions.take(one);
        yield page.length;
      }
    },
    found: () => ({
      list: read.flatMap(({ drive, deletions }) => deletions.list.map((one) => ({ ...one, drive })))
        .sort((a, b) => b.to - a.to),
      files: read.reduce((sum, one) => sum + one.deletions.sum.files, 0),
      bytes: read.reduce((sum, one) => sum + one.deletions.sum.bytes, 0),
      until: new Map(read.filter((one) => one.deletions.list.length).map((one) => [one.drive, one.pasts.newest])),
      words,
    }),
  };
}

/** Restore, and Delete forever. @param {Gone} one @param {string} what @param {Page} page */
function acts(one, what, page) {
  const scope = { bucket: one.drive.name, prefix: one.key, single: one.single };
  const wanted = (/** @type {import("../versions/pasts.js").Past} */ past) => holds(one, past);
  /** @param {import("../versions/purge.js").Removal | null} done */
  const over = (done) => page.over(one, Boolean(done?.removed && !done.refused && !done.spared));
  const restore = async () => {
    if (!(await beforeStoring(scope.bucket, [one.key], "restore"))) return;
    const refusal = () => `Not all of ${what} could be restored`;
    const work = removing(`Restoring ${what}`, (removal) => removal.restore(scope, wanted), refusal);
    changed(scope.bucket, {}, work);
    const done = await work;
    if (done.removed && !done.refused) toast(`${what} ${one.single || isFolder(one) ? "is" : "are"} there again`);
    else if (!done.refused) toast("Nothing was restored: it was restored, replaced or removed meanwhile");
    return done;
  };
  const remove = () => forever(what, frees(one.files, "file", one.bytes), (removal) => removal.deleted(scope, wanted));
  const partial = () => !one.single && page.busy();
  return [
    act("undo", "Restore", what, () => settled(restore(), over), partial),
    act("bin", "Delete forever", what, () => settled(remove(), over), partial),
  ];
}

/** Gives a line the thumbnail of its first file, once it is on the screen. @param {Gone} one @param {HTMLElement} made */
function pictured(one, made) {
  const entry = one.last && { ...entryOf({ content_type: "", ...one.last }, ""), version: one.last.version };
  if (!entry?.size || !isPictured(entry) || isFolder(one)) return made;
  const [box, gone] = [/** @type {HTMLElement} */ (made.firstElementChild), new AbortController()];
  const watch = new IntersectionObserver((changes) => {
    if (!changes.some((change) => change.isIntersecting)) return;
    watch.disconnect();
    thumbnail(box, one.drive.name, entry, gone.signal);
  });
  watch.observe(box);
  ended(() => gone.abort());
  return made;
}

/** @param {Gone} one @param {Page} page @param {string} [within] The folder in whose entry it is listed. @returns {HTMLElement} */
function row(one, page, within) {
  const [folder, name] = [isFolder(one), nameOf(one.key)];
  const some = !one.single && !folder;
  const what = some ? `${counted(one.files, "file")} of “${name}”` : `“${name}”`;
  const place = some ? one.key : folderAround(one.key);
  const note = within !== undefined ? [place.slice(within.length, -1).replaceAll("/", " / ")] : [
    folder ? h("span", {}, one.files ? counted(one.files, "file") : "empty") : "",
    h("span", { title: exactly(one.to) }, `deleted ${when(one.to)}`),
    where(one.drive, place),
  ];
  const drawn = folder ? "folder" : some ? "copy" : kindOf(one.key, "").kind;
  if (!one.some.length) return h("li", {}, pictured(one, line(drawn, name, note, one.bytes, ...acts(one, what, page))));
  const open = signal(false);
  const opener = h(
    "button",
    {
      class: "bare name",
      title: name,
      "aria-expanded": () => String(open.value),
      onclick: () => (open.value = !open.value),
    },
    h("span", {}, some ? `${counted(one.files, "file")} of ${isolated(name)}` : name),
    icon("back"),
  );
  const left = one.files - one.some.length;
  const files = () => [
    ...one.some.map((file) => row({ ...file, drive: one.drive }, page, one.key)),
    left ? h("li", { class: "rest soft" }, `and ${count(left)} more. Search for a name to find one of them.`) : "",
  ];
  return h(
    "li",
    {},
    pictured(one, line(drawn, opener, note, one.bytes, ...acts(one, what, page))),
    show(h("ul", { hidden: () => !open.value }), () => (open.value ? untracked(files) : [])),
  );
}

/** A search field. Calls `typed` when the typing pauses. @param {(words: string) => void} typed */
function searching(typed) {
  let timer = 0;
  ended(() => clearTimeout(timer));
  const oninput = (/** @type {Event} */ event) => {
    clearTimeout(timer);
    timer = setTimeout(typed, TYPED_MS, /** @type {HTMLInputElement} */ (event.target).value.trim());
  };
  const label = "Search deleted files";
  const input = h("input", { type: "search", placeholder: label, "aria-label": label, oninput });
  return h("label", { class: "search" }, icon("search"), input);
}

export function deleted() {
  let words = "";
  const versioned = () => (drives.value ?? []).filter((one) => one.versions || one.suspended);
  const { found, busy, again, state } = survey(versioned, () => reader(words));
  const shown = () => found.value?.list.slice(0, SHOWN) ?? [];
  const id = (/** @type {Gone} */ one) =>
    JSON.stringify([one.drive.name, one.key, one.batch, one.from, one.to, one.files, one.bytes, isFolder(one)]);
  /** @type {Page} */
  const page = {
    busy: () => busy.value,
    // A large drive takes long to read again, so that is done only if the result is not plain.
    over(one, whole) {
      const was = found.value;
      const list = was?.list.filter((other) => id(other) !== id(one)) ?? [];
      if (!was || !whole || busy.value || list.length === was.list.length || list.length === SHOWN) return again();
      found.value = { ...was, list, files: was.files - one.files, bytes: was.bytes - one.bytes };
    },
  };
  const all = () => {
    const { until, files, bytes } = /** @type {Found} */ (found.value);
    return settled(empty(until, "", files, bytes), again);
  };
  const sum = () => {
    const { files = 0, bytes = 0, words = "" } = found.value ?? {};
    if (words) return `${counted(files, "file")} found`;
    return [h("b", {}, `${counted(files, "file")}, ${size(bytes)}`), h("a", { href: to("~storage") }, "See Storage")];
  };
  const typed = (/** @type {string} */ text) => {
    words = text;
    again();
  };
  const none = () => !shown().length && !found.value?.words;
  return h(
    "section",
    { class: "table-page tidying", tabindex: -1 },
    h(
      "div",
      { class: "summed", hidden: none },
      show(h("p", {}), sum),
      searching(typed),
      h(
        "button",
        { class: "danger", disabled: () => busy.value || Boolean(found.value?.words), onclick: once(all) },
        "Empty",
      ),
    ),
    state,
    each(h("ul", { class: "gone" }), shown, id, (one) => row(one.value, page)),
    h(
      "p",
      { class: "rest soft", hidden: () => (found.value?.list.length ?? 0) <= SHOWN },
      `These are the last ${SHOWN}. Search for a name to find an earlier one.`,
    ),
    h(
      "div",
      { class: "empty", hidden: () => busy.value || !none() },
      icon("bin"),
      h("h2", {}, "Nothing here"),
      h("p", { class: "soft" }, "There are no deleted files to restore."),
    ),
  );
}
