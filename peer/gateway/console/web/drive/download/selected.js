/** Paths and commands for selected files. */

import { quoted } from "../../core/shell.js";

/** The `key` of a folder ends with a slash. @typedef {{key: string, folder?: boolean, version?: string}} Item */

/** The deepest folder that contains all these keys. @param {string[]} keys */
export function commonFolder(keys) {
  const up = (/** @type {string} */ path) => path.replace(/[^/]*\/?$/, "");
  let folder = up(keys[0] ?? "");
  while (folder && !keys.every((key) => key.startsWith(folder) && key !== folder)) folder = up(folder);
  return folder;
}

/** Commands that download the same files into the current directory. @param {string} bucket @param {Item[]} items */
export const commands = (bucket, items) =>
  items.map(({ key, folder }) => {
    const path = quoted(`${bucket}/${key}`);
    return folder ? `atoll get -r ${path} ${quoted(`./${key.split("/").at(-2)}`)}` : `atoll get ${path}`;
  }).join("\n");
