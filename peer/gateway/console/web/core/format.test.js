/** Times in the peers' sentences. */

import { exactly, localTimes } from "./format.js";

Deno.test("a time in a sentence becomes local, but not one in a name or a command", () => {
  const at = "2027-01-09T11:02:29Z";
  const local = exactly(Date.parse(at));
  for (
    const text of [
      "it has copied up to @",
      "@ is in the future",
      "Ann's 'a' ends @ in Ben's 'b'",
      "since @, at @ (twice; until @).",
    ]
  ) {
    const seen = localTimes(text.replaceAll("@", at));
    if (seen !== text.replaceAll("@", local)) throw new Error(seen);
  }
  const names = [`no key 'a ${at} b'`, `no key "Ann's ${at} b"`, `“a ${at} b” is gone`, `run \`atoll get ${at} x\``];
  for (
    const text of [...names, `logs/${at}`, `no ${at}.log`, `the key '${at}'`, `with --at ${at}`, "at 2027-99-99T99Z"]
  ) {
    if (localTimes(text) !== text) throw new Error(localTimes(text));
  }
});
