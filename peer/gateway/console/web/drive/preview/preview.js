/** Previews of files: pictures, text, PDF, sound and film. Media are loaded from a signed address that opens only this
 * object. Text is inserted as text, never as HTML. */

import { h } from "../../core/dom.js";
import { count, exactly, size } from "../../core/format.js";
import { icon } from "../../core/icons.js";
import { isTyping } from "../../core/keys.js";
import { back, inTurn, isAt, to } from "../../core/route.js";
import { derived, effect, scope, signal } from "../../core/signal.js";
import { swipes } from "../../core/swipes.js";
import { menuButton } from "../../ui/menu-button.js";
import { fail, messages } from "../../ui/toast.js";
import { follow } from "../listing/changes.js";
import { glimpse, reader } from "./document.js";
import { download, NEEDS_KEY, signed } from "../download/download.js";
import { UNKNOWN } from "../listing/kinds.js";
import { typeName } from "../listing/type-names.js";
import { folderAround } from "../listing/names.js";
import { isKept, original, picture, prefetch } from "./pictures.js";
import { isForeign } from "../drives/received.js";
import { share } from "../sharing/share.js";

/** @typedef {import("../listing/listing.js").Entry} Entry */
/** @typedef {"sound" | "film" | "page"} Media */

/** Up to these sizes the viewer shows a picture itself: sharper than its preview, and a GIF moves. */
const SMALL_BYTES = 2 ** 19;
const GIF_BYTES = 40 * 2 ** 20;
/** If a film waits for data for so long, its peer may have stopped. */
const SILENT_MS = 3_000;
const TRIES = 10;
const UNPLAYABLE = "This browser cannot play this video. Download it to watch it.";

/** Whether the browser can show a file at all. @param {Entry} entry */
const can = (entry) => Boolean(entry.shown && entry.size) && !lacksViewer(entry);

/** Many phones have no viewer for PDF, and leave its frame empty without an error. @param {Entry} entry */
const lacksViewer = (entry) => entry.shown === "page" && navigator.pdfViewerEnabled === false;

/** Whether the viewer does without a picture's preview. @param {Entry} entry */
function asItIs({ name, type, size }) {
  if (/\.(hei[cf]|hif)$/i.test(name) || /^image\/hei/i.test(type)) return false;
  const format = UNKNOWN.test(type) ? name : type;
  return !/tiff?$/i.test(format) && size <= (/gif$/i.test(format) ? GIF_BYTES : SMALL_BYTES);
}

/** Browsers play the sound of a video whose codec they lack, and report no error. @param {HTMLElement} made */
const lacksPicture = (made) => made instanceof HTMLVideoElement && !made.videoWidth;

/** A small preview for the details of a file; its icon if there is no preview.
 * @param {string} bucket @param {Entry} entry @param {(made: HTMLElement) => void} [shown] */
export function preview(bucket, entry, shown) {
  const nothing = () => h("div", { class: `preview ${entry.kind}` }, icon(entry.kind));
  if (!can(entry)) return nothing();
  const box = h("div", { class: "preview shown", "aria-busy": "true" });
  const small = () => picture(bucket, entry, "small");
  const fill = entry.shown === "text"
    ? glimpse(bucket, entry)
    : entry.shown === "picture"
    ? small()
    : entry.shown === "film"
    ? media(bucket, entry).then((made) => lacksPicture(made) ? small() : made, small)
    : media(bucket, entry);
  fill.then(
    (made) => {
      box.append(made);
      shown?.(made);
      box.removeAttribute("aria-busy");
    },
    () => box.replaceWith(nothing()),
  );
  return box;
}

/** A picture for the viewer. Its thumbnail, if that is in memory, goes into `box` meanwhile.
 * @param {string} bucket @param {Entry} entry @param {HTMLElement} box @param {AbortSignal} left */
function photo(bucket, entry, box, left) {
  if (asItIs(entry)) {
    // It may be a HEIC under another name.
    return original(bucket, entry).catch((error) =>
      picture(bucket, entry, "large", left).catch(() => Promise.reject(error))
    );
  }
  if (isKept(bucket, entry, "small") && !isKept(bucket, entry, "large")) {
    picture(bucket, entry, "small").then((small) => {
      small.className = "meanwhile";
      if (box.hasAttribute("aria-busy")) box.replaceChildren(small);
    }, () => {});
  }
  return picture(bucket, entry, "large", left);
}

/** A PDF, sound or film, which the browser loads by itself. Sound and film go on through another peer if theirs
 * stops answering. Throws if the browser cannot show the file.
 * @param {string} bucket @param {Entry} entry @returns {Promise<HTMLElement>} */
