/** How the page words errors. */

import { sentence } from "./words.js";

Deno.test("a quorum error names the unreachable peers, without their addresses", () => {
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
