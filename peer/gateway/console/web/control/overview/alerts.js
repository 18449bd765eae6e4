/** The row of the alerts: counts and failures, never addresses. */

import { h, showFor } from "../../core/dom.js";
import { counted, when } from "../../core/format.js";
import { derived } from "../../core/signal.js";
import { ask } from "../../link/api.js";
import { states } from "../../link/events.js";
import { copyable, dialog } from "../../ui/dialog.js";
import { toast } from "../../ui/toast.js";
import { withCommands } from "../health/standing.js";
import { mayAct } from "../ring/act.js";

async function test() {
  const send = async () => {
    const { problem } = await ask("/v1/targets/@alert/test", { method: "POST" });
    // The problem names the receiver.
    if (problem) throw new Error("The trial has not reached every receiver. The command above says which, and why.");
    return true;
  };
  const content = [
    h("p", {}, "The machine that serves this page sends a trial message to each of its receivers."),
    copyable("The same in a shell", "atoll target test @alert"),
  ];
  if (await dialog("Test the alerts", content, send, { does: "Send" })) {
    toast("All receivers accepted the trial. See that it arrives.");
  }
}

/** @param {Record<string, any>} state The cluster's `alerts`, and the note about machines that send none. */
function row({ receivers, failing, last_sent, note }) {
  if (!receivers && !note) return [];
  const sent = last_sent ? `Last alert: ${when(Date.parse(last_sent))}.` : "No alert was sent yet.";
  const latest = failing ? `The last alert has not reached ${counted(failing, "receiver")}.` : sent;
  return h(
    "li",
    { class: failing ? "act" : note ? "mind" : "fine" },
    h("div", {}, h("span", {}, "Alerts"), h("b", {}, receivers ? counted(receivers, "receiver") : "None")),
    h("p", {}, withCommands(() => [receivers && latest, note].filter(Boolean).join(" "))),
    receivers && mayAct() ? h("div", {}, h("button", { onclick: test }, "Test…")) : "",
  );
}

export function alerts() {
  const state = derived(() => {
    const { alerts, notes = [] } = states.value.cluster ?? {};
    const note = notes.find((/** @type {{code: string}} */ one) => one.code === "no_alert")?.message;
    return JSON.stringify({ ...alerts, note });
  });
  return showFor(
    h("ul", { class: "answers backups alerts", "aria-label": "Alerts" }),
    state,
    (json) => row(JSON.parse(json)),
  );
}
