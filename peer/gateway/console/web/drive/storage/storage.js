/** Storage: what takes the space, and buttons that free it. The address is `#/~storage[/BUCKET[/FOLDER...]]`. */

import { h, show } from "../../core/dom.js";
import { count, counted, size, when } from "../../core/format.js";
import { icon } from "../../core/icons.js";
import { place, to } from "../../core/route.js";
import { untracked } from "../../core/signal.js";
import { ask, at, peersNow, Problem, query, request } from "../../link/api.js";
import { forget } from "../../link/kept.js";
import { idOf, isBusy, rows } from "../../upload/queue.js";
import { reload } from "../../upload/unfinished.js";
import { each } from "../move-copy-delete/carry.js";
import { follow } from "../listing/changes.js";
import { drives, within } from "../drives/drives.js";
import { kindOf } from "../listing/kinds.js";
import { remove } from "../move-copy-delete/organise.js";
import { folderAround, folderOf } from "../listing/names.js";
import { Pasts } from "../versions/pasts.js";
import { empty, forever, frees, pastsOf } from "../versions/purge.js";
import { act, line, once, settled } from "../deleted/sized.js";
import { nameOf, survey, where } from "../listing/survey.js";
import { largest, Tally } from "./tally.js";
import { askUsage, gauge, quotas, totals, usage } from "../drives/usage.js";

/** @typedef {import("../../core/dom.js").Child} Child */
/** @typedef {import("../drives/drives.js").Drive} Drive */
/** @typedef {import("./tally.js").Kind} Kind */
/** @typedef {import("./tally.js").Upload} Upload */
/** @typedef {{tally: Tally, prefix: string, busy: () => boolean, again: () => void}} View */

const SHOWN = 10;
const ACTIVE_MS = 3_600_000;
/** @type {[Kind, string, string][]} */
const KINDS = [
  ["files", "Files", "file"],
  ["old", "Old versions", "version"],
  ["deleted", "Deleted", "file"],
  ["uploads", "Unfinished uploads", "upload"],
];

const isGone = (/** @type {unknown} */ error) => error instanceof Problem && error.code === "NoSuchUpload";

/** Adds the parts of unfinished uploads to a tally.
 * @param {Drive} drive @param {string} prefix @param {Tally} tally @param {AbortSignal} signal */
async function* weighUploads(drive, prefix, tally, signal) {
  /** @param {{key: string, upload: string, begun: string}} listed */
  const weigh = async ({ key, upload, begun }) => {
    const one = { drive, key, upload, bytes: 0, active: Date.parse(begun) };
    for (let after = 0; after !== null;) {
      const page = await ask(pathOf(one, after), { signal });
      for (const part of page.parts) {
        [one.bytes, one.active] = [one.bytes + part.size, Math.max(one.active, Date.parse(part.modified))];
      }
      after = page.next;
    }
    tally.takeUpload(one);
  };
  for (let next = {}; next;) {
    const page = await ask(at(drive.name, "uploads") + query({ prefix, ...next, limit: 100 }), { signal });
    await each(page.uploads, (one) => weigh(one).catch((error) => isGone(error) || Promise.reject(error)));
    yield page.uploads.length;
    next = page.next;
  }
}

/** Browsers resolve `.` and `..` in a path, so these keys go into the query. @param {Upload} one @param {number} [after] */
const pathOf = ({ drive, key, upload }, after) =>
  /^\.\.?$/.test(key)
    ? at(drive.name, "uploads", "") + query({ key, upload, after })
    : at(drive.name, "uploads", key) + query({ upload, after });

/** Whether this page is sending it. @param {Upload} one */
const isRunning = ({ drive, key }) =>
  untracked(() =>
    rows.value.some((row) =>
      isBusy(row) && row.bucket === drive.name && key.startsWith(row.prefix) &&
      row.files.has(key.slice(row.prefix.length))
    )
  );

/** @param {string} what @param {Upload[]} uploads */
function abort(what, uploads) {
  const active = uploads.filter((one) => peersNow() - one.active < ACTIVE_MS).length;
  const warning = `${uploads.length === 1 ? "It" : count(active)} had data within the last hour. ` +
    "A program that is still sending will fail.";
  const told = frees(uploads.length, "upload", uploads.reduce((sum, one) => sum + one.bytes, 0));
  return forever(what, active ? `${told} ${warning}` : told, (removal) =>
    each(uploads, async (one) => {
      removal.goOn();
      try {
        await request(pathOf(one), { method: "DELETE" });
        await forget(idOf({ bucket: one.drive.name, prefix: "", name: one.key }));
        removal.count(one.bytes);
      } catch (error) {
        if (error instanceof Problem && [403, 409].includes(error.status)) removal.refuse(one.key, error.message);
        else if (!isGone(error)) throw error;
      }
    }).finally(reload));
}

