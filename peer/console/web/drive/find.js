/** Searches the names of a whole drive. Hits appear as they are found. Without words it lists everything, for example to
 * show the largest files first. */

import { h } from "../core/dom.js";
import { count } from "../core/format.js";
import { icon } from "../core/icons.js";
import { shortcut } from "../core/keys.js";
import { go, to } from "../core/route.js";
import { ended } from "../core/signal.js";
import { joined } from "../core/visible.js";
import { menu } from "../ui/menu.js";
import { follow } from "./changes.js";
import { drives } from "./drives.js";
import { entryOf, folderAround, folderOf, plain } from "./names.js";
import { order, sortItems } from "./columns.js";
import { layoutButton } from "./layout.js";
import { objectPage } from "./listing.js";
import { listPage } from "./page.js";
import { Reading } from "./reading.js";

/** @typedef {import("./names.js").Entry} Entry */

const TYPED_MS = 300;
const HITS_MOST = 10_000;

/** The hits in one page of objects: files, and folders that no earlier page had. Every word must be in the path, and
 * one of them in the name itself.
 * @param {any[]} objects @param {string[]} words @param {Set<string>} known The folders of earlier pages; those of this page are added. @returns {Entry[]} */
function hitsIn(objects, words, known) {
  /** @type {Entry[]} */
  const found = [];
  const fits = (/** @type {string} */ path) => {
    const low = plain(path);
    const name = low.slice(folderAround(low).length);
    return words.every((word) => low.includes(word)) && (!words.length || words.some((word) => name.includes(word)));
  };
  for (const object of objects) {
    const parts = words.length ? object.key.split("/").slice(0, -1) : [];
    for (let depth = 1; depth <= parts.length; depth += 1) {
      const folder = `${parts.slice(0, depth).join("/")}/`;
      if (known.has(folder)) continue;
      known.add(folder);
      if (fits(folder)) found.push(folderOf(folder, folderAround(folder)));
    }
    if (!object.key.endsWith("/") && fits(object.key)) found.push(entryOf(object, folderAround(object.key)));
  }
  return found;
}

/** The search field of a drive's pages. It searches while the user types.
 * @param {string} bucket @param {string} title @param {string} [text] */
export function searchField(bucket, title, text = "") {
  let timer = 0;
  ended(() => clearTimeout(timer));
  const search = () => {
    clearTimeout(timer);
    const wanted = input.value.trim();
    if (wanted === text) return;
    if (text) location.replace(to("~find", bucket, wanted)); // replaces the address, so that one step back leaves the search
    else if (wanted) go("~find", bucket, wanted);
  };
  const input = /** @type {HTMLInputElement} */ (
    h("input", {
      type: "search",
      value: text,
      placeholder: `Search in ${title}`,
      "aria-label": `Search in ${title}`,
      oninput: () => {
        clearTimeout(timer);
        timer = setTimeout(search, TYPED_MS);
      },
      onkeydown: (/** @type {KeyboardEvent} */ event) => {
        if (event.key === "Escape") input.blur();
      },
    })
  );
  ended(shortcut("/", "Find", () => input.focus()));
  if (text) {
    queueMicrotask(() => {
      if (document.activeElement !== document.body) return;
      input.focus();
      input.setSelectionRange(text.length, text.length);
    });
  }
  return h(
    "form",
    {
      class: "search",
      role: "search",
      onsubmit: (/** @type {Event} */ event) => {
        event.preventDefault();
        search();
      },
    },
    icon("search"),
    input,
    h("kbd", { "aria-hidden": "true" }, "/"),
  );
}

/** The page with the hits of a search in one drive.
 * @param {string} bucket @param {string} text @param {string} by "size" for the largest first. */
export function foundPage(bucket, text, by) {
  const drive = drives.value?.find((one) => one.name === bucket);
  const title = drive?.title ?? bucket;
  const words = plain(text).split(/\s+/).filter(Boolean);
  if (by === "size") order.value = { by: "size", down: true };
  const known = new Set();
  const reading = new Reading(
    async (after, stop) => {
      if (!after) known.clear();
      const { objects, next } = await objectPage(bucket, "", after, stop);
      return { entries: hitsIn(objects, words, known), next, looked: objects.length };
    },
    order.value,
    text ? { most: HITS_MOST } : {},
  );
  follow((name, change, work) => {
    if (name === bucket) reading.change({ gone: change.gone }, work);
  });
  const back = () => history.back();
  const end = shortcut("Escape", "Back", back);
  ended(() => {
    reading.end();
    end();
  });
  const name = text ? `“${text}”` : "Everything";
  return listPage({
    here: {
      bucket,
      prefix: "",
      changed: () => reading.again(),
    },
    reading,
    name,
    bar: () => [
      h("a", { class: "up", href: to(bucket, ""), "aria-label": `To ${title}` }, icon("back")),
      h(
        "div",
        { class: "crumbs" },
        h("a", { href: to(bucket, "") }, title),
        h("h1", {}, name),
      ),
      searchField(bucket, title, text),
      layoutButton(),
    ],
    where: (entry) => joined(folderAround(entry.key).split("/").slice(0, -1)),
    nothing: () =>
      h(
        "div",
        { class: "empty" },
        icon("search"),
        h("h2", {}, text ? `No name has “${text}” in it` : "Nothing is stored"),
      ),
    about: () => [
      h("h2", { class: "title" }, name),
      h("p", { class: "soft" }, () => {
        const { entries, looked, busy } = reading.state.value;
        return `${count(entries.length)} found among ${count(looked)} names${busy ? " so far" : ""}`;
      }),
    ],
    ground: (where) => menu(where, sortItems()),
  });
}
