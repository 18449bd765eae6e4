import { same } from "../../core/same.test.js";
import { commands, commonFolder } from "./selected.js";

Deno.test("the longest common folder of a selection is found", () => {
  same(commonFolder(["a/b/c", "a/b/d/"]), "a/b/");
  same(commonFolder(["a/b/c", "a/d"]), "a/");
  same(commonFolder(["a/b/"]), "a/");
  same(commonFolder(["a/", "a/b"]), "");
  same(commonFolder(["a", "b"]), "");
});

Deno.test("shell commands quote names with special characters", () => {
  same(commands("box", [{ key: "a/b/", folder: true }]), "atoll get -r box/a/b/ ./b");
  same(commands("box", [{ key: "it's $1" }]), "atoll get 'box/it'\\''s $1'");
  same(commands("box", [{ key: "fdp\u202eexe's" }]), "atoll get $'box/fdp\\u202eexe\\'s'");
});
