import { same } from "../../core/same.test.js";

Object.defineProperty(globalThis, "location", { value: new URL("http://127.0.0.1:1"), configurable: true });
const { keptAccess, reachOf, whyEnded } = await import("./reach.js");

Deno.test("a link's host tells whether it works only on this computer or in the local network", () => {
  same(reachOf("http://127.0.0.1:7401/s/x"), "on this computer");
  same(reachOf("http://10.0.0.2:7401/s/x"), "in your network");
  same(reachOf("https://nas:7401/s/x"), "in your network");
  same(reachOf("https://[fd00::2]/s/x"), "in your network");
  same(reachOf("https://files.example.org/s/x"), "");
  same(reachOf("https://203.0.113.9/s/x"), "");
});

Deno.test("a link has ended once it has expired or its downloads are used up", () => {
  const link = { id: "", url: "", bucket: "", password: false, expires: null, downloads: null, used: null };
  same(whyEnded(link), "");
  same(whyEnded({ ...link, expires: "2026-01-01T00:00:00Z" }, Date.parse("2026-01-02")), "expired");
  same(whyEnded({ ...link, downloads: 2, used: 1 }), "");
  same(whyEnded({ ...link, downloads: 2, used: 2 }), "used up");
});

Deno.test("the end of a share leaves the access that other shares give", () => {
  const link = { url: "", bucket: "", password: false, expires: null, downloads: null, used: null, edit: false };
  const share = { ...link, id: "1", prefix: "a/b/", to: { user: "bob" } };
  const kept = (/** @type {object} */ other, edit = false) =>
    keptAccess(share, [share, { ...share, id: "2", prefix: "a/", ...other }], (one) => one.prefix ?? "", edit);
  same(kept({ edit: true }), "bob can still edit this, through your share of “a/”.");
  same(kept({ prefix: "a/b/", user: "eve" }), "bob can still view this, through eve's share of “a/b/”.");
  same(
    kept({ to: { group: "t/kids" } }),
    "If bob is in the group t/kids, bob can still view this, through your share of “a/”.",
  );
  for (const other of [{ prefix: "a/b/c/" }, { to: { user: "eve" } }, { to: undefined }]) same(kept(other), "");
  same(kept({}, true), "");
});
