/** The rows and forms for how a bucket keeps its files: versioning, object lock, encryption, compression. */

import { counted, size } from "../core/format.js";
import { signal } from "../core/signal.js";
import { howLong } from "../drive/drives/retention.js";
import { encrypts } from "../link/api.js";
import { field } from "../ui/dialog.js";
import { oneOf, only, pair, PLAIN } from "../ui/fields.js";
import { choice } from "../you/choice.js";
import { change } from "./change.js";
import { lossesIfSuspended } from "./expiry.js";
import { NOT_KNOWN } from "./known.js";
import { atoll, NOTHING, numberIn, same } from "./plan.js";

/** @typedef {import("./change.js").Shown} Shown */
/** @typedef {import("./known.js").Known} Known */

/** How long old versions stay, in words that follow "stays". @param {Known} known */
const stays = ({ set }) => ("lifecycle" in set ? howLong(set.lifecycle?.rules ?? []) : "as an old version");

/** @param {Known} known */
function versioningWords(known) {
  const { versioning, lock } = known.bucket;
  if (versioning === "enabled") {
    return `On. What is deleted or replaced stays ${stays(known)}.${lock ? " Object lock keeps it on." : ""}`;
  }
  return versioning === "off"
    ? "Off. What is deleted or replaced is gone."
    : "Suspended. Old versions stay, but no new ones are kept.";
}

/** @param {Shown} shown */
function editVersioning(shown) {
  const on = shown.known.value.bucket.versioning !== "enabled";
  const look = {
    title: on ? "Turn versioning on?" : "Suspend versioning?",
    form: [],
    does: on ? "Turn on" : "Suspend",
  };
  return change(shown, "versioning", { ...look, danger: !on }, (known) => {
    const { name, versioning } = known.bucket;
    if (on === (versioning === "enabled")) return { wrong: "Another client has done this already." };
    const losses = on ? [] : lossesIfSuspended(known);
    const says = on
      ? [
        `From now on what is deleted or replaced stays ${stays(known)}, and can be restored. It counts towards quotas.`,
        versioning === "off" ? "Versioning can be suspended later, but never be turned off." : "",
      ]
      : [
        "Files that are stored from now on cannot be restored once they are deleted or replaced. Nor can those that " +
        "were stored while versioning was off or suspended.",
        ...losses,
        "The old versions that exist stay.",
      ];
    const json = { versioning: on ? "enabled" : "suspended" };
    return { says, json, command: atoll("versioning", name, on ? "--enable" : "--suspend"), grave: losses.length > 0 };
  });
}

/** @param {{days: number, years: number}} lock */
const span = ({ days, years }) => (years ? counted(years, "year") : counted(days, "day"));

/** @param {Known} known */
function lockWords({ bucket: { lock } }) {
  if (!lock) return "Off. Versions can be deleted at any time.";
  return lock.mode
    ? `On. New versions are locked for ${span(lock)}, in ${lock.mode.toLowerCase()} mode.`
    : "On. Only versions that an S3 client locks are locked.";
}

/** @param {Shown} shown */
function editLock(shown) {
  const before = shown.known.value.bucket.lock;
  const mode = signal(before ? before.mode.toLowerCase() : "governance");
  const [number, unit] = [
    signal(String(before?.years || before?.days || 30)),
    signal(before?.years ? "years" : "days"),
  ];
  const form = [
    oneOf("New versions are", mode, [
      ["", "Not locked", "S3 clients can lock single versions."],
      ["governance", "Locked in governance mode", "Users and keys that may bypass it can end a lock early."],
      ["compliance", "Locked in compliance mode", "Nobody can end a lock early, not even an operator."],
    ]),
    only(
      () => Boolean(mode.value),
      pair(
        field("For", number, { ...PLAIN, inputmode: "numeric" }),
        choice("Unit", unit, [["days", "days"], ["years", "years"]]),
      ),
    ),
  ];
  return change(shown, "lock", { title: "Object lock", form }, ({ bucket: { name, lock, versioning } }) => {
    if (versioning !== "enabled") return { wrong: "Only versions can be locked. Turn versioning on first." };
    const long = mode.value ? numberIn(number.value) : 0;
    if (mode.value && !long) return { wrong: `Type a whole number of ${unit.value}, 1 or more.` };
    const json = { mode: mode.value, days: 0, years: 0, [unit.value]: long };
    if (same(json, lock && { ...lock, mode: lock.mode.toLowerCase() })) return NOTHING;
    const says = [
      mode.value
        ? `Each version that is stored from now on cannot be deleted forever, renamed or moved for ${span(json)}. ` +
          "It takes space that long, and the bucket cannot be deleted."
        : "New versions are not locked, unless their client asks for it.",
      lock ? "Versions that are locked stay so, as long as before." : "Files that are there already are not locked.",
      lock ? "" : "Object lock can never be turned off again, and versioning can no longer be suspended.",
    ];
    const options = mode.value
      ? ["--mode", mode.value, `--${unit.value}`, String(long)]
      : [lock ? "--no-default" : "--enable"];
    return { says, json, command: atoll("lock", name, ...options), grave: !lock || mode.value === "compliance" };
  });
}

