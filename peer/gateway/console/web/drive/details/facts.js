/** The details that other programs see of a file: lock, tags, metadata, S3 address and checksums. Each can be copied. */

import { h, show } from "../../core/dom.js";
import { exactly, listed } from "../../core/format.js";
import { icon } from "../../core/icons.js";
import { signal } from "../../core/signal.js";
import { peersNow } from "../../link/api.js";
import { home, members } from "../../link/members.js";
import { say } from "../../ui/say.js";
import { toast } from "../../ui/toast.js";
import { described } from "../listing/described.js";

/** @typedef {import("../listing/described.js").Described} Described */
/** @typedef {import("../../core/dom.js").Child} Child */

const COPIED_MS = 1_500;
/** @type {Record<string, string>} */
const ALGORITHMS = {
  sha1: "SHA-1",
  sha256: "SHA-256",
  sha512: "SHA-512",
  crc64nvme: "CRC-64/NVME",
  crc32: "CRC-32",
  crc32c: "CRC-32C",
};
/** @type {Record<string, string>} */
const WITHHELD = { tags: "tags", retention: "retention", legal_hold: "legal hold" };

/** @param {string} name @param {string} value */
function pair(name, value) {
  const copied = signal(false);
  const text = h("span", {}, value.split(/(?<=\/)/).flatMap((part) => [part, h("wbr")]));
  const copy = async () => {
    try {
      await navigator.clipboard.writeText(value);
      copied.value = true;
      say("Copied");
      setTimeout(() => (copied.value = false), COPIED_MS);
    } catch { // pages without https have no clipboard
      getSelection()?.selectAllChildren(text);
      toast("Press Ctrl C to copy it");
    }
  };
  const button = h("button", {
    type: "button",
    class: "bare only-icon",
    "aria-label": `Copy ${name}`,
    title: "Copy",
    onclick: copy,
  });
  return h(
    "div",
    {},
    h("dt", {}, name),
    h("dd", {}, text, value ? show(button, () => icon(copied.value ? "check" : "copy")) : ""),
  );
}

/** Nothing if there are no pairs. @param {string} title @param {string[][]} pairs @param {string} [look] @param {string} [note] */
const group = (title, pairs, look = "", note = "") =>
  pairs.length > 0 && h(
    "div",
    { class: `pairs ${look}` },
    h("h3", {}, title),
    h("dl", {}, pairs.map(([name = "", value = ""]) => pair(name, value))),
    note ? h("p", { class: "soft" }, note) : "",
  );

/** The addresses of a file or folder for S3 clients. Behind a proxy the page does not know the URL.
 * @param {string} bucket @param {string} key */
export function address(bucket, key) {
  const s3 = members.value.find((one) => one.url === home.value)?.s3_url;
  const names = key.split("/");
  const url = s3 && names.at(-1) ? [["URL", [s3, bucket, ...names.map(encodeURIComponent)].join("/")]] : [];
  const note = url.length ? "These are for programs with an access key. To send the file to someone, use Share." : "";
  return group("Address", [["S3", `s3://${bucket}/${key}`], ...url], "codes", note);
}

/** Whether "For developers" is unfolded. It stays so for the next file. */
let unfolded = false;

/** @param {...Child} content */
export function forDevelopers(...content) {
  const ontoggle = (/** @type {Event} */ event) => (unfolded = /** @type {HTMLDetailsElement} */ (event.target).open);
  return h(
    "details",
    { class: "developers", open: unfolded, ontoggle },
    h("summary", {}, "For developers"),
    ...content,
  );
}

/** @param {string} base64 */
const hex = (base64) => [...atob(base64)].map((byte) => byte.charCodeAt(0).toString(16).padStart(2, "0")).join("");

/** The MD5 that rclone and the page store as metadata, in hex; "" if there is none. @param {Described} told */
const statedMd5 = ({ metadata: { md5chksum = "" } }) => (/^[A-Za-z0-9+/]{22}==$/.test(md5chksum) ? hex(md5chksum) : "");

