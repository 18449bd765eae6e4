/** Previews of files: pictures, text, PDF, sound and film. Pictures and media are loaded from a signed address that opens
 * only this object. Text is inserted as text, never as HTML. */

import { h } from "../core/dom.js";
import { exactly, size } from "../core/format.js";
import { icon } from "../core/icons.js";
import { signal } from "../core/signal.js";
import { object, request } from "../link/api.js";
import { fail } from "../ui/toast.js";
import { glimpse, reader } from "./document.js";
import { download, signed } from "./download.js";
import { thumbnail } from "./exif.js";
import { share } from "./share.js";

/** @typedef {import("./listing.js").Entry} Entry */
/** @typedef {"picture" | "sound" | "film" | "page"} Media */

const PICTURE_BYTES = 40 * 2 ** 20;
const SWIPE_PX = 60;
/** For JPEGs larger than this, the thumbnail in the file is shown first. */
const LARGE_BYTES = 2 ** 19;
const NOTES_BYTES = 2 ** 16;
const STAYS_MS = 1_000;
/** If a film waits for data for so long, its peer may have stopped. */
const SILENT_MS = 3_000;
const TRIES = 10;
/** Types that say nothing about the content. */
const UNKNOWN = /^(application|binary)\/octet-stream$/;

/** Whether the browser can show a file at all. @param {Entry} entry */
const can = (entry) => Boolean(entry.shown && entry.size) && (entry.shown !== "picture" || entry.size <= PICTURE_BYTES);

/** A small preview for the details of a file; its icon if there is no preview.
 * @param {string} bucket @param {Entry} entry */
export function preview(bucket, entry) {
  const nothing = () => h("div", { class: `preview ${entry.kind}` }, icon(entry.kind));
  if (!can(entry)) return nothing();
  const box = h("div", { class: "preview shown", "aria-busy": "true" });
  const is_large = entry.type.startsWith("image/jpeg") && entry.size > LARGE_BYTES;
  const fill = entry.shown === "text" ? glimpse(bucket, entry) : is_large ? photo(bucket, entry) : media(bucket, entry);
  fill.then(
    (made) => {
      box.append(made);
      box.removeAttribute("aria-busy");
    },
    () => box.replaceWith(nothing()),
  );
  return box;
}

/** A camera's picture: first the thumbnail in it, then the whole picture if the user stays for a second.
 * @param {string} bucket @param {Entry} entry */
async function photo(bucket, entry) {
  const headers = { range: `bytes=0-${NOTES_BYTES - 1}` };
  const answer = await request(object(bucket, entry.key), { headers });
  const small = thumbnail(new Uint8Array(await answer.arrayBuffer()));
  if (!small) return media(bucket, entry);
  const url = URL.createObjectURL(new Blob([small], { type: "image/jpeg" }));
  const shown = h("img", { src: url, alt: entry.name });
  await ready(shown).finally(() => URL.revokeObjectURL(url));
  setTimeout(() => {
    if (shown.isConnected) media(bucket, entry).then((whole) => shown.replaceWith(whole), () => {});
  }, STAYS_MS);
  return shown;
}

/** A picture, PDF, sound or film, which the browser loads by itself. Sound and film go on through another peer if theirs
 * stops answering. Throws if the browser cannot show the file.
 * @param {string} bucket @param {Entry} entry @returns {Promise<HTMLElement>} */
async function media(bucket, entry) {
  const kind = /** @type {Media} */ (entry.shown);
  const [url] = await signed(bucket, [{ key: entry.key }]);
  if (kind === "page") return h("iframe", { src: url, title: entry.name });
  const made = kind === "picture" ? h("img", { src: url, alt: entry.name }) : h(kind === "film" ? "video" : "audio", {
    src: url,
    controls: true,
    preload: "metadata",
    playsinline: true,
    "aria-label": entry.name,
  });
  await ready(made);
  if (made instanceof HTMLMediaElement) outlive(made, () => signed(bucket, [{ key: entry.key }]));
  return made;
}

/** Lets a film or a sound go on through another peer if its own one stops answering.
 * @param {HTMLMediaElement} film @param {() => Promise<string[]>} sign */
function outlive(film, sign) {
  let tries = 0;
  const go_on = async () => {
    tries += 1;
    if (tries > TRIES) return;
    const [url = ""] = await sign(); // the address is that of a peer that answers
    if (!film.error && new URL(url).origin === new URL(film.src).origin) return; // the peer still answers: the network is slow
    const [second, paused] = [film.currentTime, film.paused];
    film.src = url;
    film.currentTime = second;
    if (!paused) await film.play();
  };
  const look = () => {
    const waits = film.isConnected && film.readyState < HTMLMediaElement.HAVE_FUTURE_DATA;
    if (waits || film.error) go_on().catch(() => {});
  };
  film.addEventListener("waiting", () => setTimeout(look, SILENT_MS));
  film.addEventListener("error", look);
}

