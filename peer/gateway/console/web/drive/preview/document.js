/** Previews of text: plain, as a table, or rendered from Markdown. What a file holds is inserted as text, never as HTML. */

import { h, show } from "../../core/dom.js";
import { count, size } from "../../core/format.js";
import { signal } from "../../core/signal.js";
import { object, Problem, request } from "../../link/api.js";
import { SEPARATORS, sheetOf } from "./csv.js";
import { described } from "../listing/described.js";
import { rendered, treeOf } from "./markdown.js";
import { extentOf, table } from "./table.js";
import { decoded, legacyOf, numbers, unicodeOf } from "./text.js";

/** @typedef {import("../listing/names.js").Entry} Entry */
/** @template T @typedef {import("../../core/signal.js").Signal<T>} Signal */
/** `cut`: the file has more. `unicode`: its encoding; "" if that must be guessed.
 * @typedef {{bytes: Uint8Array, cut: boolean, unicode: string}} Beginning */

const TEXT_BYTES = 2 ** 20;
/** Laying out many more would freeze the page. */
const LINES_MOST = 20_000;
const FEW_BYTES = 2 ** 14;
const GLIMPSE = { rows: 14, columns: 8, markdown_bytes: 2 ** 17 };
const UNPACKS_MS = 60_000;
const ENCODINGS = {
  "windows-1252": "Western",
  "macintosh": "Western (Mac)",
  "windows-1250": "Central European",
  "windows-1251": "Cyrillic",
  "windows-1253": "Greek",
  "windows-1254": "Turkish",
  "windows-1255": "Hebrew",
  "windows-1256": "Arabic",
  "shift_jis": "Japanese",
  "gb18030": "Chinese, simplified",
  "big5": "Chinese, traditional",
  "euc-kr": "Korean",
  "utf-8": "UTF-8",
};

/** @param {Entry} entry */
function formatOf({ name, type }) {
  if (/\.(csv|tsv)$/i.test(name) || /^text\/(csv|tab-separated-values)/i.test(type)) return "table";
  return /\.(md|markdown)$/i.test(name) || /^text\/(x-)?markdown/i.test(type) ? "markdown" : "text";
}

/** More than `most` bytes of a file, or all of it, as the browser unpacks them: it cannot unpack a range.
 * @param {string} path @param {number} most @param {string} [packed] Its Content-Encoding. */
async function unpacked(path, most, packed) {
  const pieces = [];
  try {
    const answer = await request(path, { stream: true, signal: AbortSignal.timeout(UNPACKS_MS) });
    const reader = /** @type {ReadableStream<Uint8Array<ArrayBuffer>>} */ (answer.body).getReader();
    for (let length = 0; length <= most;) {
      const { value } = await reader.read();
      if (!value) break;
      pieces.push(value);
      length += value.length;
    }
    await reader.cancel();
  } catch (error) {
    if (error instanceof Problem && (error.status || !packed)) throw error;
    const why = error instanceof DOMException || !packed
      ? "The file stopped arriving."
      : `The file is stored as “${packed}”, and the browser cannot unpack it.`;
    throw new Error(why);
  }
  return new Blob(pieces);
}

/** Throws if the file is not text. @param {string} bucket @param {Entry} entry @param {number} most @returns {Promise<Beginning>} */
async function beginning(bucket, entry, most) {
  const path = object(bucket, entry.key);
  const told = await described(bucket, entry.key);
  const packed = told.headers["Content-Encoding"];
  const part = () => request(path, { headers: { range: `bytes=0-${most}` } }).then((answer) => answer.blob());
  const found = await (packed ? unpacked(path, most, packed) : part());
  const bytes = new Uint8Array(await found.slice(0, most).arrayBuffer());
  const cut = found.size > most;
  const unicode = unicodeOf(bytes, cut);
  if (unicode === null) throw new Error("This is not a text.");
  return { bytes, cut, unicode };
}

/** The first lines of a file, for its details. @param {string} bucket @param {Entry} entry @returns {Promise<HTMLElement>} */
export async function glimpse(bucket, entry) {
  const format = formatOf(entry);
  const small = (/** @type {HTMLElement} */ made) => h("div", { class: "glimpse", inert: true }, made);
  const tree = format === "markdown" && entry.size <= GLIMPSE.markdown_bytes
    ? await treeOf(bucket, entry).catch(() => null)
    : null;
  if (tree) return small(rendered(tree.slice(0, GLIMPSE.rows)));
  const { bytes, cut, unicode } = await beginning(bucket, entry, FEW_BYTES);
  const text = decoded(bytes, unicode || legacyOf(entry.type), cut);
  if (format !== "table") return small(h("pre", {}, new Text(text)));
  const sheet = sheetOf(text, cut);
  const few = { rows: sheet.rows.slice(0, GLIMPSE.rows), width: Math.min(sheet.width, GLIMPSE.columns) };
  return small(table({ ...sheet, ...few }, false));
}

