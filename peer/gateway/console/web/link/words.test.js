/** How the page words errors. */

import { sentence, silence } from "./words.js";

const at = (/** @type {string} */ place) =>
  Object.defineProperty(globalThis, "location", {
    value: new URL(`http://127.0.0.1:1/#/${place}`),
    configurable: true,
  });

Deno.test("the drive does not speak of peers", () => {
  at("home/");
  const codes = ["ServiceUnavailable", "SlowDown", "OutcomeUnknown", "InsufficientStorage", "Corrupt", "InternalError"];
  const seen = [
    ...codes.map((code) => sentence("ask another peer", code)),
    sentence("no majority (peer-2: x)"),
    silence(),
  ];
  if (/peer/i.test(seen.join())) throw new Error(seen.join());
  if (sentence("the name is taken", "Conflict") !== "The name is taken.") throw new Error("a message was lost");
});

Deno.test("the page gives no advice that needs a shell, unless an operator has no other way", () => {
  at("home/");
  const seen = [
    sentence("the policy denies this; see `atoll bucket policy b`"),
    sentence("it is full; ask for more, or go back in time (`atoll rewind`), which may use more"),
    sentence("these are too many; select fewer, or use `atoll get -r`"),
  ];
  at("~control");
  seen.push(
    sentence("there is no tenant 'x'; `atoll tenant list` shows all"),
    sentence("no; run `atoll ring upgrade`"),
  );
  const wanted = [
    "The policy denies this.",
    "It is full; ask for more, or go back in time, which may use more.",
    "These are too many; select fewer.",
    "There is no tenant 'x'.",
    "No; run “atoll ring upgrade”.",
  ];
  if (JSON.stringify(seen) !== JSON.stringify(wanted)) throw new Error(JSON.stringify(seen));
});

Deno.test("in the control room a quorum error names the unreachable peers, without their addresses", () => {
  at("~control");
  const told =
    "no majority of the owners of this key answered (peer-3: cannot reach the peer at 10.0.0.3:7402: Connect" +
    " call failed ('10.0.0.3', 7402); peer-2: cannot reach the peer at 10.0.0.2:7402); try again";
  const seen = [
    sentence(told),
    sentence("no majority answered; try again"),
    sentence("the name is taken"),
    sentence("`atoll ls` finds no a`b`c."),
  ];
  const wanted = [
    "Too few peers answer: peer-3 and peer-2 cannot be reached.",
    "Too few peers answer.",
    "The name is taken.",
    "“atoll ls” finds no a`b`c.",
  ];
  if (JSON.stringify(seen) !== JSON.stringify(wanted)) throw new Error(JSON.stringify(seen));
});
