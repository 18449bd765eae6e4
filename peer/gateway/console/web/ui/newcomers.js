/** Gives the page the use of peers that joined after it was loaded. Browsers never widen the security policy of a page,
 * so it loads itself again, at a moment when the user loses nothing by that. */

import { isTyping } from "../core/keys.js";
import { answers } from "../link/health.js";
import { HERE, home, newcomers } from "../link/members.js";

const KNOCK_MS = 1_000;
/** What a reload would take from the screen. */
const IN_USE = "dialog[open], :popover-open, .toast, .sign-in, .upload.failed";

/** Whether the user has filled in a field since the address changed. */
let edited = false;

/** Uploads and long tasks object to leaving the page. */
const isIdle = () =>
  !edited && !isTyping(document.activeElement) && !document.querySelector(IN_USE) &&
  dispatchEvent(new Event("beforeunload", { cancelable: true }));

async function renew() {
  if (home.value !== HERE) return; // the session's cookie may belong to the other host
  if (newcomers.value.some((one) => one.alive) && await answers(HERE, KNOCK_MS) && isIdle()) location.reload();
}

addEventListener("input", () => (edited = true), { capture: true });
addEventListener("hashchange", () => {
  edited = false;
  renew();
});
document.addEventListener("visibilitychange", () => document.hidden && renew());
