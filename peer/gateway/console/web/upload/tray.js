/** The list of uploads on the page: their progress, speed and errors, and those that were left unfinished. */

import { h, show, showFor } from "../core/dom.js";
import { count, counted, duration, size } from "../core/format.js";
import { icon } from "../core/icons.js";
import { place } from "../core/route.js";
import { derived, effect, untracked } from "../core/signal.js";
import { joined } from "../core/visible.js";
import { isForeign, rootOf } from "../drive/drives/received.js";
import { dialog } from "../ui/dialog.js";
import { toStorage } from "../ui/to-storage.js";
import { fail } from "../ui/toast.js";
import { isFile, namesRead, preparation } from "./pick.js";
import { changedIn, checking, clear, drop, isBusy, moved, pause, rate, rows, stalled, stop, waiting } from "./queue.js";
import { again } from "./start.js";
import { reload, remove, resume, unfinished } from "./unfinished.js";

/** @typedef {import("./queue.js").Row} Row */
/** @typedef {import("./unfinished.js").Unfinished} Unfinished */

const SHOWN = 50;

/** @param {Row} row */
const left = (row) => row.taken.value.length + row.failed.value.length + (row.why.value ? 1 : 0);
/** @param {number} stored @param {number} total */
const storedOf = (stored, total) => `${count(stored)} of ${counted(total, "file")} stored`;
const busy = () => rows.value.filter(isBusy);

// A list that tells only of success is closed when the user leaves the files for a page such as Storage.
effect(() => {
  const [first = ""] = place.value;
  untracked(() => {
    const isDone = rows.value.every((row) => row.state.value === "ended" && !left(row));
    if (isDone && first.startsWith("~") && first !== "~find") clear();
  });
});

function stopPreparing() {
  preparation.stop.abort();
  preparation.stop = new AbortController();
}

/** What is going on, in a few words. */
function heading() {
  const now = busy();
  if (namesRead.value) return `Reading ${count(namesRead.value)} names`;
  if (checking.value && !now.length) return `Preparing ${counted(checking.value, "file")}`;
  if (!rows.value.length) return "Unfinished uploads";
  if (!now.length) {
    const missing = rows.value.reduce((sum, row) => sum + waiting(row), 0);
    const stored = rows.value.reduce((sum, row) => sum + row.stored.value, 0);
    if (rows.value.some(left)) return missing ? `${counted(missing, "file")} not stored` : "Empty folders not stored";
    if (missing) return storedOf(stored, stored + missing);
    if (rows.value.some((row) => row.files.size)) return "Empty folders not stored";
    return rows.value.some((row) => row.total) ? `${counted(stored, "file")} stored` : "Empty folders stored";
  }
  const files = now.reduce((sum, row) => sum + waiting(row), 0);
  const bytes = now.reduce((sum, row) => sum + row.bytes - row.sent.value, 0);
  const paused = now.every((row) => row.state.value === "paused");
  const time = paused ? ", paused" : rate.value && !stalled.value ? `, ${duration(bytes / rate.value)} left` : "";
  return `Uploading ${files ? counted(files, "file") : "empty folders"}${time}`;
}

/** @param {Row} row */
function figures(row) {
  const done = row.stored.value;
  if (!row.total) return "empty";
  if (isBusy(row)) {
    return row.folder
      ? `${count(done)} of ${counted(row.total, "file")}`
      : `${size(row.sent.value)} of ${size(row.bytes)}`;
  }
  if (row.state.value === "stopped") return "stopped";
  if (row.folder) return waiting(row) ? storedOf(done, row.total) : `${counted(done, "file")} stored`;
  return done ? size(row.bytes) : "not stored";
}

/** @param {string} label @param {import("../core/icons.js").IconName} name @param {() => unknown} onclick */
const small = (label, name, onclick) =>
  h("button", { class: "bare only-icon small", "aria-label": label, title: label, onclick }, icon(name));

/** @param {Row} row */
function buttons(row) {
  if (!isBusy(row)) return small(`Remove ${row.name} from the list`, "close", () => drop(row));
  const paused = row.state.value === "paused";
  const end = () => {
    stop(row);
    setTimeout(reload, 500);
  };
  return [
    small(
      paused ? `Continue ${row.name}` : `Pause ${row.name}`,
      paused ? "play" : "pause",
      () => pause(!paused, [row]),
    ),
    small(`Stop ${row.name}`, "close", end),
  ];
}

/** Whether a file has changed and the user must choose it again, because the browser has no handle. @param {Row} row */
const mustChoose = (row) => changedIn(row).some((one) => !one.handle);

/** Notes on a row, and a button for what can be done. @param {Row} row */
function notes(row) {
  const [taken, failed, why] = [row.taken.value, row.failed.value, row.why.value];
  const act = (/** @type {string} */ does) =>
    h("button", { onclick: () => void again(row).catch(fail).finally(reload) }, does);
  return [
    row.note.value ? h("p", { class: "soft" }, row.note.value) : "",
    why ? h("p", { class: "wrong" }, why) : "",
    why && row.full && !isForeign(row.bucket) ? h("p", {}, toStorage()) : "",
    ...failed.slice(0, 3).map((one) => h("p", { class: "wrong" }, row.folder ? `${one.path}: ${one.why}` : one.why)),
    failed.length > 3 ? h("p", { class: "wrong" }, `and ${counted(failed.length - 3, "more file")}`) : "",
    taken.length && !isBusy(row)
      ? h(
        "p",
        { class: "soft" },
        taken.length === 1 ? "This name exists already." : `${count(taken.length)} names exist already.`,
      )
      : "",
    isBusy(row)
      ? ""
      : taken.length
      ? act("Decide")
      : left(row)
      ? act(mustChoose(row) ? "Choose it again" : "Try again")
      : "",
  ];
}