/** The metadata without the entries that are shown as the time of change and as a checksum. @param {Described} told */
function otherMetadata(told) {
  const isShown = (/** @type {string[]} */ [name, value = ""]) =>
    name === "mtime" ? /^-?\d{1,10}(\.\d{1,30})?$/.test(value) : name === "md5chksum" && statedMd5(told);
  return Object.entries({ ...told.metadata, ...told.headers }).filter((one) => !isShown(one));
}

/** Hashes of the whole file are also given in hex, as `sha256sum` prints them. @param {Described} told */
function checksums(told) {
  const { checksums, etag } = told;
  const pairs = Object.entries(checksums).flatMap(([algorithm, value]) => {
    const name = ALGORITHMS[algorithm] ?? algorithm.toUpperCase();
    if (value.includes("-")) return [[`${name} of its parts' checksums`, value]];
    return [...(algorithm.startsWith("crc") ? [] : [[name, hex(value)]]), [`${name} in base64`, value]];
  });
  const md5 = statedMd5(told);
  if (md5 && md5 !== etag) pairs.push(["MD5, as the uploader stated it", md5]);
  const is_md5 = !etag.includes("-") && !told.needs_key;
  return group("Checksums", [...pairs, [is_md5 ? "ETag and MD5" : "ETag, not an MD5", etag]], "codes");
}

/** @param {Described} told */
function lock({ retention, legal_hold }) {
  const until = retention ? Date.parse(retention.until) : 0;
  const runs = until > peersNow();
  if (!runs && !legal_hold) return retention && h("p", { class: "soft" }, `Its lock ended on ${exactly(until)}.`);
  const early = retention?.mode === "compliance" ? "nobody can" : "a special right can";
  const words = [
    "It cannot be renamed, moved or deleted forever.",
    runs ? `In ${retention?.mode} mode, ${early} end the lock earlier.` : "",
    legal_hold ? "The hold lasts until it is lifted." : "",
  ];
  return h(
    "div",
    { class: "locked" },
    icon("lock"),
    h(
      "p",
      {},
      runs && h("strong", {}, `Locked until ${exactly(until)}`),
      legal_hold && h("strong", {}, "Legal hold"),
      h("small", {}, words.join(" ")),
    ),
  );
}

/** Asks for the facts of a file. `top` and `rest` are places that show them when they arrive.
 * @param {string} bucket @param {string} key @param {string} type */
export function factsOf(bucket, key, type) {
  const told = signal(/** @type {Described | Error | undefined} */ (undefined));
  const load = () => {
    told.value = undefined;
    described(bucket, key).then((found) => (told.value = found), (error) => (told.value = error));
  };
  load();
  const known = () => (told.value instanceof Error ? null : told.value);
  const rest = () => {
    const found = told.value;
    const where = address(bucket, key);
    if (found === undefined) return "";
    if (found instanceof Error) {
      const again = h("button", { type: "button", class: "bare link", onclick: load }, "Try again");
      return [
        h("p", { class: "soft" }, `Tags, checksums and lock could not be read. ${found.message} `, again),
        forDevelopers(where),
      ];
    }
    const hidden = listed(found.withheld.map((name) => WITHHELD[name] ?? name));
    return [
      group("Tags", Object.entries(found.tags)),
      hidden && h("p", { class: "soft" }, `You may not see its ${hidden}.`),
      forDevelopers(
        where,
        group("Content", type ? [["MIME type", type]] : [], "codes"),
        group("Metadata", otherMetadata(found)),
        checksums(found),
        group("Version", found.version === "null" ? [] : [["Id", found.version]], "codes"),
      ),
    ];
  };
  const place = () => h("div", { class: "soon" });
  const locked = () => {
    const found = known();
    return found && lock(found);
  };
  return { known, lock: show(place(), locked), rest: show(place(), rest) };
}
