/** Fetches the previews that peers make of pictures, and keeps the latest in memory. */

import { h } from "../../core/dom.js";
import { object, request } from "../../link/api.js";

/** @typedef {import("../listing/names.js").Entry} Entry */
/** @typedef {"small" | "large"} Size */

const KEPT_BYTES = 48 * 2 ** 20;
/** Up to this size a picture is shown itself if it has no preview. */
const ORIGINAL_BYTES = { small: 2 ** 19, large: 40 * 2 ** 20 };

/** The one that was used last is last. @type {Map<string, Blob>} */
const kept = new Map();
let kept_bytes = 0;
/** The header x-atoll-picture of each preview. @type {WeakMap<Blob, string>} */
const facts = new WeakMap();

/** The path of a file's preview. @param {string} bucket @param {string} key @param {Size} size
 * @param {string} [version] */
export function previewOf(bucket, key, size, version) {
  const path = object(bucket, key, version);
  return `${path}${path.includes("?") ? "&" : "?"}preview=${size}`;
}

/** @param {string} bucket @param {Entry} entry @param {Size} size */
const idOf = (bucket, entry, size) => [bucket, entry.key, entry.etag || entry.modified, size].join("\n");

/** Whether a preview is in memory. @param {string} bucket @param {Entry} entry @param {Size} size */
export const isKept = (bucket, entry, size) => kept.has(idOf(bucket, entry, size));

/** @param {string} bucket @param {Entry} entry @param {Size} size @param {AbortSignal} [signal] */
async function fetched(bucket, entry, size, signal) {
  const id = idOf(bucket, entry, size);
  let blob = kept.get(id);
  if (!blob) {
    const answer = await request(previewOf(bucket, entry.key, size, entry.version), { signal });
    blob = await answer.blob();
    facts.set(blob, answer.headers.get("x-atoll-picture") ?? "");
  }
  kept_bytes += blob.size - (kept.get(id)?.size ?? 0);
  kept.delete(id);
  kept.set(id, blob);
  for (const [old, its] of kept) {
    if (kept_bytes <= KEPT_BYTES) break;
    kept.delete(old);
    kept_bytes -= its.size;
  }
  return blob;
}

/** The large preview that is being fetched ahead. */
let coming = { id: "", done: Promise.resolve() };

/** Fetches a large preview that the viewer will probably need next. @param {string} bucket @param {Entry} entry */
export function prefetch(bucket, entry) {
  coming = { id: idOf(bucket, entry, "large"), done: fetched(bucket, entry, "large").then(() => {}, () => {}) };
}

/** Resolves once the picture can be drawn. @param {string} src @param {Entry} entry */
async function image(src, entry) {
  const made = /** @type {HTMLImageElement} */ (h("img", { src, alt: entry.name, draggable: "false" }));
  await new Promise((go, stop) => {
    made.onload = go;
    made.onerror = () => stop(new Error("The browser cannot show this file."));
  });
  return made;
}

/** The stored picture itself. Not from a blob, because an SVG in one would belong to the page's origin.
 * @param {string} bucket @param {Entry} entry */
export async function original(bucket, entry) {
  const { signed } = await import("../download/download.js"); // the first thumbnails do not wait for it
  const [url = ""] = await signed(bucket, [{ key: entry.key, version: entry.version }]);
  return image(url, entry);
}

/** The preview of a picture, or else the picture itself if it is small enough. Its `dataset.facts` has the header
 * x-atoll-picture.
 * @param {string} bucket @param {Entry} entry @param {Size} size @param {AbortSignal} [signal] */
export async function picture(bucket, entry, size, signal) {
  if (coming.id === idOf(bucket, entry, size)) await coming.done;
  let blob;
  try {
    blob = await fetched(bucket, entry, size, signal);
  } catch (error) {
    const { status } = /** @type {{status?: number}} */ (error);
    if (status !== 415 || entry.size > ORIGINAL_BYTES[size]) throw error;
    if (entry.shown === "film") throw error;
    return original(bucket, entry).catch(() => Promise.reject(error));
  }
  const url = URL.createObjectURL(blob);
  const made = await image(url, entry).finally(() => URL.revokeObjectURL(url));
  made.dataset.facts = facts.get(blob);
  return made;
}