/** @param {Row} row */
function line(row) {
  const share = () => Math.round((100 * row.sent.value) / (row.bytes || 1));
  const meter = h(
    "div",
    {
      class: "meter",
      role: "progressbar",
      "aria-label": row.name,
      "aria-valuemin": 0,
      "aria-valuemax": 100,
      "aria-valuenow": share,
      hidden: () => !isBusy(row),
    },
    h("i", { style: () => ({ width: `${share()}%` }) }),
  );
  const state = () => (isBusy(row) ? "runs" : left(row) ? "failed" : row.state.value === "stopped" ? "" : "stored");
  return h(
    "li",
    { class: () => `upload ${state()}` },
    show(h("span", { class: "of" }), () => {
      const now = state();
      return icon(now === "stored" ? "check" : now === "failed" ? "warn" : row.folder ? "folder" : "file");
    }),
    h("span", { class: "name", title: row.name }, row.name),
    h("span", { class: "soft" }, () => figures(row)),
    show(h("span", { class: "acts" }), () => buttons(row)),
    meter,
    show(h("div", { class: "notes" }), () => notes(row)),
  );
}

/** @param {Unfinished} one */
function figuresOf({ folder, steps, files, arrived, bytes }) {
  if (!folder) return `${size(arrived.value)} of ${size(bytes)}`;
  const stored = steps?.filter((step) => step.state === "stored" && isFile(step)).length;
  return stored ? storedOf(stored, files) : `${counted(files, "file")} in all`;
}

/** The path of the folder that an upload goes to. @param {Unfinished} one */
function destinationOf({ bucket, prefix }) {
  const root = rootOf(bucket, prefix);
  return joined([root.title, ...prefix.slice(root.prefix.length).split("/").slice(0, -1)]);
}

/** @param {Unfinished} one */
function lineOf(one) {
  const end = () =>
    dialog(
      `Remove the upload of “${one.name}”?`,
      [h("p", {}, one.folder ? "Files that are stored stay." : "What has arrived of it is deleted.")],
      () => remove(one),
      { does: "Remove", danger: true },
    );
  return h(
    "li",
    { class: "upload" },
    h("span", { class: "of" }, icon(one.folder ? "folder" : "file")),
    h("span", { class: "name", title: one.name }, one.name),
    h("span", { class: "soft" }, () => figuresOf(one)),
    h("span", { class: "acts" }, small(`Remove the upload of ${one.name}`, "close", end)),
    h(
      "div",
      { class: "notes" },
      h("p", { class: "soft" }, () => `To ${destinationOf(one)}`),
      h(
        "button",
        { onclick: () => void resume(one).catch(fail) },
        one.handles.length ? "Continue" : "Choose it again to continue",
      ),
    ),
  );
}

/** Counts the entries that a list does not show. @param {{value: unknown[]}} list */
const more = (list) =>
  h(
    "p",
    { class: "soft", hidden: () => list.value.length <= SHOWN },
    () => `and ${count(list.value.length - SHOWN)} more`,
  );

export function tray() {
  const any = () => rows.value.length + unfinished.value.length + namesRead.value + checking.value > 0;
  const preparing = derived(() => namesRead.value > 0 || (checking.value > 0 && !busy().length));
  const tools = () => {
    const now = busy();
    if (preparing.value) return [h("button", { onclick: stopPreparing }, "Stop")];
    if (!rows.value.length) return [];
    const paused = now.length > 0 && now.every((row) => row.state.value === "paused");
    const end = () => {
      stopPreparing();
      clear();
      setTimeout(reload, 500);
    };
    return [
      now.length ? small(paused ? "Continue" : "Pause", paused ? "play" : "pause", () => pause(!paused)) : "",
      small(now.length ? "Stop all uploads" : "Close", "close", end),
    ];
  };
  const speed =
    () => (busy().some((row) => row.state.value === "runs") && rate.value && !stalled.value
      ? `${size(rate.value)}/s`
      : "");
  const told = () => [
    stalled.value
      ? h("p", { class: "saved waits" }, icon("clock"), `Waiting for the server; continues by itself. ${stalled.value}`)
      : "",
    moved.value ? h("p", { class: "saved" }, icon("check"), moved.value) : "",
  ];
  return h(
    "section",
    { class: "tray", "aria-label": "Uploads", hidden: () => !any() },
    h(
      "header",
      {},
      h("h2", {}, heading),
      h("span", { class: "soft" }, speed),
      show(h("span", { class: "acts" }), tools),
    ),
    show(h("div", { class: "told", role: "status" }), told),
    showFor(h("ul", {}), rows, (all) => all.slice(0, SHOWN).map(line)),
    more(rows),
    h("h2", { class: "left", hidden: () => !rows.value.length || !unfinished.value.length }, "Unfinished"),
    showFor(h("ul", {}), unfinished, (all) => all.slice(0, SHOWN).map(lineOf)),
    more(unfinished),
  );
}