async function media(bucket, entry) {
  const kind = /** @type {Media} */ (entry.shown);
  const [url] = await signed(bucket, [{ key: entry.key }]);
  if (kind === "page") return h("iframe", { src: url, title: entry.name });
  const made = h(kind === "film" ? "video" : "audio", {
    src: url,
    controls: true,
    preload: "metadata",
    playsinline: true,
    "aria-label": entry.name,
  });
  await ready(made).catch(async (error) => {
    if (kind !== "film") throw error;
    // Browsers report a failed request in the same way as an unknown format.
    const answer = await fetch(url ?? "", { method: "HEAD", signal: AbortSignal.timeout(TRIES * SILENT_MS) }).catch(
      () => null,
    );
    throw answer?.ok
      ? Object.assign(new Error(UNPLAYABLE), { status: 415 })
      : new Error("The video could not be loaded.");
  });
  if (made instanceof HTMLMediaElement) outlive(made, () => signed(bucket, [{ key: entry.key }]));
  return made;
}

/** Lets a film or a sound go on through another peer if its own one stops answering.
 * @param {HTMLMediaElement} film @param {() => Promise<string[]>} sign */
function outlive(film, sign) {
  let tries = 0;
  const go_on = async () => {
    tries += 1;
    if (tries > TRIES || !film.isConnected) return;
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
    made.addEventListener("loadedmetadata", () => go(), { once: true });
    made.addEventListener("error", () => stop(new Error("The browser cannot show this file.")), { once: true });
  });

// --- large

/** What the viewer shows of one file.
 * @param {string} bucket @param {Entry} entry @param {{again: () => void, shown: () => void, left: AbortSignal}} viewer */
function stage(bucket, entry, { again, shown, left }) {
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
        h("dd", {}, typeName(entry)),
      ),
      retry ? h("button", { onclick: again }, "Try again") : "",
      !entry.needs_key &&
        h("button", { class: "main", onclick: () => download(bucket, [entry]) }, icon("download"), "Download"),
    );
  if (entry.needs_key) return told(NEEDS_KEY, false);
  if (!entry.size) return told("The file is empty", false);
  if (lacksViewer(entry)) return told("This browser cannot show a PDF here. Download it to read it.", false);
  if (!can(entry)) return told("No preview for this kind of file", false);
  const box = h(
    "div",
    { class: "large", "aria-busy": "true" },
    h("p", { class: "soft" }, `Loading ${size(entry.size)}…`),
  );
  const fill = entry.shown === "text"
    ? reader(bucket, entry)
    : entry.shown === "picture"
    ? photo(bucket, entry, box, left)
    : media(bucket, entry);
  fill.then(
    (made) => {
      if (made instanceof HTMLVideoElement) {
        if (lacksPicture(made)) {
          const notice = told("This browser can play only the sound of this video. Download it to watch it.", false);
          notice.append(h("audio", { src: made.src, controls: true, preload: "metadata", "aria-label": entry.name }));
          return box.replaceWith(notice);
        }
        made.onerror = () =>
          made.error?.code === MediaError.MEDIA_ERR_DECODE && box.replaceWith(told(UNPLAYABLE, true));
      }
      box.removeAttribute("aria-busy");
      const taken = made.dataset.facts?.split(" ")[1];
      box.replaceChildren(made, taken ? h("time", {}, exactly(Date.parse(taken))) : "");
      if (!left.aborted) shown();
    },
    (error) => box.replaceWith(told(String(error.message).replace(/^this /, "This "), error.status !== 415)),
  );
  return box;
}

/** Gives the viewer an entry in the browser's history, with the address of its file. `leave` is called if the browser goes
 * elsewhere. Returns functions for another file, and for the viewer's end.
 * @param {string} first @param {string} folder The address to return to, if the viewer was opened by its own. @param {() => void} leave */
function inHistory(first, folder, leave) {
  const end = new AbortController();
  inTurn(() => {
    if (!isAt(first)) history.pushState({ viewer: true }, "", first);
    addEventListener("hashchange", () => (end.abort(), leave()), { signal: end.signal });
  });
  const turn = (/** @type {string} */ address) => inTurn(() => history.replaceState(history.state, "", address));
  const close = () =>
    inTurn(() => {
      if (end.signal.aborted) return;
      end.abort();
      if (history.state?.viewer) back();
      else history.replaceState(null, "", folder);
    });
  return { turn, close };
}

/** Opens the viewer: one file, large. Arrow keys and buttons go to the other files, and Back closes it.
 * @param {string} bucket @param {Entry[] | (() => Entry[])} entries @param {Entry} first
 * @param {{seen?: (last: Entry) => void, acts?: (entries: Entry[]) => import("../file-list/acts.js").Act[]}} [list] `seen` is called at the end.
 * `acts`: what the list offers for a file. */
