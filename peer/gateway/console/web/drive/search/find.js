/** Searches the names of a whole drive. Hits appear as they are found. Without words it lists everything, for example to
 * show the largest files first. */

import { pause } from "../../core/attention.js";
import { h } from "../../core/dom.js";
import { count } from "../../core/format.js";
import { icon } from "../../core/icons.js";
import { shortcut } from "../../core/keys.js";
import { to } from "../../core/route.js";
import { ended } from "../../core/signal.js";
import { joined } from "../../core/visible.js";
import { menu } from "../../ui/menu.js";
import { follow } from "../listing/changes.js";
import { folderAround } from "../listing/names.js";
import { order, sortItems } from "../file-list/columns.js";
import { layoutButton } from "../file-list/layout.js";
import { objectPage } from "../listing/listing.js";
import { listPage } from "../file-list/page.js";
import { Reading } from "../listing/reading.js";
import { isForeign, rootOf } from "../drives/received.js";
import { sharedHits } from "./everywhere.js";
import { searchField } from "./field.js";
import { hitsIn } from "./matcher.js";

const HITS_MOST = 10_000;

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
    text ? { most: HITS_MOST, pause } : { pause },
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
    below: text && !isForeign(bucket) && sharedHits(text),
    where: (entry) => joined(folderAround(entry.key).slice(root.length).split("/").slice(0, -1)),
    nothing: () =>
      h(
        "div",
        { class: "empty" },
        icon("search"),
        h("h2", {}, text ? `No name matches “${text}” in ${title}` : "Nothing is stored"),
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
