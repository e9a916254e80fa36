// The state of the cluster in one sentence, how to feel about it, and what follows from it.

import { cutPairs, heardBy } from "./links.js";
import { addressed } from "./shell.js";
import { hasProblem, isWiped, leader, nameOf, problemOf, state } from "./state.js";
import { count, list } from "./words.js";

// Who gives this member no answer, and who of those runs all the same.
function silence(members) {
  const name = (member) => member.name || member.id;
  const silent = members.filter((member) => !member.report);
  const gone = silent.filter((member) => !heardBy(member) && !isWiped(member)).map(name);
  return [
    ...silent.filter(isWiped).map((member) => `${name(member)} has an empty data directory. `),
    gone.length === 0 ? "" : `${list(gone)} ${gone.length === 1 ? "is" : "are"} unreachable. `,
    ...silent.filter(heardBy).map((member) => `${name(member)} is running but cannot reach ${nameOf(state.own)}; ${name(heardBy(member))} can still reach it. `),
  ].join("");
}

// Nobody who answers leads. One of them may still hear the leader, if it is only this member that does not.
function withoutLeader(answering, gone) {
  const witness = answering.find((member) => member.report.leader && member.report.hears_leader);
  if (!witness) return ["strained", "No leader: election in progress", `${gone}Writes wait until a majority has elected a leader.`];
  return ["strained", `${nameOf(witness.report.leader)} is the leader in term ${witness.report.term}`, `Reported by ${witness.name}. ${gone}`];
}

// [mood, sentence, more]
export function headline() {
  const { members } = state.look;
  const own = members.find((member) => member.id === state.own);
  if (own?.report?.isolated && members.length > 1) {
    return ["strained", `${own.name} is isolated from all its peers by fault injection`, `This member serves this page. It cannot commit writes or report on its peers, which may still be serving. Open another member's console to check, or run “${addressed("almadia fault heal")}” to reconnect it.`];
  }
  const voters = members.filter((member) => member.votes);
  const answering = voters.filter((member) => member.report);
  const majority = Math.floor(voters.length / 2) + 1;
  const gone = silence(members);
  if (answering.length < majority) {
    return ["down", `No quorum: ${answering.length} of ${voters.length} voters reachable`, `${gone}Writes cannot be committed until ${majority} voters can reach each other. Acknowledged writes are not lost.`];
  }
  const head = leader();
  if (!head) return withoutLeader(answering, gone);
  const { term, committed } = head.report;
  const title = `${head.name} is the leader in term ${term}`;
  const unhealthy = members.find((member) => problemOf(member) && !member.report.corrupt);
  if (unhealthy) return ["strained", title, `${unhealthy.name} is unhealthy: ${problemOf(unhealthy)}. ${gone}`];
  const limited = members.find((member) => member.report?.no_space || member.report?.corrupt);
  if (limited) return ["strained", title, `${limited.name} ${limited.report.corrupt ? "has inconsistent data and rejects client requests" : "is out of space and rejects writes"}.`];
  const cuts = cutPairs().map(([one, other]) => `${one.name} is isolated from ${other.name} by fault injection. `).join("");
  if (gone || cuts) return ["strained", title, `${cuts}${gone}${gone ? "A quorum is still available, so reads" : "Reads"} and writes continue. Commit index ${count(committed)}.`];
  return [hasProblem() ? "strained" : "well", title, `${members.length === 1 ? "The only member is reachable" : `All ${members.length} members are reachable`}. Commit index ${count(committed)}; revision ${count(head.report.revision)}; ${count(head.report.keys)} keys.`];
}
