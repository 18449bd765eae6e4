/** A readable name of the program that began a session, from its User-Agent. */

const SYSTEMS = /** @type {const} */ ([
  [/iPhone/, "iPhone"],
  [/iPad/, "iPad"],
  [/Android/, "Android"],
  [/Windows/, "Windows"],
  [/Mac OS X|Macintosh/, "Mac"],
  [/CrOS/, "Chromebook"],
  [/Linux|X11/, "Linux"],
]);
/** The first match counts: most browsers also name others that they are compatible with. */
const BROWSERS = /** @type {const} */ ([
  [/Edg/, "Edge"],
  [/OPR\//, "Opera"],
  [/Firefox|FxiOS/, "Firefox"],
  [/Chrome|CriOS|Chromium/, "Chrome"],
  [/Safari/, "Safari"],
]);

/** The browser and system of a session, and its network.
 * @param {string} client As the API tells it: the program, and in brackets the network. @returns {{name: string, network: string}} */
export function deviceOf(client) {
  const [, agent = "", network = ""] = client.match(/^(.*?) ?\(?([\da-f.:]+\/\d+)?\)?$/s) ?? [];
  const browser = BROWSERS.find(([sign]) => sign.test(agent))?.[1];
  const system = SYSTEMS.find(([sign]) => sign.test(agent))?.[1];
  if (browser) return { name: system ? `${browser} on ${system}` : browser, network };
  return { name: agent.split(/[/ ]/)[0] || "A program", network };
}
