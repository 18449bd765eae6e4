/** Derives from the type and name of a file which icon it has, and how it can be shown. */

/** @typedef {import("../../core/icons.js").IconName} IconName */
/** @typedef {{kind: IconName, shown: "picture" | "text" | "page" | "sound" | "film" | ""}} Kind */

const TEXT =
  /\.(txt|md|markdown|csv|tsv|log|json|jsonl|xml|ya?ml|toml|ini|cfg|conf|py|js|ts|css|html?|c|h|cpp|rs|go|java|sh|sql|tex|gpx|srt)$/i;
const PACKED = /\.(zip|gz|tgz|bz2|xz|zst|7z|rar|tar|iso|jar)$/i;
const BY_NAME = /** @type {const} */ ([
  [/\.(png|jpe?g|gif|webp|avif|bmp|svg|tiff?)$/i, "image"],
  [/\.(mp4|webm|mov|m4v|mkv|ogv)$/i, "video"],
  [/\.(mp3|ogg|oga|opus|flac|wav|m4a|aac)$/i, "audio"],
  [/\.pdf$/i, "pdf"],
]);
/** What clients send if they are not told a type. */
export const UNKNOWN = /^((application|binary)\/octet-stream|application\/x-www-form-urlencoded|)$/;
const SHOWN_IMAGES = /^image\/(png|jpe?g|gif|webp|avif|bmp|tiff|hei[cf]|svg\+xml)$/;

/** The icon of a file, and how it can be shown. A known type counts more than the name, except for HEIF and 3GP.
 * @param {string} name @param {string} type @returns {Kind} */
export function kindOf(name, type) {
  const plain = type.split(";")[0]?.trim().toLowerCase() ?? "";
  if (/\.3g[p2]$/i.test(name)) return { kind: "film", shown: "film" };
  const told = /\.(hei[cf]|hif)$/i.test(name) ? "image/heic" : UNKNOWN.test(plain) ? "" : plain;
  const guess = told ? "" : (BY_NAME.find(([pattern]) => pattern.test(name))?.[1] ?? "");
  if (told.startsWith("image/") || guess === "image") {
    return { kind: "image", shown: guess || SHOWN_IMAGES.test(told) ? "picture" : "" };
  }
  if (told.startsWith("video/") || guess === "video") return { kind: "film", shown: "film" };
  if (told.startsWith("audio/") || guess === "audio") return { kind: "music", shown: "sound" };
  if (told === "application/pdf" || guess === "pdf") return { kind: "file", shown: "page" };
  if (PACKED.test(name)) return { kind: "box", shown: "" };
  if (told.startsWith("text/") || told === "application/json" || TEXT.test(name)) {
    return { kind: "text", shown: "text" };
  }
  return { kind: "file", shown: "" };
}

/** Whether peers make thumbnails of such files. @param {{shown: string}} entry */
export const isPictured = ({ shown }) => shown === "picture" || shown === "film";

/** The type with which a file is stored: the one that the browser gives, or one by its name, so that text can be shown
 * later.
 * @param {File} file */
export function typeOf(file) {
  if (file.type) return file.type;
  return TEXT.test(file.name) ? "text/plain; charset=utf-8" : "application/octet-stream";
}
