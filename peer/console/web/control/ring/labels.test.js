import { labelsOf } from "./labels.js";

Deno.test("a label is a part of its peer's name, and no other peer has it", () => {
  for (
    const [names, wanted] of [
      ["peer-1 peer-2 peer-3 peer-5 peer-6", "1 2 3 5 6"],
      ["peer-10 peer-11 peer-2", "10 11 2"],
      ["store-a store-b store-7", "a b 7"],
      ["berlin oslo paris1", "ber osl par"],
      ["north-1 south-1", "nor sou"],
      ["host-1001 host-2001", ""],
    ]
  ) {
    const found = labelsOf(String(names).split(" ")).join(" ");
    if (found !== wanted) throw new Error(`${names}: ${found}`);
  }
});
