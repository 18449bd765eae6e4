import { same } from "../../core/same.test.js";
import { whole } from "../peers/machines.js";
import { freeText } from "./judged.js";

const PEER = { zone: "a", state: "alive", capacity_bytes: 252, used_bytes: 2, free_bytes: 17 };
const MACHINE = { name: "a", word: "alive", look: "fine", down: false };

Deno.test("only a peer that answers has free space", () => {
  same(freeText(PEER, String), "17 free");
  same(freeText({ ...PEER, state: "dead", free_bytes: null }, String), "");
  same(freeText({ ...PEER, seen_ms: 1 }, String), "");
  same(freeText(whole(MACHINE, [PEER, { ...PEER, seen_ms: 1 }]), String), "17 free");
});
