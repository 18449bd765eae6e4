Deno.test("the hash for a first drive's name is stable, and differs between tenants", async () => {
  Object.defineProperty(globalThis, "location", { value: new URL("http://127.0.0.1:1"), configurable: true });
  const { mixed } = await import("./drives.js");
  const names = ["ann", "ann", "bob", "", "日本"].map(mixed);
  if (names[0] !== names[1] || new Set(names).size !== 4) throw new Error(names.join());
  if (names.some((one) => !/^[0-9a-f]{8}$/.test(one))) throw new Error(names.join());
});
