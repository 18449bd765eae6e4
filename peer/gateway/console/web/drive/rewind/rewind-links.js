/** What a rewind does to share links and public folders. */

import { publicPart } from "../../buckets/public.js";
import { counted } from "../../core/format.js";
import { driveNamed } from "../drives/drives.js";
import { follow } from "../sharing/following.js";
import { everything } from "../listing/listing.js";
import { audience, called, targetOf } from "../sharing/reach.js";
import { nameAt, reload } from "../sharing/shared.js";

/** A shared file or folder, and how many objects come and go there.
 * @typedef {{bucket: string, key: string, links: import("../sharing/reach.js").Link[], come: number, go: number, ends: boolean}} Shared */

/** The key itself, and all folders around it. @param {string} key */
const around = (key) => new Set(["", key, ...[...key.matchAll(/\//g)].map(({ index }) => key.slice(0, index + 1))]);

/** Whether nothing stays at a shared name. @param {Shared} shared @param {AbortSignal} ended */
async function empties({ bucket, key, come, go }, ended) {
  if (come || !go || !key) return false;
  if (!key.endsWith("/")) return true;
  let there = 0;
  for await (const page of everything(bucket, key, ended)) {
    // The marker of a shared folder stays.
    if ((there += page.filter((one) => one.key !== key).length) > go) return false;
  }
  return true;
}

export class Audience {
  /** By bucket and key. @type {Map<string, Map<string, Shared>>} */
  #shared = new Map();
  #public = 0;
  /** Principals of policies who can read what comes. @type {Set<string>} */
  #granted = new Set();

  get #all() {
    return [...this.#shared.values()].flatMap((one) => [...one.values()]);
  }

  /** @param {string} bucket */
  async #read(bucket) {
    /** @type {Map<string, Shared>} */
    const found = new Map();
    for (const link of (await reload(bucket)).filter((one) => !one.version)) {
      const key = targetOf(link);
      const one = found.get(key) ?? { bucket, key, links: [], come: 0, go: 0, ends: false };
      one.links.push(link);
      found.set(key, one);
    }
    this.#shared.set(bucket, found);
    return found;
  }

  /** @param {import("./rewinding.js").Change[]} changes Of a preview. */
  async add(changes) {
    for (const { bucket, key, change } of changes.filter((one) => !one.error)) {
      const shared = this.#shared.get(bucket) ?? await this.#read(bucket);
      for (const name of shared.size ? around(key) : []) {
        const one = shared.get(name);
        if (one) one[change === "goes" ? "go" : "come"] += 1;
      }
      if (change !== "goes" && publicPart(driveNamed(bucket)?.public, key) === "all") this.#public += 1;
      for (const [who, open] of Object.entries(driveNamed(bucket)?.granted ?? {})) {
        if (change !== "goes" && publicPart(open, key)) this.#granted.add(who);
      }
    }
  }

  /** After the last page: finds the links that end. @param {AbortSignal} ended */
  async close(ended) {
    for (const one of this.#all) one.ends = await empties(one, ended);
  }

  /** @returns {import("../sharing/following.js").Line[]} */
  lines() {
    /** @type {import("../sharing/following.js").Line[]} */
    const lines = [];
    if (this.#public) lines.push(["globe", `Anyone can read ${counted(this.#public, "earlier file")} afterwards.`]);
    for (const who of this.#granted) lines.push(["globe", `The drive's policy lets ${who} read earlier files.`]);
    for (const { bucket, key, links, come, ends } of this.#all.sort((a, b) => +b.ends - +a.ends)) {
      const name = `“${nameAt(bucket, key)}”`;
      const texts = [
        ...(ends ? links.map((link) => `${called(link, name)} will open nothing.`) : []),
        ...(come ? links.map((link) => `${audience(link, name)} will see it as it was then.`) : []),
      ];
      for (const text of new Set(texts)) lines.push(["link", text]);
    }
    return lines;
  }

  /** Runs the rewind so that the links to what goes end with it (GUEST-5). @param {() => Promise<void>} work */
  announced(work) {
    for (const [bucket, shared] of this.#shared) {
      const [steps, inner] = [[...shared.values()].filter((one) => one.ends), work];
      if (steps.length) work = () => follow(bucket, null, steps, inner);
    }
    return work();
  }
}
