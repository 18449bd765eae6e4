/** What the palette offers for what was typed. */

import { addCommands, matching } from "./commands.js";

Deno.test("the best matching commands come first, and the search for the text last", () => {
  const run = () => {};
  addCommands(() => [{ name: "Upload files", group: "Do", run }, { name: "Repair", group: "Go to", run }]);
  const end = addCommands((text) => text ? [{ name: `Find “${text}”`, group: "Find", run }] : []);
  addCommands(
    () => [{ name: "Files", group: "Go to", run }, { name: "Delete", words: "remove file", group: "Do", run }],
  );
  const names = (/** @type {string} */ text) => matching(text).map((one) => one.name).join(", ");
  const seen = [names("fil"), names("FILES up"), names("nothing"), names("").includes("Repair")];
  end();
  seen.push(names("nothing"));
  const wanted = [
    "Files, Delete, Upload files, Find “fil”",
    "Upload files, Find “FILES up”",
    "Find “nothing”",
    true,
    "",
  ];
  if (JSON.stringify(seen) !== JSON.stringify(wanted)) throw new Error(JSON.stringify(seen));
});

Deno.test("a dangerous command comes after the search, however well it matches", () => {
  const run = () => {};
  addCommands(() => [{ name: "Sign out", group: "Do", danger: true, run }, { name: "Find", group: "Find", run }]);
  const names = matching("sign out").map((one) => one.name).join();
  if (names !== "Find,Sign out") throw new Error(names);
});
