/** The entry point of the page: signs in, and shows the room that the address names. Each room's modules are loaded when
 * it is opened. Modules that its first view does not need follow when the page is idle, so that the page goes on working
 * if the peer that served it dies. */

import { h, show } from "./core/dom.js";
import { counted } from "./core/format.js";
import { place } from "./core/route.js";
import { soon } from "./core/soon.js";
import { derived, effect, signal, untracked } from "./core/signal.js";
import { renewPass, uploading, user } from "./link/api.js";
import "./ui/palette.js";
import { home } from "./link/members.js";
import { inControlRoom } from "./link/words.js";
import { useTheme } from "./ui/shell.js";
import { fail, toast } from "./ui/toast.js";
import { isWaiting } from "./ui/waiting.js";
import { linkResult, useLink } from "./you/link.js";
import { mailed } from "./you/mailed.js";

const IDLE_MS = 200;
const FIRST_VIEW_MS = 5_000;
const AGAIN_MS = 2_000;
/** `index.html` shows the same words before any script has arrived. */
const LOADING = "Loading Atoll…";
const BROKEN = "This page has had an error, so parts of it may be out of date. Reload it.";

/** The effects of `room` end when it is left, or the session ends. `rest` loads the modules that the first view does not need.
 * @typedef {{room: () => Element, rest?: () => Promise<unknown>}} Room */
/** @type {Record<string, () => Promise<Room>>} */
const ROOMS = {
  control: () => import("./control/control.js"),
  drive: () => import("./drive/drive.js"),
};

const signing = () => import("./you/sign-in.js");

const trouble = signal("");
/** Whether a module could not be loaded: the peer that served the page died before it had sent all of it. */
const unfinished = signal(false);
/** The user whose data this page shows, from the first sign-in on. */
let owner = "";

/** The control room's addresses begin with `~control`, which cannot name a bucket; everything else is the drive. */
const wanted = derived(() => (place.value[0] === "~control" ? "control" : "drive"));
/** Like `user`, but only the name: a room is not built again for other changes of the account. */
const signedIn = derived(() => user.value && user.value.name);

/** Resolves to the function that builds a room. @param {string} name */
async function open(name) {
  const { room, rest } = await /** @type {() => Promise<Room>} */ (ROOMS[name])();
  loadLater(rest);
  return room;
}

/** @param {Room["rest"]} rest */
async function loadLater(rest) {
  // The other modules would compete with the first list for the browser's few connections.
  const latest = Date.now() + FIRST_VIEW_MS;
  do await new Promise((go) => setTimeout(go, IDLE_MS)); while (isWaiting() && Date.now() < latest);
  Promise.all([rest?.(), signing(), import("./ui/newcomers.js"), import("./ui/help.js")]).catch(() => {});
}

const lose = () => {
  unfinished.value = true;
};

/** Why the sign-in page has taken the place of a room, and whether uploads wait; "" if no session has ended. */
function interruption() {
  if (!owner || user.value) return "";
  const files = counted(uploading.value, "file");
  return `Your session has ended.${
    uploading.value ? ` The upload of ${files} goes on when you have signed in again.` : ""
  }`;
}

/** Shown until a peer has said who is signed in, for which it needs a majority. */
const unchecked = () =>
  h(
    "p",
    { class: "waiting", role: "status" },
    trouble.value ? `${trouble.value} This page tries again by itself.` : LOADING,
    trouble.value && inControlRoom() && soon(async () => (await import("./control/lab/lab.js")).rescue, lose),
  );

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
  if (signedIn.value === undefined) return unchecked();
  if (mailed.value || signedIn.value === null) {
    if (unfinished.value) return empty();
    const begun = { told: untracked(interruption), ...linkResult.value };
    const load = async () => {
      const { signIn } = await signing();
      return () => signIn(begun);
    };
    return soon(load, lose, empty());
  }
  if (owner && owner !== signedIn.value) {
    // The session had ended, and another user has signed in: reload, so that no data of the former user stays.
    history.replaceState(null, "", "#/");
    location.reload();
    return "";
  }
  owner = signedIn.value;
  const name = wanted.value;
  return soon(() => open(name), lose, empty());
}

// When a session ends, only the sign-in stays. Messages are hidden until their user is back: they may tell what failed.
effect(() => {
  const has_ended = signedIn.value === null && Boolean(owner);
  document.body.classList.toggle("signed-out", has_ended);
  if (!has_ended) return;
  for (const one of document.querySelectorAll("dialog")) one.close();
  linkResult.value = {};
});

addEventListener("error", (event) => event.error && toast(BROKEN, { error: true }));
addEventListener("unhandledrejection", (event) => fail(event.reason));

useTheme();
if (location.pathname === "/admin" && !location.hash) location.hash = "#/~control";
show(/** @type {Element} */ (document.querySelector(".page-frame")), page);

async function begin() {
  while (user.value === undefined) {
    try {
      await useLink();
      if (user.value === undefined) await renewPass();
    } catch (error) {
      trouble.value = error instanceof Error ? error.message : String(error);
      await new Promise((go) => setTimeout(go, AGAIN_MS));
    }
  }
}
begin();
