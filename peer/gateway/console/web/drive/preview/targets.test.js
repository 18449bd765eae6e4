import { targetOf } from "./targets.js";

Deno.test("a link leads to the web, to a file of the drive or to a heading, and never to a script", () => {
  /** @type {[string, unknown][]} */
  const cases = [
    ["HTTPS://example.org/a b", { url: "https://example.org/a%20b" }],
    ["//example.org/x.png", { url: "https://example.org/x.png" }],
    ["mailto:ann@example.org", { url: "mailto:ann@example.org" }],
    [" Java\tScript:alert(1)", null],
    ["data:text/html,x", null],
    ["blob:https://example.org/1", null],
    ["img/a%20b.png?raw=1#x", { key: "docs/img/a b.png" }],
    ["./100%.md", { key: "docs/100%.md" }],
    ["../other/", { key: "other/" }],
    ["/v1/auth/logout", { key: "v1/auth/logout" }],
    ["../../other-bucket/x", null],
    ["x".repeat(1024), null],
    ["", null],
    ["#What-to-pack", { anchor: "what-to-pack" }],
  ];
  for (const [address, wanted] of cases) {
    const found = JSON.stringify(targetOf(address, "docs/readme.md"));
    if (found !== JSON.stringify(wanted)) throw new Error(`${address} leads to ${found}`);
  }
});
