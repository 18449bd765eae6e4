/** The unfinished uploads in parts that the web UI has begun for this user, in this browser or another. */

import { ask, at, query, request } from "../link/api.js";

/** `bytes` and `modified`: of the file. @typedef {{bucket: string, key: string, upload: string, bytes: number, modified: number}} InParts */

/** No further page is read once this many are found. */
const MAX_BEGUN = 20;
const MARK = /^(\d+)-(\d+)-\d+$/;

/** @param {(one: InParts) => boolean} [isWanted] */
export async function begun(isWanted = () => true) {
  /** @type {InParts[]} */
  const found = [];
  /** @type {Record<string, string> | null} */
  let next = {};
  while (next && found.length < MAX_BEGUN) {
    const page = await ask(`/v1/uploads${query(next)}`);
    for (const { bucket, key, upload, metadata } of page.uploads) {
      const [, bytes, modified] = MARK.exec(metadata["console-file"] ?? "") ?? [];
      const one = { bucket, key, upload, bytes: Number(bytes), modified: Number(modified) };
      if (bytes && isWanted(one)) found.push(one); // other programs leave no mark
    }
    next = page.next;
  }
  return found;
}

/** How many bytes have arrived. @param {InParts} one */
export async function arrivedOf({ bucket, key, upload }) {
  let after = 0;
  let bytes = 0;
  do {
    const page = await ask(at(bucket, "uploads", key) + query({ upload, after }));
    for (const part of page.parts) bytes += part.size;
    after = page.next ?? 0;
  } while (after);
  return bytes;
}

/** Deletes the parts that have arrived. @param {InParts} one */
export const abort = ({ bucket, key, upload }) =>
  request(at(bucket, "uploads", key) + query({ upload }), { method: "DELETE" });
