import { same } from "../core/same.test.js";
import { deviceOf } from "./device.js";
import { lines } from "./lines.js";

Deno.test("a session's user agent is shown as browser and system, with its network", () => {
  const like = "AppleWebKit/537.36 (KHTML, like Gecko)";
  const known = /** @type {const} */ ([
    [
      `Mozilla/5.0 (X11; Linux x86_64) ${like} Chrome/156.0 Safari/537.36 (198.51.100.0/24)`,
      "Chrome on Linux",
      "198.51.100.0/24",
    ],
    [
      `Mozilla/5.0 (Windows NT 10.0) ${like} Chrome/1 Safari/5 Edg/1 (2001:db8::/56)`,
      "Edge on Windows",
      "2001:db8::/56",
    ],
    ["Mozilla/5.0 (iPhone; CPU iPhone OS 18_0 like Mac OS X) Version/18.0 Safari/604.1", "Safari on iPhone", ""],
    ["atoll/0.2.0 (127.0.0.0/24)", "atoll", "127.0.0.0/24"],
    ["127.0.0.0/24", "A program", "127.0.0.0/24"],
    ["", "A program", ""],
  ]);
  for (const [client, name, network] of known) same(deviceOf(client), { name, network });
});

Deno.test("the commands to paste name the cluster's CA file only if it has one", () => {
  const given = { access: "A", secret: "S", api: "https://a:1", s3: "https://a:0" };
  for (const ca of [true, false]) {
    for (const [name, line] of lines({ ...given, ca })) {
      same([name, line.includes("ca.pem"), line.includes(name === "atoll" ? given.api : given.s3)], [name, ca, true]);
    }
  }
});
