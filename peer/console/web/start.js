/** The entry point of the page: signs in, and shows the room that the address names. Each room's modules are loaded when
 * it is opened. Modules that its first view does not need follow when the page is idle, so that the page goes on working
 * if the peer that served it dies. */

import { h, show } from "./core/dom.js";
import { counted } from "./core/format.js";
import { place } from "./core/route.js";
import { soon } from "./core/soon.js";
import { signal, untracked } from "./core/signal.js";
import { renewPass, uploading, user } from "./link/api.js";
import "./ui/palette.js";
import { home } from "./link/members.js";
import { useTheme } from "./ui/shell.js";
import { isWaiting } from "./ui/waiting.js";
import { linkResult, useLink } from "./you/link.js";
import { mailed } from "./you/mailed.js";

const IDLE_MS = 200;
const FIRST_VIEW_MS = 5_000;
const AGAIN_MS = 2_000;
/** `index.html` shows the same words before any script has arrived. */
const LOADING = "Loading Atoll…";

/** `rest` loads the modules that the first view does not need.
 * @typedef {{room: () => Element, rest?: () => Promise<unknown>}} Room */
/** @type {Record<string, () => Promise<Room>>} */
const ROOMS = {
  control: () => import("./control/control.js"),
  drive: () => import("./drive/drive.js"),
};

const signing = () => import("./you/sign-in.js");

const opened = signal(/** @type {{name: string, element: Element} | null} */ (null));
const trouble = signal("");
/** Whether a module could not be loaded: the peer that served the page died before it had sent all of it. */
const unfinished = signal(false);
/** The user whose data this page shows, from the first sign-in on. */
let owner = "";

/** The control room's addresses begin with `~control`, which cannot name a bucket; everything else is the drive. */
const wanted = () => (place.value[0] === "~control" ? "control" : "drive");

async function open() {
  const name = wanted();
  const { room, rest } = await /** @type {() => Promise<Room>} */ (ROOMS[name])();
  if (wanted() === name) opened.value = { name, element: room() };
  // The other modules would compete with the first list for the browser's few connections.
  const latest = Date.now() + FIRST_VIEW_MS;
  do await new Promise((go) => setTimeout(go, IDLE_MS)); while (isWaiting() && Date.now() < latest);
  Promise.all([rest?.(), signing(), import("./ui/newcomers.js")]).catch(() => {});
}

const lose = () => {
  unfinished.value = true;
};

/** A sentence for the sign-in page if uploads wait for a new session; "" if none do. */
const waiting = () =>
  uploading.value ? `The upload of ${counted(uploading.value, "file")} goes on when you have signed in again.` : "";

/** Shown in place of a module that has not arrived. */
const elsewhere = () =>
  unfinished.value
    ? [
      "A part of this page did not arrive. ",
      h("a", { class: "link", href: `${home.value}/${location.hash}` }, "Load it again"),
    ]
    : LOADING;

function page() {
  const empty = () => show(h("p", { class: "waiting", role: "status" }), elsewhere);
  if (user.value === undefined) return h("p", { class: "waiting" }, () => trouble.value || LOADING);
  if (mailed.value || user.value === null) {
    if (unfinished.value) return empty();
    const begun = { told: untracked(waiting), ...linkResult.value };
    const load = async () => {
      const { signIn } = await signing();
      return () => signIn(begun);
    };
    return soon(load, lose, empty());
  }
  if (owner && owner !== user.value.name) {
    // The session had ended, and another user has signed in: reload, so that no data of the former user stays.
    history.replaceState(null, "", "#/");
    location.reload();
    return "";
  }
  owner = user.value.name;
  const name = wanted();
  if (opened.value?.name === name) return opened.value.element;
  open().catch(lose);
  return empty();
}

useTheme();
if (location.pathname === "/admin" && !location.hash) location.hash = "#/~control";
show(/** @type {Element} */ (document.querySelector(".page-frame")), page);

async function begin() {
  while (user.value === undefined) {
    try {
      await useLink();
      if (user.value === undefined) await renewPass();
    } catch (error) {
      trouble.value = `${error instanceof Error ? error.message : String(error)} This page tries again by itself.`;
      await new Promise((go) => setTimeout(go, AGAIN_MS));
    }
  }
}
begin();
