/** "Go back to…": makes a folder or a drive what it was at an earlier time, after a preview. The peer judges each key. */

import { planned } from "../../buckets/change.js";
import { h, show } from "../../core/dom.js";
import { count, counted, DAY_MS, exactly, size } from "../../core/format.js";
import { icon } from "../../core/icons.js";
import { quoted } from "../../core/shell.js";
import { scope, signal } from "../../core/signal.js";
import { ask, at, peersNow } from "../../link/api.js";
import { sentence } from "../../link/words.js";
import { dialog, field } from "../../ui/dialog.js";
import { progress } from "../../ui/progress.js";
import { isFull } from "../../ui/to-storage.js";
import { fail, toast } from "../../ui/toast.js";
import { roomIn } from "../../upload/room.js";
import { changed } from "../listing/changes.js";
import { consequences } from "../sharing/following.js";
import { learnDrive } from "../drives/fresh.js";
import { naturally } from "../listing/names.js";
import { Audience } from "./rewind-links.js";
import { briefly, isInside, localOf, NAMED_MOST, Sum } from "./rewinding.js";
import { nameAt } from "../sharing/shared.js";
import { askUsage, usage } from "../drives/usage.js";

/** @typedef {import("./rewinding.js").Range} Range */
/** @typedef {import("./rewinding.js").Change} Change */
/** @typedef {import("../sharing/following.js").Line} Line */
/** `to`: the time, as the peer gets it. @typedef {{to: string, sum: Sum, audience: Audience, suspended: boolean}} Preview */

const TYPING_MS = 400;
const PRESETS = { "10 minutes ago": 600_000, "An hour ago": 3_600_000, "A day ago": DAY_MS, "A week ago": 7 * DAY_MS };
const SUSPENDED = "This drive keeps no old versions now. To go back, turn Versioning on in its Settings.";
const UPGRADE = "This server would remove files even if others fail to come back. Ask an operator to upgrade Atoll.";
/** The peer's reasons in the page's words, by code. @type {Record<string, string>} */
const REASONS = {
  ChangedMeanwhile: "It was changed after the preview.",
  AdditionFailed: "It stays, because another file cannot come back.",
  PastUnknown: "Its version of that time is no longer kept, so it stays as it is.",
  QuotaExceeded: "There is no room for it. Ask an operator for more.",
};
const ICONS = /** @type {const} */ ({ renamed: "edit", returns: "plus", changes: "undo", goes: "bin" });
const zoned = new Intl.DateTimeFormat(undefined, { dateStyle: "full", timeStyle: "long" });
/** The last rewind of this page, and the time just before it. */
let last = { path: "", as_of: "" };

/** A sentence of the peer, but about a drive. @param {string} text */
const local = (text) =>
  sentence(text).replace(
    /\b(the|this) bucket\b/gi,
    "$1 drive",
  );
const pathOf = (/** @type {Range} */ { bucket, prefix }) => (prefix ? `${bucket}/${prefix}` : bucket);
const titleOf = (/** @type {Range} */ { bucket, prefix }) => `“${nameAt(bucket, prefix)}”`;

/** The peer's pages. They change something only with the `as_of` of a preview.
 * @param {Range} range @param {{to: string, as_of?: string}} times @param {AbortSignal} ended @returns {AsyncGenerator<import("./rewinding.js").Page>} */
async function* pages({ bucket, prefix }, times, ended) {
  let after;
  do {
    ended.throwIfAborted();
    const json = { prefix, ...times, after };
    // A page that acts is awaited also after a stop: the peer goes on with it.
    const signal = times.as_of ? undefined : ended;
    /** @type {import("./rewinding.js").Page} */
    const page = await ask(at(bucket, "rewind"), { method: "POST", json, signal });
    yield page;
    after = page.next;
  } while (after);
}

/** @param {Range} range @param {string} to @param {(looked: number) => void} tell @param {AbortSignal} ended @returns {Promise<Preview>} */
async function preview(range, to, tell, ended) {
  const [sum, audience] = [new Sum(range), new Audience()];
  for await (const page of pages(range, { to }, ended)) {
    sum.add(page);
    await audience.add(page.changes);
    tell(sum.looked);
  }
  const [drive] = await Promise.all([ask(at(range.bucket)).then(learnDrive), audience.close(ended), askUsage()]);
  return { to, sum, audience, suspended: drive.suspended };
}

/** A name as seen from the range. @param {Range} range @param {import("./rewinding.js").Name} name */
const shown = (range, name) =>
  isInside(range, name)
    ? name.key.slice(range.prefix.length) || `${nameAt(name.bucket, name.key)}/`
    : `${nameAt(name.bucket, "")}/${name.key}`;

