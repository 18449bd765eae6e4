/** Signs in with the ticket of a link. */

import { go } from "../core/route.js";
import { ask, Problem, renewPass, user } from "../link/api.js";
import { toast } from "../ui/toast.js";

const VOID = "This link was used already, or is too old. Sign in here, or ask for another one.";

/** @param {string} ticket @param {() => void} spend Called as soon as a peer has judged the ticket.
 * @param {{value: object}} linkResult Gets what the sign-in page is to show. */
export async function signInWith(ticket, spend, linkResult) {
  try {
    const { token } = await ask("/v1/auth/link", { method: "POST", json: { link: ticket }, single: true });
    spend();
    await renewPass(token);
    if (user.value?.operator) go("~control");
  } catch (error) {
    if (!(error instanceof Problem) || !error.status || error.status === 503) throw error;
    spend();
    const wrong = error.code === "CodeExpired" ? VOID : error.message;
    linkResult.value = error.code === "SecondFactorRequired" ? error.more : { wrong };
    if (user.value === undefined) await renewPass();
    if (user.value) {
      toast(`${wrong ?? "A code is needed."} You are still signed in as ${user.value.name}.`, { error: true });
    }
  }
}
