/** Links in mails: `#/~confirm/CODE` and `#/~reset/CODE`, and invitations: `#/~invite/CODE/NAME`. Browsers do not send
 * the part behind the `#` to servers. The code is removed from the address and the history at once. It is used only when
 * the user presses a button, because mail programs open links, too. */

import { place } from "../core/route.js";
import { signal } from "../core/signal.js";

/** What the opened link is for, until that is done.
 * @type {import("../core/signal.js").Signal<{step: "confirm" | "reset" | "invite", code: string, name: string} | null>} */
export const mailed = signal(null);

/** Takes the code out of the address, if it has one. */
function take() {
  const [, step, code = "", name = ""] = location.hash.match(/^#\/~(confirm|reset|invite)\/([^/]*)\/?(.*)$/) ?? [];
  if (!step) return;
  history.replaceState(null, "", "#/");
  place.value = [];
  mailed.value = { step: /** @type {"reset"} */ (step), code, name };
}

take();
addEventListener("hashchange", take, { capture: true }); // before any page reads the address
