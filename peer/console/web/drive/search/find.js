/** Searches the names of a whole drive. Hits appear as they are found. Without words it lists everything, for example to
 * show the largest files first. */

import { h } from "../../core/dom.js";
import { count } from "../../core/format.js";
import { icon } from "../../core/icons.js";
import { shortcut } from "../../core/keys.js";
import { go, place, to } from "../../core/route.js";
import { ended } from "../../core/signal.js";
import { joined } from "../../core/visible.js";
import { menu } from "../../ui/menu.js";
import { follow } from "../listing/changes.js";
import { entryOf, folderAround, folderOf } from "../listing/names.js";
import { order, sortItems } from "../file-list/columns.js";
import { layoutButton } from "../file-list/layout.js";
import { objectPage } from "../listing/listing.js";
import { listPage } from "../file-list/page.js";
import { Reading } from "../listing/reading.js";
import { rootOf } from "../drives/received.js";
import { matcher } from "./matcher.js";

/** @typedef {import("../listing/names.js").Entry} Entry */

const TYPED_MS = 300;
const HITS_MOST = 10_000;

/** The hits in one page of objects: files, and folders that no earlier page had. Every word must be in the path, and
 * one of them in the name itself.
 * @param {any[]} objects @param {string} root Its own path does not count. @param {string} text @param {Set<string>} known The folders of earlier pages; those of this page are added. @returns {Entry[]} */
function hitsIn(objects, root, text, known) {
  /** @type {Entry[]} */
  const found = [];
  const matches = matcher(text, true);
  const fits = (/** @type {string} */ key) => key.length > root.length && matches(key.slice(root.length));
  for (const object of objects) {
    const parts = text.trim() ? object.key.split("/").slice(0, -1) : [];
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
 * @param {string} bucket @param {string} title @param {string} [text] @param {string} [root] The folder to search in. */
export function searchField(bucket, title, text = "", root = "") {
  let timer = 0;
  ended(() => clearTimeout(timer));
  const search = () => {
    clearTimeout(timer);
    const wanted = input.value.trim();
    if (wanted === text) return;
    const address = ["~find", bucket, wanted, ...(root ? ["", root] : [])];
    if (text) location.replace(to(...address)); // replaces the address, so that one step back leaves the search
    else if (wanted) go(...address);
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
        if (event.key !== "Escape") return;
        input.blur();
        if (place.value[0] !== "~find" || input.value.trim()) return;
        clearTimeout(timer);
        location.replace(to(bucket, ...root.split("/")));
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
 * @param {string} bucket @param {string} text @param {string} by "size" for the largest first. @param {string} [root] The folder to search in. */
export function foundPage(bucket, text, by, root = "") {
  const { title } = rootOf(bucket, root);
  const href = to(bucket, ...root.split("/"));
  if (by === "size") order.value = { by: "size", down: true };
  const known = new Set();
  const reading = new Reading(
    async (after, stop) => {
      if (!after) known.clear();
      const { objects, next } = await objectPage(bucket, root, after, stop);
      return { entries: hitsIn(objects, root, text, known), next, looked: objects.length };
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
      prefix: root,
      changed: () => reading.again(),
    },
    reading,
    name,
    bar: () => [
      h("a", { class: "up", href, "aria-label": `To ${title}` }, icon("back")),
      h(
        "div",
        { class: "crumbs" },
        h("a", { href }, title),
        h("h1", {}, name),
      ),
      searchField(bucket, title, text, root),
      layoutButton(),
    ],
    where: (entry) => joined(folderAround(entry.key).slice(root.length).split("/").slice(0, -1)),
    nothing: () =>
      h(
        "div",
        { class: "empty" },
        icon("search"),
        h("h2", {}, text ? `No name matches “${text}”` : "Nothing is stored"),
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
