/** Which paths a search finds. */

import { matcher } from "./matcher.js";

const PATHS = ["a.jpg", "a.jpg.txt", "Trip/", "Trip/IMG_01.JPG", "Trip/old/b.jpg", "why? (1).txt", "ajpg"];

Deno.test("stars and question marks stand for parts of a name, and for themselves", () => {
  const cases = {
    "*.jpg": ["a.jpg", "Trip/IMG_01.JPG", "Trip/old/b.jpg"],
    "img_??.*": ["Trip/IMG_01.JPG"],
    "trip/*.jpg": ["Trip/IMG_01.JPG"],
    "tr* *.jpg": ["Trip/IMG_01.JPG", "Trip/old/b.jpg"],
    "tr*": ["Trip/"],
    "*_*1*": ["Trip/IMG_01.JPG"],
    "why?": ["why? (1).txt"],
    "*(1)*": ["why? (1).txt"],
    "[*\\": [],
    trip: ["Trip/"],
    "": PATHS,
  };
  for (const [text, wanted] of Object.entries(cases)) {
    const found = PATHS.filter(matcher(text, true));
    if (found.join() !== wanted.join()) throw new Error(`${text}: ${found}`);
  }
  if (!matcher("tr*", false)("Trip/old/b.jpg")) throw new Error("the name of a folder does not count");
  if (matcher(`${"*a".repeat(30)}*b`, true)("a".repeat(900))) throw new Error("many stars match too much");
});

Deno.test("accents, their encoding and capitals do not count, and ? stands for any letter", () => {
  const alike = [["Zoe", "Zoë", "ZOE\u0308"], ["Straße", "STRASSE", "STRAẞE"], ["Søren", "soren"], ["Łódź", "lodz"]];
  for (const names of alike) {
    for (const text of names.flatMap((name) => [name, `*${name}`])) {
      if (alike.flat().filter(matcher(text, true)).join() !== names.join()) throw new Error(text);
    }
  }
  for (const [text, name] of Object.entries({ "zo?": "Zoe\u0308", "stra?e": "Straße", "s?rasse": "Straße" })) {
    if (!matcher(text, true)(name) || matcher(`${text}??`, true)(name)) throw new Error(text);
  }
});
