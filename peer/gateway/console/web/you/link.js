/** Links that sign in once, without a password: `#/~in/TICKET`. Browsers do not send the part behind the `#` to servers.
 * The ticket is removed from the address and the history before any peer is asked about it. */

import { place } from "../core/route.js";
import { signal } from "../core/signal.js";
import { renewPass, user } from "../link/api.js";
import { toast } from "../ui/toast.js";

/** What the sign-in page shows after a link that did not sign in: the reason, or the challenge whose code is still
 * missing. `refused`: the reason, after a provider.
 * @type {import("../core/signal.js").Signal<{wrong?: string, refused?: string, challenge?: string, factors?: string[]}>} */
export const linkResult = signal({});

let ticket = "";

/** Signs in with the link in the address, if there is one, or shows why a provider did not sign in.
 * Throws Problem if no peer can check the link; the next call
 * tries again. If the link is not valid, the present session goes on. */
export async function useLink() {
  if (place.value[0] === "~in") {
    ticket = place.value[1] ?? "";
    history.replaceState(null, "", "#/");
    place.value = [];
    linkResult.value = {};
  }
  if (place.value[0] === "~sso") {
    const [, reason = "", wanted = ""] = place.value;
    place.value = [];
    location.replace(`#/${wanted.replace(/^\//, "")}`);
    const refused = (await import("./providers.js")).failure(reason);
    linkResult.value = { refused };
    if (user.value === undefined) await renewPass();
    if (user.value) toast(`${refused} You are still signed in as ${user.value.name}.`, { error: true });
  }
  if (ticket) await (await import("./link-ticket.js")).signInWith(ticket, () => (ticket = ""), linkResult);
}

/** A link may be opened in a page that is already there. */
addEventListener("hashchange", () => useLink().catch((error) => toast(error.message, { error: true })));
