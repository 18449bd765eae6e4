/** A page with a list of files: a folder, or the hits of a search. Above the list are the actions, beside it the details
 * of the selection. */

import { addCommands } from "../../core/commands.js";
import { h, show } from "../../core/dom.js";
import { counted } from "../../core/format.js";
import { file, go, place as address, to } from "../../core/route.js";
import { derived, effect, ended, scope, untracked } from "../../core/signal.js";
import { visible } from "../../core/visible.js";
import { dialog } from "../../ui/dialog.js";
import { menu } from "../../ui/menu.js";
import { say } from "../../ui/say.js";
import { fail, toast } from "../../ui/toast.js";
import { actsOf } from "./acts.js";
import { chosenBar, chosenDetails, hasPanel, lostText, panelButton } from "./chosen.js";
import { heads, order } from "./columns.js";
import { fileList } from "./files.js";
import { details, place, share, tray, viewer } from "../later.js";
import { follow } from "../listing/changes.js";
import { layOut } from "./layout.js";
import { listenToKeys } from "./list-keys.js";
import { listState } from "./list-state.js";
import { Selection } from "./selection.js";

/** @typedef {import("../listing/names.js").Entry} Entry */
/** @typedef {import("../../core/dom.js").Child} Child */
/**
 * @typedef {object} Parts
 * @property {import("../move-copy-delete/organise.js").Here} here
 * @property {import("../listing/reading.js").Reading} reading
 * @property {string} name Announced to screen readers when the page opens.
 * @property {() => Child[]} bar Shown above the list while nothing is selected.
 * @property {() => Child} nothing Shown in an empty list.
 * @property {() => Child | Child[]} about Shown beside the list while nothing is selected.
 * @property {(at: {x: number, y: number}) => void} ground Opens the menu of the page itself.
 * @property {(entry: Entry) => string} [where] The path of a file, in lists with files of many folders.
 * @property {Record<string, unknown>} [area] More properties of the element around the list.
 * @property {string} [from] The key of the folder that was left: it is selected, as in a file manager.
 * @property {Child} [above] Precedes the list.
 * @property {Child} [below] Follows the list: the button that floats on phones, or further hits.
 */

/** Shows details where the page has no panel for them. @param {() => Child | Child[]} build */
export function detailsDialog(build) {
  const [content, end] = scope(() => h("div", { class: "details" }, ...[build()].flat()));
  void dialog("Details", [content], () => true, { does: "Done", told: true }).then(end);
}

/** The actions for entries of a page, and the details of one entry.
 * @param {import("../move-copy-delete/organise.js").Here} here @param {Selection} selection @param {() => void} reveal Scrolls to the current entry. */
function workOn(here, selection, reveal) {
  /** After the viewer, the file that it showed last is the current one. @param {Entry} last */
  const seen = (last) => {
    const at = selection.entries.value.findIndex((one) => one.key === last.key);
    if (at < 0) return;
    selection.go(at, { control: !hasPanel() || selection.chosen.value.size > 1 });
    reveal();
  };
  const open = (/** @type {Entry} */ entry) => {
    if (entry.folder) go(here.bucket, ...entry.key.split("/"));
    else viewer(here.bucket, () => selection.entries.value, entry, { seen, acts });
  };
  const about = (/** @type {Entry} */ one) =>
    details(here, one, {
      open: () => open(one),
      share: () => void share(here.bucket, one).catch(fail),
      more: () => acts([one]),
    });
  const inform = (/** @type {Entry} */ one) => detailsDialog(() => about(one));
  const acts = (entries = selection.all) => actsOf(here, entries, { open, details: hasPanel() ? undefined : inform });
  const press = (/** @type {string} */ key) => {
    const act = acts().find((one) => one.key === key);
    act?.run();
    return Boolean(act);
  };
  return { open, about, acts, press };
}

/** Opens the file that the address names, as soon as the list has it.
 * @param {Parts["here"]} here @param {Parts["reading"]} reading @param {(entry: Entry) => void} open */