/** A bar with a part for each kind, as long as its share of `most`. @param {(kind: Kind) => number} bytes @param {number} most */
const bar = (bytes, most) =>
  h(
    "span",
    { class: "stack", "aria-hidden": "true" },
    ...KINDS.filter(([kind]) => bytes(kind)).map(([kind]) =>
      h("i", { class: `of-${kind}`, style: { width: `${(100 * bytes(kind)) / most}%` } })
    ),
  );

/** The four kinds, each with the button that frees all of it. `known`: the totals, while the tally is incomplete.
 * @param {View} view @param {ReturnType<typeof totals>} known */
function kinds({ tally, prefix, busy, again }, known) {
  const sums = { ...tally.sums, files: known?.files ?? tally.sums.files };
  const { old, deleted } = tally.sums;
  const idle = tally.uploads.filter((one) => !isRunning(one));
  const allOld = () =>
    forever(
      prefix ? "this folder's old versions" : "all old versions",
      `${frees(old.count, "old version", old.bytes)} The files stay as they are.`,
      async (removal) => {
        for (const [{ name }, until] of tally.until) await removal.old({ bucket: name, prefix }, until);
      },
    );
  /** @param {string} label @param {string} does @param {() => Promise<unknown>} work */
  const button = (label, does, work) =>
    h("button", { "aria-label": label, disabled: busy, onclick: once(() => settled(work(), again)) }, does);
  const buttons = {
    files: "",
    old: old.count > 0 && button("Delete all old versions", "Delete all", allOld),
    deleted: deleted.count > 0 &&
      button("Empty Deleted", "Empty", () => empty(tally.until, prefix, deleted.count, deleted.bytes)),
    uploads: idle.length > 0 &&
      button("Delete all unfinished uploads", "Delete all", () => abort("unfinished uploads", idle)),
  };
  const card = (/** @type {[Kind, string, string]} */ [kind, name, noun]) =>
    h(
      "li",
      { class: `of-${kind}` },
      h("h3", {}, kind === "deleted" ? h("a", { href: to("~deleted") }, name) : name),
      h("b", {}, size(sums[kind].bytes)),
      h("span", { class: "soft" }, counted(sums[kind].count, noun), known && kind !== "files" ? " so far" : ""),
      buttons[kind],
    );
  return [
    bar((kind) => sums[kind].bytes, known?.bytes ?? tally.bytes),
    h("ul", { class: "kinds" }, ...KINDS.map(card)),
  ];
}

/** @param {string} title @param {HTMLElement[]} lines */
const section = (title, lines) =>
  lines.length ? h("div", {}, h("h3", {}, title), h("ul", {}, ...lines.map((one) => h("li", {}, one)))) : "";

/** Deletes as the list of a folder does. @param {Drive} drive @param {import("../listing/names.js").Entry} entry @param {View} view */
function deleting({ name, versions }, entry, { busy }) {
  const here = { bucket: name, prefix: folderAround(entry.key), versions, changed: () => {} };
  return act("bin", "Delete", `“${entry.name}”`, () => remove(here, [entry]).then(busy), () => entry.folder && busy());
}

/** The largest folders, or drives. @param {View} view */
function folders(view) {
  const shown = largest(view.tally.folders, SHOWN).filter((one) => one.bytes);
  const rest = view.tally.bytes - shown.reduce((sum, one) => sum + one.bytes, 0);
  const lines = shown.map((one) => {
    const name = one.key ? nameOf(one.key) : one.drive.title;
    const href = to("~storage", one.drive.name, ...one.key.split("/").slice(0, -1));
    return line(
      one.key ? "folder" : "drive",
      h("a", { class: "name", href, title: name }, name),
      [bar((kind) => one[kind], Math.max(rest, shown[0]?.bytes ?? 0))],
      one.bytes,
      one.key && one.files ? deleting(one.drive, folderOf(one.key, folderAround(one.key)), view) : "",
    );
  });
  if (shown.length && rest) lines.push(line("more", "Everything else", [], rest));
  return section(shown[0]?.key ? "Folders" : "Drives", lines);
}

/** @param {View} view */
function files(view) {
  const lines = largest(view.tally.files, SHOWN).filter(({ key }) => !key.endsWith("/")).map(
    ({ drive, key, bytes }) => {
      const entry = { ...folderOf(key, ""), ...kindOf(key, ""), name: nameOf(key), folder: false, size: bytes };
      return line(entry.kind, entry.name, [where(drive, folderAround(key))], bytes, deleting(drive, entry, view));
    },
  );
  return section("Largest files", lines);
}

