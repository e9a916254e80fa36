// The members as a picture: who leads, who hears whom, who is gone. And one of them in detail.

import { byId, facts, h, s, show } from "./dom.js";
import { heardBy, isCutFromHere, linkOf } from "./links.js";
import { isWiped, leader, nameOf, problemOf, state } from "./state.js";
import { bytes, count, duration, list } from "./words.js";

const WIDTH = 460;
const HEIGHT = 296;
const RADIUS = 52;

let chosen = null;
let previous = new Map();

function roleOf(member) {
  if (member.report) return member.report.role;
  return heardBy(member) || isCutFromHere(member) ? "unheard" : "gone";
}

const ROLE_WORDS = { leader: "leader", follower: "follower", candidate: "candidate", learner: "learner", gone: "unreachable", unheard: "partitioned" };

function wordsOf(member, role) {
  if (isWiped(member)) return "no data";
  if (problemOf(member)) return "unhealthy";
  return role === "follower" && member.report.hears_leader === false ? "no leader" : ROLE_WORDS[role];
}

function places(members) {
  const centre = { x: WIDTH / 2, y: HEIGHT / 2 };
  if (members.length === 1) return [centre];
  return members.map((_, index) => {
    const angle = -Math.PI / 2 + index * 2 * Math.PI / members.length;
    return { x: centre.x + Math.cos(angle) * 160, y: centre.y + (members.length === 3 ? 26 : 4) + Math.sin(angle) * 96 };
  });
}

function links(members, at) {
  const head = leader();
  const isBusy = head && head.report.committed - (previous.get(head.id) ?? head.report.committed) > 20;
  return members.flatMap((one, index) => members.slice(index + 1).map((other, offset) => {
    const link = linkOf(one, other);
    // What flows comes from the leader.
    const [from, to] = other === head ? [at[index + 1 + offset], at[index]] : [at[index], at[index + 1 + offset]];
    const ends = { x1: from.x, y1: from.y, x2: to.x, y2: to.y };
    return [
      s("line", { class: "link", "data-state": link.state, "data-link": `${one.name} ${other.name}`, ...ends }),
      link.flows ? s("line", { class: "flow", "data-pace": isBusy ? "busy" : "calm", ...ends }) : null,
      link.label ? s("text", { class: "link-label", "data-state": link.state, x: (from.x + to.x) / 2, y: (from.y + to.y) / 2 - 6 }, link.label) : null,
    ];
  }));
}

function node(member, { x, y }) {
  const role = roleOf(member);
  const term = member.report?.term ?? null;
  const words = wordsOf(member, role);
  const choose = () => { chosen = member.id; draw(); };
  return s("g", {
    class: "node", transform: `translate(${x} ${y})`, tabindex: 0, role: "button", "data-key": `node-${member.id}`,
    "data-member": member.name, "data-role": role, "data-health": problemOf(member) ? "unhealthy" : "ok", "data-term": term, "aria-pressed": String(chosen === member.id),
    "aria-label": `${member.name}: ${words}${term === null ? "" : `, term ${term}`}`, onclick: choose,
    onkeydown: (event) => { if (event.key === "Enter" || event.key === " ") { event.preventDefault(); choose(); } },
  },
  s("circle", { class: "chosen", r: RADIUS + 7 }),
  s("circle", { class: "body", r: RADIUS }),
  role === "leader" ? s("path", { class: "crown", d: "M-13 -28 l3 -14 6 7 4 -11 4 11 6 -7 3 14 z", transform: `translate(0 ${-RADIUS + 13})` }) : null,
  s("text", { class: "name", y: 0 }, member.name.length > 13 ? `…${member.name.slice(-12)}` : member.name || "unnamed"),
  s("text", { class: "role", y: 17 }, words),
  s("text", { class: "term", y: 31 }, term === null ? "" : `term ${term}`));
}

// Why a member may be silent, as far as it can be known from here.
function whySilent(member) {
  if (isWiped(member)) return "The member is running with an empty data directory. The findings have the remedy.";
  const witness = heardBy(member);
  if (witness) return `The member is running: ${witness.name} can reach it. Only its link to ${nameOf(state.own)}, which serves this page, is down.`;
  if (isCutFromHere(member)) return `${nameOf(state.own)}, which serves this page, is isolated from this member by fault injection.`;
  return "The member is down or partitioned. To find out which, open the console at its own client URL.";
}

function cutOff({ isolated, cut_from: from }) {
  if (!isolated && from.length === 0) return null;
  return h("p", { class: "error" }, `Isolated from ${isolated ? "all its peers" : list(from.map(nameOf))} by fault injection (almadia fault isolate).`);
}

function details() {
  const member = state.look.members.find((one) => one.id === chosen);
  if (!member) return null;
  const report = member.report ?? state.lastReports.get(member.id);
  const isOld = !member.report;
  const health = report?.figures?.health;
  const standing = member.votes ? "voter" : member.is_learner ? "learner" : "awaiting promotion";
  return h("div", {}, h("h3", {}, `${member.name}${member.id === state.own ? " (serves this page)" : ""}`),
    isOld ? h("p", { class: "error" }, member.silent_ms === null ? "No response since monitoring started." : `Last response ${duration(member.silent_ms)} ago. The values below are from that time.`) : null,
    isOld ? h("p", { class: "faint" }, whySilent(member)) : null,
    member.report ? cutOff(member.report) : null,
    problemOf(member) ? h("p", { class: "error" }, `Unhealthy: ${problemOf(member)}. The member avoids leadership${health.fails_readiness ? " and fails its readiness check" : ""} until this is fixed.`) : null,
    facts([
      ["id", h("span", { class: "mono" }, member.id)], ["membership", standing],
      ["client URLs", member.client_urls.join(" ") || "–"],
      report && ["keys", count(report.keys)], report && ["leases", count(report.leases)],
      report && ["live data", bytes(report.live_bytes)], report && ["segments on disk", bytes(report.disk_bytes)], report && ["synced watchers", count(report.watchers)],
      health?.sync_latency_ms ? ["slowest recent WAL sync", duration(health.sync_latency_ms)] : null,
      health?.leader_priority ? ["leader priority", count(health.leader_priority)] : null,
      ["round-trip time", member.round_trip_us === null ? (member.id === state.own ? "local" : "–") : duration(member.round_trip_us / 1000)],
      report && report.leader && report.hears_leader !== false && ["leader", nameOf(report.leader)],
    ]),
    report?.no_space ? h("p", { class: "error" }, "The member is out of space and rejects writes.") : null,
    report?.corrupt ? h("p", { class: "error" }, "The member's data differs from the majority's. It rejects client requests until it has resynchronized.") : null);
}

const LEGEND = h("p", { class: "legend" }, "Green lines connect the leader to its followers. Times are round trips from the member that serves this page. Dashed lines are broken links; ✂ marks fault injection.");

export function draw() {
  if (!state.look) return;
  const members = [...state.look.members].sort((one, other) => one.name.localeCompare(other.name, "en", { numeric: true }));
  if (chosen === null || !members.some((member) => member.id === chosen)) chosen = state.own;
  const at = places(members);
  show(byId("members-picture"), s("svg", { class: "picture", viewBox: `0 0 ${WIDTH} ${HEIGHT}`, role: "group", "aria-label": "Members and their links" },
    links(members, at), members.map((member, index) => node(member, at[index]))), LEGEND);
  show(byId("member-details"), details());
  previous = new Map(members.map((member) => [member.id, member.report?.committed]));
}
