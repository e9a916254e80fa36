// Texts for whoever learns: short ones beside the parts of the page, longer ones under "Learn".

import { byId, h } from "./dom.js";

const HELP = {
  findings: ["These are the findings of “almadia doctor”, as seen from the member that serves this page. The console never runs a command. With TLS, add --cacert, and --cert and --key for a client certificate."],
  hour: ["Each member records its own requests, errors, memory and free space every five seconds, also while no page is open. A restart clears its record.", "The errors are summed over all members. Ordinary ones, such as a failed compare or a compacted revision, are not counted."],
  changes: ["Each row is a revision, with the first key that it changed. Select a key to see its history and the command that undoes the change. Select “all” or “deletions” to update the list."],
  members: ["A cluster is a small group of members that replicate the same log. At most one member is the leader: it appends new entries and sends them to the others. While a majority of the voters can reach each other, the cluster keeps serving and loses no data.", "If the leader fails, a follower starts an election in a new term and becomes leader with the votes of a majority, usually within a second.", "To members that cannot reach it, a partitioned member looks the same as a failed one. Its own console, and the consoles of members that can still reach it, show which links were cut by fault injection."],
  log: ["Each column is one log index. A filled cell is a committed entry: a majority has it on disk, so it cannot be lost or changed. A hollow cell is written but not yet committed. ▲ marks the last entry that the member has applied.", "Colours indicate terms. If two members have an entry with the same index and term, their logs are identical up to that index."],
  timeline: ["Each row is a member, coloured by its role. A dotted line marks the election of a leader. The bars at the bottom show committed entries; nothing is committed while there is no leader.", "● process started   ◆ membership changed   ▲ snapshot sent   ▼ snapshot installed   ✂ isolated by fault injection   ∞ reconnected"],
  charts: ["Request latency shows the median (p50) and the 99th percentile (p99) of the last few seconds on the slowest member. A gap means that there were no requests.", "“Read index” is how long a linearizable read waits for the leader to confirm its leadership. The other lines in that chart are round-trip times from this member to its peers.", "A high number of entries per WAL sync means that many concurrent writes share one disk sync."],
  history: ["Every change to the store gets the next revision. Each key records the revisions at which it was created and last modified. Earlier values and deletions (red) remain visible until they are compacted. To see a deleted key, search for its full name.", "Each change shows its time in UTC and its author. Both are unknown for changes from before cluster version 3. Under Kubernetes the author is the API server, whose audit log names the user.", "The console changes nothing. “Undo” shows the command that reverts the key to its state before that change.", "A key that is attached to a lease is deleted when the lease expires. This is how locks and registrations are released when their owner fails."],
  keys: ["Keys are read through the same API that etcdctl uses, with the permissions of the signed-in user. Enter a revision to see the store as it was at that revision.", "“Name contains” searches the names below the prefix, ignoring case. The address of the page links to what it shows."],
  slow: ["Requests that take longer than --slow-request-threshold are listed here and reported in the log. Their time is split into phases: queue (waiting on this member), disk (the local WAL sync), quorum (replication, or confirmation of the leader), apply, read, password (hashing), change (a membership change or leader transfer) and send (transfer to and from the client).", "The longest phase points to the cause: disk to a slow volume, quorum to a slow network or slow peers, and send to a slow client or a large response."],
  du: ["“Live” is the size of the current keys and values. “History” is the size of the earlier versions and deletions that compaction has not removed yet. Select a prefix to see what it contains. The same figures are available from “almadia du”."],
  top: ["These rates are estimates for the last few seconds, summed over the members that respond. Select a column to sort by it. “almadia top” shows the same figures in a terminal."],
  quotas: ["A quota limits the live size and the number of keys of a prefix. At the limit, writes that grow the prefix are rejected; deletions and overwrites that do not grow it succeed. Figures turn red at 80% of the limit."],
  watchers: ["A watcher receives every change to its keys, in order. This table lists synced watchers; a watcher that is behind appears once it has caught up."],
};

const GLOSSARY = [
  ["What is a term?", "Raft divides time into numbered terms. Each term begins with an election and has at most one leader. Every message carries the sender's term, and a member that sees a higher term adopts it, so a former leader steps down as soon as it reconnects."],
  ["What is a leader, and why only one?", "The leader orders all commands by appending them to its log. Two leaders could produce two different orders. A leader needs the votes of a majority; any two majorities share a member, and each member votes only once per term."],
  ["When is an entry committed?", "An entry is committed when a majority of the voters has it on disk. It then survives the failure of any minority: every later leader has it, because members vote only for a candidate whose log is at least as up to date as their own."],
  ["What is the difference between committed and applied?", "A committed entry will be applied by every member. An applied entry has already taken effect in this member's store. A client gets its response after its entry is committed and applied."],
  ["What happens when the leader fails?", "The followers stop receiving heartbeats. The first one whose randomized election timeout expires becomes a candidate: it starts a new term and requests votes. With a majority it becomes leader. Committed entries are preserved; entries that were not committed may be replaced."],
  ["Why does a partitioned member stop accepting writes?", "It cannot reach a majority, so it cannot commit, and it never acknowledges a write that could be lost. Linearizable reads also wait. Serializable reads are served from its local data, which may be stale."],
  ["What is a learner?", "A learner receives the log but does not count towards a majority. New members start as learners, so that they can catch up without affecting availability."],
  ["What is a snapshot for?", "To keep the log from growing forever, a member periodically writes its state to disk and purges old entries. A follower that needs purged entries receives a snapshot of the state instead."],
  ["What is a revision?", "A revision numbers a change to the store, and is the same on every member. It is not the log index: an entry that changes no key has an index but no revision."],
  ["What is a lease?", "A lease is a time to live (TTL) to which keys can be attached. Its owner renews it periodically. When it expires, all attached keys are deleted together."],
  ["Where does this page get its data?", "While a console is open, the member that serves it polls its peers twice per second over the peer connections. A member that it cannot reach is shown as unreachable, even if your browser could reach that member."],
];

export function begin() {
  for (const title of document.querySelectorAll("[data-help]")) {
    const id = `help-${title.dataset.help}`;
    const text = h("div", { class: "help-text", id, hidden: true }, HELP[title.dataset.help].map((paragraph) => h("p", {}, paragraph)));
    const button = h("button", { class: "help-button", type: "button", "aria-expanded": "false", "aria-controls": id, "aria-label": `Help: ${title.textContent}` }, "?");
    button.addEventListener("click", () => {
      text.hidden = !text.hidden;
      button.setAttribute("aria-expanded", String(!text.hidden));
    });
    title.append(button);
    title.after(text);
  }
  byId("glossary").append(h("h2", {}, "Concepts"), ...GLOSSARY.map(([question, answer], index) => h("details", { open: index === 0 }, h("summary", {}, question), h("p", {}, answer))));
}