/** Resolves once something can be seen or heard. @param {HTMLElement} made @returns {Promise<void>} */
const ready = (made) =>
  new Promise((go, stop) => {
    made.addEventListener(made instanceof HTMLImageElement ? "load" : "loadedmetadata", () => go(), { once: true });
    made.addEventListener("error", () => stop(new Error("The browser cannot show this file.")), { once: true });
  });

// --- large

/** What the viewer shows of one file. @param {string} bucket @param {Entry} entry @param {() => void} again */
function stage(bucket, entry, again) {
  const told = (/** @type {string} */ words, /** @type {boolean} */ retry) =>
    h(
      "div",
      { class: "no-preview" },
      icon(entry.kind),
      h("h3", {}, words),
      h(
        "dl",
        {},
        h("dt", {}, "Size"),
        h("dd", {}, size(entry.size)),
        h("dt", {}, "Changed"),
        h("dd", {}, exactly(entry.modified)),
        h("dt", {}, "Type"),
        h("dd", {}, UNKNOWN.test(entry.type) ? "unknown" : entry.type.split(";")[0] || "unknown"),
      ),
      retry ? h("button", { onclick: again }, "Try again") : "",
      h("button", { class: "main", onclick: () => download(bucket, [entry]) }, icon("download"), "Download"),
    );
  if (!entry.size) return told("The file is empty", false);
  if (!can(entry)) return told(entry.shown ? "Too large for a preview" : "No preview for this kind of file", false);
  const box = h(
    "div",
    { class: "large", "aria-busy": "true" },
    h("p", { class: "soft" }, size(entry.size)),
  );
  const fill = entry.shown === "text" ? reader(bucket, entry) : media(bucket, entry);
  fill.then(
    (made) => {
      box.removeAttribute("aria-busy");
      box.replaceChildren(made);
    },
    (error) => box.replaceWith(told(String(error.message), true)),
  );
  return box;
}

/** Opens the viewer: one file, large. Arrow keys and buttons go to the other files.
 * @param {string} bucket @param {Entry[]} entries @param {Entry} first */
export function viewer(bucket, entries, first) {
  const files = entries.filter((one) => !one.folder);
  const now = signal(Math.max(0, files.findIndex((one) => one.key === first.key)));
  const entry = () => /** @type {Entry} */ (files[now.value]);
  const place = h("div", { class: "stage", tabindex: -1, autofocus: true });
  const draw = () => place.replaceChildren(stage(bucket, entry(), draw));
  const turn = (/** @type {number} */ step) => () => {
    now.value = (now.value + step + files.length) % files.length;
    draw();
  };
  const keys = (/** @type {KeyboardEvent} */ event) => {
    const step = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
    if (!step || event.target instanceof HTMLMediaElement) return; // in a film the arrow keys change the position
    turn(step)();
    event.preventDefault();
  };
  let from = 0;
  const touch = (/** @type {TouchEvent} */ event) => {
    const x = event.changedTouches[0]?.clientX ?? 0;
    if (event.type === "touchstart") from = x;
    else if (Math.abs(x - from) > SWIPE_PX) turn(x < from ? 1 : -1)();
  };
  const open = async () => {
    const [url] = await signed(bucket, [{ key: entry().key }]);
    globalThis.open(url, "_blank", "noopener");
  };
  const button = (
    /** @type {import("../core/icons.js").IconName} */ sign,
    /** @type {string} */ name,
    /** @type {() => void} */ run,
  ) => h("button", { class: "bare", onclick: run, "aria-label": name, title: name }, icon(sign), h("span", {}, name));
  const arrow = (/** @type {string} */ side, /** @type {string} */ name, /** @type {number} */ step) =>
    h(
      "button",
      { class: `only-icon ${side}`, "aria-label": name, hidden: files.length < 2, onclick: turn(step) },
      icon("back"),
    );
  const box = /** @type {HTMLDialogElement} */ (
    h(
      "dialog",
      { class: "viewer", "aria-label": "Preview", onkeydown: keys, ontouchstart: touch, ontouchend: touch },
      h(
        "div",
        { class: "head" },
        h("h2", {}, () => entry().name),
        h("span", { class: "soft" }, () => `${now.value + 1} of ${files.length}`),
        button("download", "Download", () => void download(bucket, [entry()])),
        button("link", "Share", () => void share(bucket, entry()).catch(fail)),
        button("out", "Open in a new tab", () => void open().catch(fail)),
        h("button", { class: "bare only-icon", "aria-label": "Close", onclick: () => box.close() }, icon("close")),
      ),
      place,
      arrow("before", "Previous file", -1),
      arrow("after", "Next file", 1),
    )
  );
  box.addEventListener("close", () => box.remove());
  document.body.append(box);
  draw();
  box.showModal();
}
