/** Names of file types for people. */

import { UNKNOWN } from "./kinds.js";

/** Each name, with its extensions and its content types. @type {[string, RegExp, RegExp][]} */
const NAMES = [
  ["Word document", /\.doc[xm]?$/i, /ms-?word|wordprocessingml/],
  ["Excel spreadsheet", /\.xls[xm]?$/i, /ms-excel|spreadsheetml/],
  ["PowerPoint presentation", /\.ppt[xm]?$/i, /ms-powerpoint|presentationml/],
  ["OpenDocument text", /\.odt$/i, /opendocument\.text/],
  ["OpenDocument spreadsheet", /\.ods$/i, /opendocument\.spreadsheet/],
  ["OpenDocument presentation", /\.odp$/i, /opendocument\.presentation/],
  ["PDF document", /\.pdf$/i, /\/pdf$/],
  ["E-book", /\.epub$/i, /\/epub/],
  ["Zip archive", /\.zip$/i, /\/(x-)?zip/],
  ["CSV table", /\.csv$/i, /\/csv$/],
  ["Markdown text", /\.md$/i, /\/markdown$/],
  ["Text", /\.txt$/i, /^text\/plain$/],
];
/** @type {Record<string, string>} */
const KINDS = { image: "picture", film: "video", music: "audio", box: "archive" };

/** The extension counts first: clients store a .docx as a zip file, and Windows a .csv as Excel's.
 * @param {import("./names.js").Entry} entry */
export function typeName({ name, type, kind }) {
  const plain = type.split(";")[0]?.trim().toLowerCase() ?? "";
  const known = NAMES.find(([, ending]) => ending.test(name)) ?? NAMES.find(([, , types]) => types.test(plain));
  if (known) return known[0];
  const extension = /.\.(\d?[a-z][a-z\d]{0,4})$/i.exec(name)?.[1];
  if (extension) return `${extension.toUpperCase()} ${KINDS[kind] ?? "file"}`;
  return UNKNOWN.test(plain) ? "unknown" : plain;
}
