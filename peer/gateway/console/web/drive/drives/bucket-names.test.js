import { bucketNames, mixed } from "./bucket-names.js";

Deno.test("bucket names can be read, and are valid", () => {
  for (
    const [tenant = "", title = "", expected] of [
      ["Ben", "My files", "ben-files"],
      ["operators", "My files", "ann-files"],
      ["Jürgen Groß", "Mum's photos!", "jurgen-gross-mums-photos"],
      ["Наташа", "Фото 2026", "natasha-foto-2026"],
      ["Νίκος", "写真", "nikos-drive"],
      ["太郎", "My files", "my-files"],
      ["ben@example.org", "Ben photos", "ben-photos"],
      ["a".repeat(64), "b ".repeat(50), "a".repeat(26) + "-b".repeat(13)],
    ]
  ) {
    const names = bucketNames({ name: "ann", tenant }, title);
    if (names[0] !== expected || names.some((name) => !/^\w[a-z0-9-]{1,61}\w$/.test(name))) {
      throw new Error(names.join());
    }
  }
});

Deno.test("the hash for a first drive's name is stable, and differs between tenants", () => {
  const names = ["ann", "ann", "bob", "", "日本"].map(mixed);
  if (names[0] !== names[1] || new Set(names).size !== 4) throw new Error(names.join());
  if (names.some((one) => !/^[0-9a-f]{8}$/.test(one))) throw new Error(names.join());
});
