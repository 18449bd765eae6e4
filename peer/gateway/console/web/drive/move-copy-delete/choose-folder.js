/** A tree of drives and their folders, in which the user chooses a target. */

import { h, show } from "../../core/dom.js";
import { icon } from "../../core/icons.js";
import { signal, untracked } from "../../core/signal.js";
import { folderPages } from "../listing/listing.js";
import { marks } from "../sharing/marks.js";
import { byName } from "../listing/names.js";

/** @typedef {import("../file-list/carried.js").Target} Target */
/** `inside`: the folders in it; null until they are read.
 * @typedef {{bucket: string, prefix: string, name: string, level: number, open: import("../../core/signal.js").Signal<boolean>, inside: import("../../core/signal.js").Signal<Node[] | null>}} Node */

const PAGES_MOST = 30;
const FOLDERS_MOST = 2_000;

/** @param {string} bucket @param {string} prefix @param {string} name @param {number} level @returns {Node} */
const node = (bucket, prefix, name, level) => ({
  bucket,
  prefix,
  name,
  level,
  open: signal(false),
  inside: signal(null),
});

/** Opens a folder in the tree. Its folders are read the first time. @param {Node} one */
async function unfold(one) {
  one.open.value = true;
  if (one.inside.value) return;
  const read = folderPages(one.bucket, one.prefix);
  /** @type {import("../listing/names.js").Entry[]} */
  const found = [];
  let after = "";
  for (let pages = 0; pages < PAGES_MOST && found.length < FOLDERS_MOST; pages += 1) {
    const page = await read(after, new AbortController().signal);
    found.push(...page.entries.filter((entry) => entry.folder));
    after = page.next;
    if (!after) break;
  }
  one.inside.value = found.sort(byName).map(({ key, name }) => node(one.bucket, key, name, one.level + 1));
}

/** `chosen`: at first the folder that is proposed, then the one that the user chooses.
 * @param {import("../../core/signal.js").Signal<Target>} chosen @param {(error: unknown) => void} fail @param {(one: Target) => boolean} isLeftOut @param {(Target & {title: string})[]} tops */
export function folderTree(chosen, fail, isLeftOut, tops) {
  const roots = tops.map((one) => node(one.bucket, one.prefix, one.title, 1));
  const here = (/** @type {Node} */ one) => one.bucket === chosen.value.bucket && one.prefix === chosen.value.prefix;
  /** @param {Node[]} nodes @returns {Node[]} */
  const shown = (nodes) =>
    nodes.filter((one) => !isLeftOut(one)).flatMap((
      one,
    ) => [one, ...(one.open.value ? shown(one.inside.value ?? []) : [])]);
  const choose = (/** @type {Node | undefined} */ one) => {
    if (!one) return;
    chosen.value = { bucket: one.bucket, prefix: one.prefix };
    queueMicrotask(() => tree.querySelector("[aria-selected=true]")?.scrollIntoView({ block: "nearest" }));
  };
  const fold = (/** @type {Node} */ one) => {
    if (one.open.value) one.open.value = false;
    else unfold(one).catch(fail);
  };

  const keys = (/** @type {KeyboardEvent} */ event) => {
    const all = shown(roots);
    const at = all.findIndex(here);
    const one = all[at];
    const around = all.slice(0, Math.max(0, at)).findLast((each) => each.level < (one?.level ?? 0));
    if (event.key === "ArrowDown") choose(all[Math.min(all.length - 1, at + 1)]);
    else if (event.key === "ArrowUp") choose(all[Math.max(0, at - 1)]);
    else if (event.key === "Home") choose(all[0]);
    else if (event.key === "End") choose(all.at(-1));
    else if (event.key === "ArrowRight" && one) one.open.value ? choose(shown(one.inside.value ?? [])[0]) : fold(one);
    else if (event.key === "ArrowLeft" && one) one.open.value ? fold(one) : choose(around);
    else if (event.key === "Enter") tree.closest("form")?.requestSubmit();
    else return;
    event.preventDefault();
  };

  const row = (/** @type {Node} */ one, /** @type {number} */ index) =>
    h(
      "li",
      {
        id: `folder-${index}`,
        role: "treeitem",
        class: `level-${Math.min(one.level, 8)}`,
        "aria-level": one.level,
        "aria-selected": () => String(here(one)),
        "aria-expanded": () => (one.inside.value?.length === 0 ? null : String(one.open.value)),
        onclick: () => choose(one),
        ondblclick: () => fold(one),
      },
      h(
        "span",
        {
          class: "fold",
          "data-open": () => one.open.value,
          "data-none": () => one.inside.value?.length === 0,
          onclick: (/** @type {Event} */ event) => {
            event.stopPropagation();
            fold(one);
          },
        },
        icon("back"),
      ),
      icon(one.prefix ? "folder" : "drive"),
      h("span", { class: "name" }, one.name),
      marks(one.bucket, one.prefix),
    );
  const tree = show(
    h("ul", {
      class: "tree",
      role: "tree",
      tabindex: 0,
      autofocus: true,
      "aria-label": "Folders",
      onkeydown: keys,
      "aria-activedescendant": () => {
        const at = shown(roots).findIndex(here);
        return at < 0 ? null : `folder-${at}`;
      },
    }),
    () => shown(roots).map(row),
  );

  /** Opens the tree down to the proposed folder. */
  const begin = async () => {
    const { bucket, prefix } = untracked(() => chosen.value);
    let one = roots.find((each) => each.bucket === bucket && prefix.startsWith(each.prefix));
    while (one) {
      await unfold(one);
      one = one.inside.value?.find((each) => prefix.startsWith(each.prefix));
    }
    choose(shown(roots).find(here));
  };
  begin().catch(fail);
  return tree;
}