/** @param {Range} range @param {(Change & {files?: number, folders?: number})[]} changes @param {number} rest @param {string} label */
function names(range, changes, rest, label) {
  const note = (/** @type {Change} */ { change, renamed, error }) => {
    if (error) return REASONS[error.code] ?? sentence(error.message, error.code);
    if (!renamed || change === "changes") return "";
    return `${change === "goes" ? "back to" : "now called"} ${shown(range, renamed)}`;
  };
  const line = (/** @type {typeof changes[0]} */ one) => {
    const { files = 1, folders = 0 } = one;
    const many = files + folders > 1 ? `${briefly({ files, folders, bytes: 0 })} in ` : "";
    return h("li", {}, h("span", {}, many + shown(range, one)), h("span", { class: "soft" }, note(one)));
  };
  return h(
    "ul",
    { class: "rewound", tabindex: 0, "aria-label": label },
    ...changes.toSorted((a, b) => naturally(shown(range, a), shown(range, b))).map(line),
    rest ? h("li", { class: "soft" }, `And ${count(rest)} more.`) : "",
  );
}

const refusals = (/** @type {Sum} */ sum) => names(sum.range, sum.refusals, sum.refused - sum.refusals.length, "Files");

/** The peer's warnings, what lies outside, and whether there is room. @param {Sum} sum @returns {Line[]} */
function cautions(sum) {
  const texts = [...sum.warnings].map(local);
  if (sum.outside) texts.push(`Undoing renames changes ${counted(sum.outside, "name")} outside ${titleOf(sum.range)}.`);
  if (!sum.adds_first && sum.kinds.goes.files) texts.push(UPGRADE);
  return [...texts, ...overruns(sum)].map((text) => ["warn", text]);
}

/** @param {Sum} sum */
function overruns(sum) {
  const effect = sum.adds_first
    ? "Going back may use twice the quota, but you cannot upload while it is exceeded."
    : "What does not fit stays as it is.";
  return [...sum.added].flatMap(([bucket, bytes]) => {
    const room = usage.value && roomIn(usage.value, bucket, { bytes: 0, files: 0 });
    if (sum.refusal || !room || bytes <= room.bytes) return [];
    return [`This needs ${size(bytes)}, but ${room.of} leaves ${size(room.bytes)}. ${effect}`];
  });
}

/** @param {Preview} preview */
function findings({ sum, audience }) {
  const lines = [...cautions(sum), ...audience.lines()];
  /** @param {import("../../core/icons.js").IconName} sign @param {string} words @param {Node} list */
  const part = (sign, words, list) => h("section", {}, h("h3", {}, icon(sign), words), list);
  return [
    lines.length ? consequences(lines, NAMED_MOST) : "",
    sum.refused ? part("warn", `${counted(sum.refused, "file")} cannot go back`, refusals(sum)) : "",
    ...sum.told().map(({ kind, words, named, rest }) => part(ICONS[kind], words, names(sum.range, named, rest, words))),
  ];
}

/** @param {Preview} preview @returns {import("../../buckets/plan.js").Plan} */
function planOf({ to, sum, suspended }) {
  if (suspended) return { wrong: SUSPENDED };
  if (sum.refusal) return { wrong: local(sum.refusal) };
  if (!sum.adds_first && sum.kinds.goes.files && (sum.addition_failed || overruns(sum).length)) {
    return { wrong: "Not all files can come back." };
  }
  const [title, time] = [titleOf(sum.range), zoned.format(Date.parse(to))];
  if (!sum.changes) {
    return { wrong: sum.refused ? `Nothing can go back to ${time}.` : `Nothing in ${title} differs from ${time}.` };
  }
  const bytes = sum.kinds.returns.bytes + sum.kinds.changes.bytes;
  const says = [
    `${title} goes back to ${time}.`,
    `Today's files stay as old versions, so you can undo this.${
      bytes ? ` It takes ${size(bytes)} of your space.` : ""
    }`,
  ];
  return { says, json: null, command: `atoll rewind ${quoted(pathOf(sum.range))} --to ${to}` };
}

/** Buttons for some times, and a field for any. `choose` gets "" while the field has no whole time.
 * @param {string} before The time before the last rewind, if that was here. @param {boolean} undoing @param {(to: string, wait_ms: number) => void} choose */
