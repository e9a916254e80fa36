// Shows the findings of `almadia doctor`, worst first. Each request makes all members test their disks and links.

import { get } from "./api.js";
import { byId, h, show } from "./dom.js";
import { addressed } from "./shell.js";
import { hasProblem, setFindings, state } from "./state.js";

const EVERY_MS = 15_000;
// While there is a problem, or after a member has changed its role or health.
const SOON_MS = 2000;

let asked = { at: -Infinity, situation: null, isPending: false };
let drawn = null;

const sentence = (text) => `${text[0].toUpperCase()}${text.slice(1)}.`;

const item = ({ kind, severity, message, advice, commands }) => h("li", { "data-kind": kind, "data-severity": severity },
  h("b", {}, severity), h("div", {}, h("p", {}, message), advice ? h("p", { class: "faint" }, sentence(advice)) : null,
    commands.length > 0 ? h("pre", { class: "command mono" }, commands.join("\n")) : null));

function draw(received) {
  const findings = received.map((finding) => ({ ...finding, commands: finding.commands.map(addressed) }));
  const [urgent, notes] = [false, true].map((isNote) => findings.filter(({ severity }) => (severity === "note") === isNote));
  show(byId("notes"), notes.map(({ kind, message }) => h("li", { "data-kind": kind }, sentence(message))));
  // Drawing again would clear a command that the user has selected.
  if (drawn === JSON.stringify(urgent)) return;
  drawn = JSON.stringify(urgent);
  show(byId("findings"), urgent.length > 0 ? urgent.map(item) : h("li", { "data-severity": "none" }, h("b", {}, "ok"), h("p", {}, "No problems found.")));
}

export async function refresh() {
  const situation = JSON.stringify(state.look.members.map(({ id, report }) => [id, report?.role, report?.figures?.health?.problem]));
  const isUrgent = situation !== asked.situation || hasProblem();
  if (asked.isPending || performance.now() - asked.at < (isUrgent ? SOON_MS : EVERY_MS)) return;
  asked.isPending = true;
  let findings = [];
  try {
    ({ findings } = await get("console/findings"));
    draw(findings);
  } catch (error) {
    draw([{ severity: "warning", message: `The findings are unavailable: ${error.message}`, commands: ["almadia doctor"] }]);
  }
  asked = { at: performance.now(), situation, isPending: false };
  setFindings(findings);
}

// The next user may not be allowed to see them.
export function forget() {
  [asked.at, drawn] = [-Infinity, null];
  for (const id of ["findings", "notes"]) show(byId(id));
}