/** @param {string} whole @param {boolean} cut */
function lines(whole, cut) {
  const text = whole.split("\n", LINES_MOST).join("\n");
  const shown = text.length < whole.length - 1 ? `${count(LINES_MOST)} lines` : cut && size(TEXT_BYTES);
  return h(
    "div",
    { class: "lines" },
    h("pre", { class: "numbers", "aria-hidden": "true" }, numbers(text)),
    h("pre", {}, new Text(text)), // not through `visible`: all characters are shown as they are
    shown ? h("p", { class: "soft" }, `The first ${shown}. Download the file to see the rest.`) : "",
  );
}

/** Lets keys scroll a box. While it is too wide, they do not also turn the viewer to the next file.
 * @param {HTMLElement} box @param {string} name */
function scrolled(box, name) {
  Object.assign(box, { tabIndex: 0, role: "region", ariaLabel: name });
  const keep = (/** @type {KeyboardEvent} */ event) => {
    if (!/^Arrow(Left|Right)$/.test(event.key)) return;
    const inner = /** @type {Element} */ (event.target).closest(".rendered :is(pre, .across)");
    if ([box, inner].some((one) => one && one.scrollWidth > one.clientWidth)) event.stopPropagation();
  };
  box.addEventListener("keydown", keep);
  return box;
}

/** @param {string} label @param {Record<string, string>} names By value. @param {Signal<string>} chosen */
function choice(label, names, chosen) {
  const all = Object.entries({ [chosen.value]: chosen.value, ...names });
  const select = h("select", {
    onchange: () => (chosen.value = /** @type {HTMLSelectElement} */ (select).value),
    onkeydown: (/** @type {KeyboardEvent} */ event) => event.key.startsWith("Arrow") && event.stopPropagation(),
  }, all.map(([value, name]) => h("option", { value, selected: value === chosen.value }, name)));
  return h("label", {}, h("span", {}, label), select);
}

/** @param {string} name What the file is shown as, if not as plain text. @param {Signal<boolean>} plain */
function views(name, plain) {
  const view = (/** @type {string} */ label, /** @type {boolean} */ value) =>
    h("button", { "aria-pressed": () => String(plain.value === value), onclick: () => (plain.value = value) }, label);
  return h("div", { class: "views", role: "group", "aria-label": "Show as" }, view(name, false), view("Text", true));
}

/** A file in the viewer, with a switch to its plain text, and a choice for whatever had to be guessed.
 * @param {string} bucket @param {Entry} entry @returns {Promise<HTMLElement>} */
export async function reader(bucket, entry) {
  const format = formatOf(entry);
  const told = signal("");
  const refused = (/** @type {Error} */ error) => void (told.value = `Shown as text. ${error.message}`);
  const [{ bytes, cut, unicode }, tree] = await Promise.all([
    beginning(bucket, entry, TEXT_BYTES),
    format === "markdown" ? treeOf(bucket, entry).catch(refused) : null,
  ]);
  const encoding = signal(unicode || legacyOf(entry.type));
  const text = () => decoded(bytes, encoding.value, cut);
  const plain = signal(format !== "table" && !tree);
  const separator = signal(format === "table" ? sheetOf(text(), cut).separator : "");
  const content = () => {
    if (plain.value) return lines(text(), cut);
    if (tree) return h("div", { class: "paper" }, rendered(tree, { bucket, key: entry.key }));
    const sheet = sheetOf(text(), cut, separator.value);
    told.value = extentOf(sheet, cut);
    return table(sheet, cut);
  };
  const separators = format === "table" ? choice("Separator", { ...SEPARATORS, "": "None" }, separator) : null;
  const encodings = unicode ? null : choice("Encoding", ENCODINGS, encoding);
  return h(
    "div",
    { class: "document" },
    h(
      "div",
      { class: "tools", hidden: format === "text" && !encodings },
      plain.value ? "" : views(tree ? "Formatted" : "Table", plain),
      h("p", { class: "soft" }, () => (format === "table" && plain.value ? "" : told.value)),
      separators && h("div", { hidden: () => plain.value }, separators),
      encodings && h("div", { hidden: () => Boolean(tree) && !plain.value }, encodings),
    ),
    show(h("div", { class: "soon" }), () => scrolled(content(), entry.name)),
  );
}
