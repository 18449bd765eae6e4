/** Links in mails: `#/~confirm/CODE` and `#/~reset/CODE`, and invitations: `#/~invite/CODE/NAME`. Browsers do not send
 * the part behind the `#` to servers. The code is removed from the address and the history at once. It is used only when
 * the user presses a button, because mail programs open links, too. */

import { place } from "../core/route.js";
import { signal } from "../core/signal.js";

/** The tab keeps a link for a new password over reloads, as its code is not in the address any more. */
const KEPT = "atoll-mailed";

/** What the opened link is for, until that is done.
 * @type {import("../core/signal.js").Signal<{step: "confirm" | "reset" | "invite", code: string, name: string} | null>} */
export const mailed = signal(JSON.parse(sessionStorage.getItem(KEPT) ?? "null"));

/** From now on, a reload does not bring the link's form back. */
export const forgetMailed = () => sessionStorage.removeItem(KEPT);

/** Takes the code out of the address, if it has one. */
function take() {
  const [, step, code = "", name = ""] = location.hash.match(/^#\/~(confirm|reset|invite)\/([^/]*)\/?(.*)$/) ?? [];
  if (!step) return;
  history.replaceState(null, "", "#/");
  place.value = [];
  mailed.value = { step: /** @type {"reset"} */ (step), code, name };
  if (step === "confirm") forgetMailed();
  else sessionStorage.setItem(KEPT, JSON.stringify(mailed.value));
}

take();
addEventListener("hashchange", take, { capture: true }); // before any page reads the address