export function viewer(bucket, entries, first, { seen, acts } = {}) {
  const now = signal(first);
  const entry = () => now.value;
  const [files, end] = scope(() =>
    derived(() => (Array.isArray(entries) ? entries : entries()).filter((one) => !one.folder))
  );
  const index = () => files.value.findIndex((one) => one.key === entry().key);
  const beside = (/** @type {number} */ step) => files.value.at((index() + step) % files.value.length);
  const addressOf = (/** @type {string} */ key) => to(bucket, ...key.split("/"));
  const addressed = isAt(addressOf(first.key));
  const past = inHistory(addressOf(first.key), addressOf(folderAround(first.key)), () => {
    for (const one of document.querySelectorAll("dialog:not(.viewer)")) /** @type {HTMLDialogElement} */ (one).close();
    box.close();
  });
  const place = h("div", { class: "stage", tabindex: -1, autofocus: true });
  let left = new AbortController();
  let last_step = 1;
  const ahead = () => {
    const next = beside(last_step);
    if (next?.shown === "picture" && !asItIs(next)) prefetch(bucket, next);
  };
  const draw = () => {
    left.abort();
    left = new AbortController();
    if (place.contains(document.activeElement)) place.focus();
    place.replaceChildren(stage(bucket, entry(), { again: draw, shown: ahead, left: left.signal }));
  };
  const goTo = (/** @type {Entry} */ next) => {
    now.value = next;
    past.turn(addressOf(next.key));
    draw();
  };
  const turn = (/** @type {number} */ step) => () => goTo(beside(last_step = step) ?? entry());
  const keys = (/** @type {KeyboardEvent} */ event) => {
    if (event.key === "Delete" && !event.repeat && !isTyping(event.target)) return deletion()?.run();
    const step = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
    const taken = /** @type {Element} */ (event.target).matches("video, audio, input"); // these use the arrow keys
    if (!step || taken || event.altKey || event.metaKey) return;
    turn(step)();
    event.preventDefault();
  };
  const touch = swipes((step) => entry().shown === "text" || turn(step)()); // a text scrolls sideways
  const open = async () => {
    if (entry().needs_key) throw new Error(NEEDS_KEY);
    const [url] = await signed(bucket, [{ key: entry().key }]);
    globalThis.open(url, "_blank", "noopener");
  };
  const deletion = () => acts?.([entry()]).find((one) => one.key === "Delete");
  /** @returns {import("../../ui/menu.js").Item[]} */
  const items = () => {
    const sharing = {
      name: "Share",
      icon: /** @type {const} */ ("link"),
      run: () => share(bucket, entry()).catch(fail),
    };
    return [
      { name: "Download", icon: /** @type {const} */ ("download"), run: () => void download(bucket, [entry()]) },
      isForeign(bucket) ? undefined : sharing,
      { name: "Open in a new tab", icon: /** @type {const} */ ("new_tab"), run: () => void open().catch(fail) },
      deletion(),
    ].filter((one) => one !== undefined);
  };
  const actions = items().map((item) => ({
    ...item,
    run: () => items().find((one) => one.name === item.name)?.run(), // for the file that is shown by then
  }));
  const button = (/** @type {import("../../ui/menu.js").Item} */ { icon: sign = "more", name, run }) =>
    h("button", { class: "bare act", onclick: run }, icon(sign), name);
  const refocus = () => box.contains(document.activeElement) || place.focus(); // the button Undo vanishes with the focus
  const arrow = (/** @type {string} */ side, /** @type {string} */ name, /** @type {number} */ step) =>
    h(
      "button",
      { class: `only-icon ${side}`, "aria-label": name, hidden: () => files.value.length < 2, onclick: turn(step) },
      icon("back"),
    );
  const box = /** @type {HTMLDialogElement} */ (
    h(
      "dialog",
      { class: "viewer", "aria-label": "Preview", onkeydown: keys, onclick: () => void refocus(), ...touch },
      h(
        "div",
        { class: "head" },
        h("h2", {}, () => entry().name),
        h(
          "span",
          { class: "soft" },
          () => (index() < 0 ? "" : `${count(index() + 1)} of ${count(files.value.length)}`),
        ),
        ...actions.map(button),
        menuButton("Actions", () => actions),
        h("button", { class: "bare only-icon", "aria-label": "Close", onclick: () => box.close() }, icon("close")),
      ),
      place,
      arrow("before", "Previous file", -1),
      arrow("after", "Next file", 1),
    )
  );
  // When the file is deleted, the one that takes its place is shown.
  const [, unfollow] = scope(() => {
    let at = 0;
    effect(() => void (at = index() < 0 ? at : index()));
    follow((name, { gone = [] }) => {
      if (name !== bucket || !gone.includes(entry().key)) return;
      const others = files.value.filter((one) => !gone.includes(one.key));
      const next = others[at] ?? others.at(-1);
      if (next) goTo(next);
      else box.close();
    });
  });
  const finish = () => {
    if (!box.isConnected) return;
    box.close();
    left.abort();
    end();
    unfollow();
    past.close();
    messages(document.body);
    box.remove();
    if (entry().key !== first.key || addressed) seen?.(entry());
  };
  // `close` comes late: after Escape, the next key may have opened another viewer by then.
  for (const event of ["cancel", "close"]) box.addEventListener(event, finish);
  document.body.append(box);
  messages(box); // what lies outside a modal dialog is covered, and cannot be clicked
  draw();
  box.showModal();
}
