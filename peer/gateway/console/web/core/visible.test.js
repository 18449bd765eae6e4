import { joined, visible, withoutTurns } from "./visible.js";

Deno.test("direction overrides in a name cannot disguise its extension", () => {
  const shown = [
    ["invoice\u202etxt.exe", "invoice\\u202etxt.exe", "invoicetxt.exe"],
    ["a\u2067b\u2069\u200f", "a\\u2067b\u2069\\u200f", "ab"],
    ["grün 日本 👩‍💻", "grün 日本 👩‍💻", "grün 日本 👩‍💻"],
  ];
  for (const [name = "", wanted, plain] of shown) {
    if (visible(name) !== wanted) throw new Error(visible(name));
    if (withoutTurns(name) !== plain) throw new Error(withoutTurns(name));
  }
});

Deno.test("right-to-left names do not reorder the text around them", () => {
  const told = [
    visible("“א” 2"),
    visible("“a” 2"),
    joined(["a", "א", "ב"]),
  ];
  if (told.join() !== "“\u2066א\u2069” 2,“a” 2,a / \u2066א\u2069 / \u2066ב\u2069") throw new Error(told.join());
});
