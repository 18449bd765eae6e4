/** How to make the first operator. Strangers read it, so it has only the addresses that they get anyway. */

import { h, showFor } from "../core/dom.js";
import { quoted } from "../core/shell.js";
import { needsOperator, request } from "../link/api.js";
import { members } from "../link/members.js";
import { copyable } from "../ui/dialog.js";

/** The options that reach the cluster from one of its machines. The page's own address may be that of a tunnel or proxy,
 * but it is the one for which a given certificate holds. */
async function reaching() {
  const url = members.value.find((one) => one.alive)?.url ?? location.origin;
  if (url.startsWith("http:")) {
    return `--endpoint ${quoted(url)}`;
  }
  return await request("/ca.pem").then(
    () => `--endpoint ${quoted(url)} --ca-file DIR/ca.pem`,
    () => `--endpoint ${quoted(location.origin)}`,
  );
}

function instructions() {
  const command = h("div");
  reaching().then((options) =>
    command.append(copyable("", `atoll user create NAME --role operator --credentials-file DIR/root.json ${options}`))
  );
  return [
    h(
      "p",
      {},
      h("b", {}, "There is no operator yet."),
      " Make the first one on the server, as root or as the user that runs Atoll:",
    ),
    command,
    h(
      "p",
      { class: "soft" },
      "DIR is one of Atoll's data directories. Then enter NAME and the password that you chose; the root key does not work here.",
    ),
  ];
}

export const firstOperator = () =>
  showFor(h("div", { class: "first-operator" }), needsOperator, (needed) => (needed ? instructions() : []));
