// What is known of the links between members: who hears whom, and what was cut on purpose.

import { isWiped, leader, state } from "./state.js";
import { count, duration } from "./words.js";

// A leader's word reaches its followers, and their answers the leader, many times in this time.
const HEARD_WITHIN = 1500;

// Whether one says that it hears the other: a leader its followers, a follower its leader. Of others nobody knows.
function hears(one, other) {
  if (!one.report) return false;
  if (one.report.leader === other.id) return one.report.hears_leader === true;
  const progress = one.report.followers.find((follower) => follower.id === other.id);
  return Boolean(progress) && progress.silent_ms !== null && progress.silent_ms < HEARD_WITHIN;
}

// Whether one says that it is cut off from the other on purpose. Both directions are cut, but only the one that was asked to knows it.
const saysCut = (one, other) => Boolean(one.report) && (one.report.isolated || one.report.cut_from.includes(other.id));

// Who hears a member that has given this one no answer for a while: then it runs, and only the link between the two is cut.
export function heardBy(member) {
  if (member.report || (member.silent_ms !== null && member.silent_ms < 2 * HEARD_WITHIN)) return null;
  return state.look.members.find((other) => other.id !== state.own && hears(other, member)) ?? null;
}

// Whether the member that answers this page was cut off from this one on purpose: then it cannot ask it, whatever it does.
export function isCutFromHere(member) {
  const own = state.look.members.find((one) => one.id === state.own);
  return own !== undefined && saysCut(own, member);
}

// Pairs of which one was cut off from the other alone.
export function cutPairs() {
  const { members } = state.look;
  return members.flatMap((one) => members.filter((other) => one.report?.cut_from.includes(other.id)).map((other) => [one, other]));
}

// How the link between two members is. Followers have nothing to say to each other until they elect: theirs is quiet.
export function linkOf(one, other) {
  if (saysCut(one, other) || saysCut(other, one)) return { state: "severed", label: "✂ isolated" };
  if (isWiped(one) || isWiped(other)) return { state: "cut", label: "not joined" };
  const head = leader();
  if (head && (head === one || head === other)) return leadersLink(head, head === one ? other : one);
  if (hears(one, other) || hears(other, one)) return { state: "ok" };
  if (one.report && other.report) return { state: "quiet" };
  return one.id === state.own || other.id === state.own ? { state: "cut", label: "no contact" } : { state: "unknown" };
}

function leadersLink(head, member) {
  if (!hears(head, member)) return { state: "cut", label: "no contact" };
  const { matched } = head.report.followers.find((one) => one.id === member.id);
  const behind = Math.max(0, head.report.last - matched);
  const isFar = behind > 0 && head.report.last - head.report.committed < behind;
  if (isFar) return { state: "behind", label: `${count(behind)} behind`, flows: true };
  return { state: "ok", label: member.round_trip_us === null ? null : duration(member.round_trip_us / 1000), flows: true };
}