/** @param {Shown} shown */
function encrypt(shown) {
  const { held } = shown.known.value.bucket;
  const there = held ? `Its ${counted(held.objects, "object")} (${size(held.bytes)})` : "Its objects";
  const says = [
    "What is stored from now on is encrypted on the disks. Users and clients notice no difference.",
    held?.objects === 0 ? "" : `${there} will be encrypted in the background.`,
    "A bucket cannot be decrypted. Its files are lost if the operators lose that key.",
    "Only an encrypted backup copies an encrypted bucket.",
  ];
  return change(
    shown,
    "encryption",
    { title: "Encrypt this bucket?", form: [], does: "Encrypt" },
    ({ bucket }) => ({ says, json: { encrypted: true }, command: atoll("set", bucket.name, "--encrypt"), grave: true }),
  );
}

/** @param {Shown} shown */
function editCompression(shown) {
  const on = !shown.known.value.bucket.compressed;
  const look = { title: `Turn compression ${on ? "on" : "off"}?`, form: [], does: on ? "Turn on" : "Turn off" };
  return change(shown, "compression", look, ({ bucket: { name, compressed, encrypted } }) => {
    if (on === compressed) return { wrong: "Another client has done this already." };
    const says = on
      ? [
        "Logs, text and other files that shrink take less space on the disks from now on. Photos and videos do not shrink.",
        "Files that are there already stay as they are. Sizes and quotas do not change.",
        encrypted ? "Somebody who has the disks can tell how well each encrypted file compresses." : "",
      ]
      : ["New files are stored as they come. Files that are compressed stay so, and can still be read."];
    return { says, json: { compressed: on }, command: atoll("set", name, on ? "--compress" : "--no-compress") };
  });
}

/** @type {import("./one.js").Row} */
export const COMPRESSION = {
  title: "Compression",
  settings: ["compression"],
  listed: true,
  state: ({ bucket: { compressed } }) =>
    compressed === undefined
      ? NOT_KNOWN
      : compressed
      ? "On. New files are compressed on the disks if they shrink."
      : "Off.",
  does: ({ bucket: { compressed } }) => (compressed === undefined ? "" : compressed ? "Turn off" : "Turn on"),
  edit: editCompression,
};

/** @type {import("./one.js").Row} */
export const SSE_C = {
  title: "SSE-C",
  settings: ["sse-c"],
  state: ({ set }) =>
    set["sse-c"]?.blocked
      ? "Blocked. S3 programs cannot store new files under keys of their own (SSE-C)."
      : "Allowed. S3 programs may encrypt files with keys of their own (SSE-C).",
};

/** @type {import("./one.js").Row} */
export const VERSIONING = {
  title: "Versioning",
  settings: ["versioning"],
  listed: true,
  state: versioningWords,
  does: ({ bucket }) => (bucket.lock ? "" : bucket.versioning === "enabled" ? "Suspend" : "Turn on"),
  edit: editVersioning,
};

/** @type {import("./one.js").Row} */
export const LOCK = { title: "Object lock", settings: ["lock"], listed: true, state: lockWords, edit: editLock };

/** @type {import("./one.js").Row} */
export const ENCRYPTION = {
  title: "Encryption",
  settings: ["encryption"],
  listed: true,
  state: ({ bucket }) =>
    bucket.encrypted
      ? "On. What is stored is encrypted on the disks."
      : encrypts.value
      ? "Off."
      : "Off. To offer it, an operator must first give the cluster a master key.",
  does: ({ bucket }) => (bucket.encrypted || !encrypts.value ? "" : "Encrypt"),
  edit: encrypt,
};