function openAddressed({ bucket, prefix }, reading, open) {
  let since = 0;
  effect(() => {
    const name = file.value;
    if (!name || to(...address.value) !== to(bucket, ...prefix.split("/"))) return;
    const { entries, busy, as_of } = reading.state.value;
    const found = entries.find((one) => one.key === prefix + name);
    if (!found && (busy || !since || as_of < since)) {
      if (!since && !busy) reading.again(); // the list may be older than the file
      since ||= Date.now();
      return;
    }
    [file.value, since] = ["", 0];
    const folder = entries.some((one) => one.key === `${prefix}${name}/`);
    untracked(() => {
      if (found) return open(found);
      location.replace(to(bucket, ...prefix.split("/").slice(0, -1), ...(folder ? [name] : []), ""));
      if (!folder) toast(`“${name}” is not in this list. It may have been moved, renamed or deleted.`);
    });
  });
}

/** @param {Parts} parts */
export function listPage(
  { here, reading, name, bar, nothing, about, ground, where, area = {}, from = "", above = "", below = "" },
) {
  const selection = new Selection();
  follow((bucket, { come: [entry] = [], former }, renaming) => {
    if (bucket !== here.bucket || !entry || !former) return;
    selection.rename(former, entry.key);
    renaming.catch(() => selection.rename(entry.key, former));
  });
  const work = workOn(here, selection, () => list.reveal(selection.at));
  const { list, keys } = fileList(selection, {
    bucket: here.bucket,
    open: work.open,
    press: work.press,
    ground,
    where,
    place: (carried, to) => place(carried, to).catch(fail),
    menu: (at, entries) => menu(at, work.acts(entries)),
  });
  listenToKeys(here.bucket, selection, list, keys);
  ended(addCommands(() => work.acts().map((one) => ({ ...one, group: "Do", told: "Selected" }))));

  let wanted = from;
  let laid_out = false;
  let arriving = true;
  let listed_at = 0;
  effect(() => {
    const { entries, busy, as_of } = reading.state.value;
    const found = wanted ? entries.findIndex((one) => one.key === wanted) : -1;
    untracked(() => {
      if (!laid_out) layOut(entries);
      laid_out = entries.length > 0;
      if (as_of && as_of !== listed_at) selection.noteLost(entries); // the user's own changes precede their listing
      listed_at = as_of;
      const follows = selection.fill(entries, arriving);
      arriving = busy;
      if (found >= 0) selection.go(found, { control: !hasPanel() }); // on narrow pages a selection would hide the path
      if (found >= 0 || follows) queueMicrotask(() => list.reveal(selection.at));
    });
    if (found >= 0) wanted = "";
  });
  openAddressed(here, reading, work.open);
  effect(() => {
    const now = order.value;
    untracked(() => {
      if (reading.order !== now) reading.sort(now);
    });
  });
  /** The number that the bar with actions shows; 0 hides the bar. A single entry on a wide page needs no bar, because
   * its details offer the actions. */
  const many = derived(() => (selection.chosen.value.size > (hasPanel() ? 1 : 0) ? selection.all.length : 0));
  effect(() => {
    if (many.value) say(`${counted(many.value, "item")} selected`);
  });
  const lost = derived(() => lostText(selection));
  effect(() => lost.value && say(lost.value));
  const lost_in_bar = derived(() => (many.value || !hasPanel() ? lost.value : ""));
  const clear = () => {
    selection.clear();
    list.focus();
  };
  const toggle = panelButton();
  const top = () => {
    const [number, gone] = [many.value, lost_in_bar.value];
    return untracked(() => [...(number || gone ? chosenBar(number, gone, work.acts(), clear) : bar()), toggle]);
  };

  const elements = [
    show(h("header", { class: "bar" }), top),
    h(
      "div",
      { class: "split", "data-closed": () => !hasPanel() },
      h("div", { class: "files", ...area }, heads(), listState(reading, nothing), above, list, below),
      h(
        "aside",
        {},
        chosenDetails(selection, work.about, about),
        tray(),
      ),
    ),
  ];
  document.title = `${visible(name)} · Atoll`;
  ended(() => (document.title = "Atoll"));
  queueMicrotask(() => {
    if (document.activeElement === document.body) list.focus({ preventScroll: true });
    say(name);
  });
  return elements;
}