/** @param {View} view */
function versions({ tally, busy, again }) {
  const lines = largest(tally.old, SHOWN).map(({ drive, key, count, bytes, gone }) => {
    const what = `the old versions of “${nameOf(key)}”`;
    const scope = { bucket: drive.name, prefix: key, single: true };
    const work = () =>
      forever(
        what,
        `${frees(count, "old version", bytes)} The file stays as it is.`,
        (removal) => removal.old(scope, tally.until.get(drive) ?? 0),
      );
    const note = [
      h("span", {}, counted(count, "version"), gone && " under a former name"),
      where(drive, folderAround(key)),
    ];
    return line(
      "clock",
      nameOf(key),
      note,
      bytes,
      act("bin", "Delete forever", what, () => settled(work(), again), busy),
    );
  });
  return section("Largest old versions", lines);
}

/** @param {View} view */
function uploads({ tally, again }) {
  const lines = largest(tally.uploads, SHOWN).map((one) => {
    const [what, running] = [`the upload of “${nameOf(one.key)}”`, isRunning(one)];
    const state = h("span", {}, running ? "being uploaded" : `last data ${when(one.active)}`);
    const button = act("bin", "Delete forever", what, () => settled(abort(what, [one]), again), () => running);
    return line("upload", nameOf(one.key), [state, where(one.drive, folderAround(one.key))], one.bytes, button);
  });
  return section("Unfinished uploads", lines);
}

/** The way from all drives to this folder. @param {Drive | undefined} drive @param {string[]} names */
function path(drive, names) {
  const steps = drive ? [drive.title, ...names] : [];
  const links = steps.map((name, at) => ({ name, href: to("~storage", drive?.name ?? "", ...names.slice(0, at)) }));
  if (!drive || (drives.value?.length ?? 0) > 1) links.unshift({ name: "All drives", href: to("~storage") });
  const last = links.pop();
  return h(
    "nav",
    { class: "crumbs", "aria-label": "What is counted" },
    ...links.map(({ name, href }) => h("a", { href }, name)),
    h("h2", {}, last?.name),
  );
}

/** A sentence if the quota counts something else than the page has found. @param {Drive[]} scope @param {Tally} tally */
function difference(scope, tally) {
  const lines = usage.value?.buckets.filter(({ name }) => scope.some((drive) => drive.name === name)) ?? [];
  const bytes = lines.reduce((sum, one) => sum + one.bytes, 0);
  if (lines.length !== scope.length || size(bytes) === size(tally.bytes)) return "";
  return `Quotas count ${size(bytes)} at present: something is changing, or you may not list all of it.`;
}

export function storage() {
  const [, bucket, ...rest] = place.value;
  const all = drives.value ?? [];
  const drive = bucket ? all.find((one) => one.name === bucket) : all.length === 1 ? all[0] : undefined;
  const names = drive ? rest : [];
  const [scope, prefix] = [drive ? [drive] : all, names.map((name) => `${name}/`).join("")];
  const { found, busy, again, state } = survey(() => scope, () => {
    const tally = new Tally(drive ? prefix : null);
    askUsage(); // the totals that stand in for the tally may be old
    return {
      async *read(drive, ended) {
        const pasts = new Pasts();
        for await (const page of pastsOf({ bucket: drive.name, prefix }, ended, pasts)) {
          for (const one of page) tally.take(drive, one);
          if (page.some((one) => one.old.count || one.markers.length)) tally.until.set(drive, 0);
          yield page.length;
        }
        if (tally.until.has(drive)) tally.until.set(drive, pasts.newest);
        for (const one of within(drive.name, prefix)) yield* weighUploads(drive, one, tally, ended);
        if (drive === scope.at(-1)) await askUsage();
      },
      found: () => ({ tally }),
    };
  }, () => Boolean(!prefix && totals(scope)));
  follow((_, __, work) => void work.then(again, again));
  const known = () => (busy.value && !prefix ? totals(scope) : null);
  const body = () => {
    const early = known();
    const tally = found.value?.tally ?? (early && new Tally(null));
    if (!tally) return [];
    const view = { tally, prefix, busy: () => busy.value, again };
    const note = () => (busy.value || prefix ? "" : difference(scope, tally));
    return untracked(() => [
      ...kinds(view, early),
      h("p", { class: "soft", hidden: () => !note() }, note),
      h(
        "div",
        { class: "largest" },
        h("div", {}, folders(view), versions(view), uploads(view)),
        h("div", {}, files(view)),
      ),
    ]);
  };
  const quota = (/** @type {import("../drives/usage.js").Quota} */ one) => h("li", {}, h("h2", {}, one.of), gauge(one));
  return h(
    "section",
    { class: "table-page tidying", tabindex: -1, "aria-busy": () => busy.value && "true" },
    show(h("ul", { class: "quotas" }), () => quotas(...scope).map(quota)),
    h(
      "div",
      { class: "summed" },
      path(drive, names),
      h("b", {}, () => (known() ?? found.value) && size(known()?.bytes ?? found.value?.tally.bytes ?? 0)),
      drive ? h("a", { class: "button", href: to(drive.name, ...names, "") }, icon("folder"), "Open") : "",
    ),
    state,
    show(h("div", { class: "tallied" }), body),
  );
}