function times(before, undoing, choose) {
  const text = (/** @type {number} */ ms) => new Date(ms).toISOString().replace(/\.\d+/, "");
  const UNDO = "Before the last rewind";
  const pressed = signal("");
  const oninput = () => {
    const ms = Date.parse(input.value);
    pressed.value = "";
    choose(Number.isNaN(ms) ? "" : text(ms), TYPING_MS);
  };
  const any = field("Date and time", signal(""), { type: "datetime-local", step: "1", oninput });
  const input = /** @type {HTMLInputElement} */ (any.querySelector("input"));
  const take = (/** @type {string} */ label, /** @type {string} */ to) => {
    pressed.value = label;
    input.value = localOf(Date.parse(to));
    choose(to, 0);
  };
  const button = (/** @type {string} */ label, /** @type {() => string} */ to, /** @type {number} */ place) =>
    h("button", {
      type: "button",
      autofocus: !place,
      "aria-pressed": () => String(pressed.value === label),
      onclick: () => take(label, to()),
    }, label);
  const presets = Object.entries(PRESETS).map(([label, ms], place) =>
    button(label, () => text(peersNow() - ms), place)
  );
  if (undoing) take(UNDO, before);
  const all = [before ? button(UNDO, () => before, 0) : "", ...presets];
  return [h("div", { class: "presets", role: "group", "aria-label": "Times" }, ...all), any];
}

/** Asks for a time, and shows what going back to it does. Resolves to the preview that the user has agreed to.
 * @param {Range} range @param {string} undone The time before the rewind that is to be undone. */
async function agreed(range, undone) {
  const found = signal(/** @type {Preview | null} */ (null));
  const CHOOSE = "Choose a time. You see what would change before anything does.";
  const state = signal(CHOOSE);
  let [stop, timer] = [new AbortController(), 0];
  const choose = (/** @type {string} */ to, /** @type {number} */ wait_ms) => {
    stop.abort();
    clearTimeout(timer);
    const ended = (stop = new AbortController()).signal;
    found.value = null;
    state.value = to ? "Comparing…" : CHOOSE;
    const say = (/** @type {string} */ words) => void (ended.aborted || (state.value = words));
    const look = () =>
      preview(range, to, (looked) => say(`Comparing… ${counted(looked, "name")} so far`), ended).then(
        (whole) => ended.aborted || (found.value = whole),
        (error) => say(local(error.message)),
      );
    if (to) timer = setTimeout(look, wait_ms);
  };
  const before = undone || (last.path === pathOf(range) ? last.as_of : "");
  const [look, end] = scope(() => ({
    title: `Go back in ${titleOf(range)}`,
    form: times(before, Boolean(undone), choose),
    below: show(h("div", { class: "findings" }), () => (found.value ? findings(found.value) : [])),
    does: () => found.value?.sum.does() ?? "Restore",
  }));
  const plan = () => (found.value ? planOf(found.value) : { wrong: state.value });
  return await planned(look, plan, () => Promise.resolve(found.value)).finally(() => {
    choose("", 0);
    end();
  });
}

/** Undo shows its preview first: it would also take back what was stored since.
 * @param {Range} range @param {Preview} preview */
async function act(range, { to, sum: { as_of, looked, added }, audience }) {
  const [done, title] = [new Sum(range), titleOf(range)];
  const undo = () => rewind(range.bucket, range.prefix, as_of).catch(fail);
  const work = progress(`Going back in ${title}`, (tell, ended) =>
    audience.announced(async () => {
      tell(0, looked);
      for await (const page of pages(range, { to, as_of }, ended)) {
        done.add(page);
        last = { path: pathOf(range), as_of };
        tell(done.looked, Math.max(looked, done.looked));
        if (!done.adds_first && done.addition_failed && page.next) throw new Error(UPGRADE);
      }
    }));
  for (const bucket of added.keys()) changed(bucket, {}, work);
  try {
    await work;
    const end = done.refused ? `, except for ${counted(done.refused, "file")}` : "";
    toast(`${title} is as it was on ${exactly(Date.parse(to))}${end}`, { undo, error: done.refused > 0 });
  } catch (error) {
    const stopped = error instanceof DOMException && error.name === "AbortError";
    // Without its code, the error gets no button that leads to deleting old versions.
    if (!stopped && !done.changes) throw isFull(error) ? new Error(local(/** @type {Error} */ (error).message)) : error;
    const why = stopped ? "Stopped." : /** @type {Error} */ (error).message;
    const rest = `To do the rest, go back to ${exactly(Date.parse(to))} again.`;
    toast(`${why} What was done so far stays. ${rest}`, { undo: done.changes ? undo : undefined, error: true });
  }
  if (done.refused) {
    const again = done.refusals.some((one) => one.error?.retry) && h("p", {}, "Go back to the same time to try again.");
    await dialog(`${counted(done.refused, "file")} did not go back`, [refusals(done), again], () => {}, { told: true });
  }
}

/** @param {string} bucket @param {string} prefix Of a folder; "" for the drive. @param {string} [undone] See `agreed`. @returns {Promise<void>} */
export async function rewind(bucket, prefix, undone = "") {
  const preview = await agreed({ bucket, prefix }, undone);
  if (preview) await act({ bucket, prefix }, preview);
}
