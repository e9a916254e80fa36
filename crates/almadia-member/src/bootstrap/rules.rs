//! Decides whether to bootstrap a cluster, as a pure function of the peers' responses.
//!
//! The caller queries the peers and keeps the input up to date.

use super::InitialState;
use super::ballot::majority;
use super::message::JoinAccepted;
use almadia_command::planted::Mutant;
use almadia_command::{ClusterId, MemberId};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The result of the last query to a peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QueryResult {
    /// The peer was unreachable or did not respond, for the given reason.
    Silent(String),
    /// The peer belongs to a cluster whose configuration does not include this member.
    Founded {
        /// The cluster ID.
        cluster: ClusterId,
        /// The reason why this member has not been admitted yet.
        says: String,
        /// The member ID that the peer grants this member while there is no leader, or 0.
        vouches: MemberId,
    },
    /// The peer has no cluster and must not bootstrap one (`--initial-cluster-state existing`).
    NotFounding,
    /// The peer has no cluster and may bootstrap one.
    Empty {
        /// The peer's instance ID.
        member: MemberId,
        /// The sorted names in the peer's `--initial-cluster`.
        initial_names: Vec<String>,
        /// The instance IDs of the members that have reported an empty data directory to the peer.
        seen: BTreeMap<String, MemberId>,
        /// The peer's client URLs.
        client_urls: Vec<String>,
        /// Whether the peer supports ballots. Earlier releases do not.
        ballots: bool,
    },
}

/// The input of [`decide`], for a member that does not belong to a cluster yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BootstrapInput {
    /// This member's name, which must be in `names`.
    pub name: String,
    /// This member's instance ID.
    pub member: MemberId,
    /// The value of `--initial-cluster-state`.
    pub state: InitialState,
    /// The names of the initial members, sorted and deduplicated.
    pub names: Vec<String>,
    /// Additional members that must respond before a cluster is created.
    pub witnesses: Vec<String>,
    /// The latest response from each peer since this process started.
    pub heard: BTreeMap<String, QueryResult>,
    /// The number of elapsed wait intervals for unreachable initial members, or `None` if all must respond.
    pub patience: Option<u32>,
    /// Whether ballots are disabled because the first member may bootstrap without one.
    pub is_bound: bool,
}

/// The next bootstrap action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Create a cluster immediately from these (name, instance ID) pairs, sorted by name.
    Found(Vec<(String, MemberId)>),
    /// Propose a cluster of these members, sorted by name. Unreachable members have no instance ID.
    Propose(Vec<(String, Option<MemberId>)>),
    /// Join with the ID that was reserved for this member when the cluster was bootstrapped.
    Join(JoinAccepted),
    /// Query the peers again later.
    Wait(WaitReason),
}

/// The reason why the bootstrap is waiting, used in log messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WaitReason {
    /// A cluster already exists, and this member is not one of its initial members.
    Admission {
        /// The cluster ID.
        cluster: ClusterId,
        /// The name of a peer in that cluster.
        peer: String,
        /// The reason why this member has not been admitted yet.
        says: String,
    },
    /// No peer belongs to a cluster, and this member must not bootstrap one.
    Existing,
    /// All peers must respond, but some have not.
    Silent {
        /// The name and error of each unreachable peer.
        peers: Vec<(String, String)>,
    },
    /// Fewer than a majority of the initial members have responded.
    TooFew {
        /// The number of listed members required, including this one.
        needed: usize,
        /// The number of initial members.
        listed: usize,
        /// The name and error of each unreachable peer.
        peers: Vec<(String, String)>,
    },
    /// A majority is reachable, and will bootstrap without the other members unless they respond soon.
    Absent {
        /// The name and error of each unreachable peer.
        peers: Vec<(String, String)>,
    },
    /// The initial members created a cluster earlier, and the unreachable peers may belong to it.
    Known {
        /// The cluster ID.
        cluster: ClusterId,
        /// The name and error of each unreachable peer.
        peers: Vec<(String, String)>,
    },
    /// The bootstrap proposal was not accepted by a majority.
    Ballot,
    /// A peer has no data but must not bootstrap a cluster.
    PeerNotFounding {
        /// The peer's name.
        peer: String,
    },
    /// A peer has a different `--initial-cluster`.
    AnotherList {
        /// The peer's name.
        peer: String,
        /// The names in the peer's `--initial-cluster`.
        theirs: Vec<String>,
    },
    /// Two data directories have the same ID, so one is a copy of the other.
    SameId {
        /// The name of the peer with the duplicate ID.
        peer: String,
    },
    /// No member has data, and the first member by name is expected to bootstrap the cluster.
    Founder {
        /// The name of the first member.
        peer: String,
    },
    /// A peer has not reached all members yet, or has an outdated instance ID for one of them.
    View {
        /// The peer's name.
        peer: String,
    },
}

impl WaitReason {
    /// Returns true if the member waits for admission to a cluster, not for a bootstrap.
    pub fn is_for_admission(&self) -> bool {
        matches!(self, Self::Admission { .. } | Self::Existing | Self::Known { .. })
    }
}

/// Decides the next step of a member without a cluster.
pub fn decide(situation: &BootstrapInput) -> Step {
    assert!(situation.names.is_sorted(), "the list is in name order");
    assert!(
        situation.names.contains(&situation.name),
        "a member is part of its own list"
    );
    let Some(reason) = obstacle(situation) else {
        return whole(situation);
    };
    if let Some(admitted) = vouched(situation) {
        return Step::Join(admitted);
    }
    if reason.is_for_admission() {
        return Step::Wait(reason);
    }
    match without_the_silent(situation) {
        Some(step) => step,
        None => Step::Wait(reason),
    }
}

/// Chooses the next step when all members have responded and agree.
fn whole(situation: &BootstrapInput) -> Step {
    let ids = ids(situation);
    let voting = 1 + peers(situation)
        .filter(|peer| uses_ballots(situation, peer))
        .count();
    // A ballot cannot succeed unless a majority supports ballots, so the first member bootstraps without one.
    if ids.len() == 1 || voting < majority(ids.len()) {
        return Step::Found(ids.into_iter().collect());
    }
    Step::Propose(ids.into_iter().map(|(name, id)| (name, Some(id))).collect())
}

/// Returns the ID reserved for this member, if the cluster was bootstrapped without it and has no leader to admit it.
/// This member and the peers that grant the ID must form a majority, and no responding peer may know of another data
/// directory with that ID.
fn vouched(situation: &BootstrapInput) -> Option<JoinAccepted> {
    let vouching = situation.heard.values().filter_map(|heard| match heard {
        QueryResult::Founded { cluster, vouches, .. } => Some(JoinAccepted {
            cluster: *cluster,
            member: *vouches,
        }),
        _ => None,
    });
    let vouching: Vec<JoinAccepted> = vouching.collect();
    let first = *vouching.first()?;
    let is_unanimous = first.member.get() != 0 && vouching.iter().all(|one| *one == first);
    let was_waited = silent(situation).is_empty() || situation.patience.is_some_and(|turns| turns > 0);
    let is_enough = vouching.len() + 1 >= majority(situation.names.len());
    (is_unanimous && was_waited && is_enough).then_some(first)
}

/// Chooses the next step when some members are unreachable or disagree. After a delay, a majority proceeds without
/// them.
fn without_the_silent(situation: &BootstrapInput) -> Option<Step> {
    let turns = match Mutant::FoundsAlone.is_planted() {
        true => u32::MAX,
        false => situation.patience.filter(|_| situation.witnesses.is_empty())?,
    };
    let silent = silent(situation);
    let ids = ids(situation);
    let willing: Vec<&String> = situation
        .names
        .iter()
        .filter(|name| **name == situation.name || is_willing(situation, name))
        .collect();
    let (needed, listed) = (majority(situation.names.len()), situation.names.len());
    if willing.len() < needed {
        let is_silence = !silent.is_empty();
        return is_silence.then_some(Step::Wait(WaitReason::TooFew {
            needed,
            listed,
            peers: silent,
        }));
    }
    let distinct: BTreeSet<&MemberId> = ids.values().collect();
    let first_uses_none = matches!(
        situation.heard.get(&situation.names[0]),
        Some(QueryResult::Empty { ballots: false, .. })
    );
    if distinct.len() != ids.len() || situation.is_bound || first_uses_none {
        return None;
    }
    let turn = willing.iter().position(|name| **name == situation.name)?;
    if turns as usize <= turn {
        let is_silence = !silent.is_empty();
        return is_silence.then_some(Step::Wait(WaitReason::Absent { peers: silent }));
    }
    let present = |name: &String| ids.get(name).copied().filter(|_| willing.contains(&name));
    let members = situation.names.iter().map(|name| (name.clone(), present(name)));
    Some(Step::Propose(members.collect()))
}

/// Returns true if the peer can take part in this member's ballots.
fn is_willing(situation: &BootstrapInput, peer: &String) -> bool {
    let same_list = matches!(
        situation.heard.get(peer),
        Some(QueryResult::Empty { initial_names, .. }) if *initial_names == situation.names
    );
    same_list && uses_ballots(situation, peer)
}

fn uses_ballots(situation: &BootstrapInput, peer: &String) -> bool {
    matches!(
        situation.heard.get(peer),
        Some(QueryResult::Empty { ballots: true, .. })
    )
}

/// Returns the most informative reason not to bootstrap, if any.
fn obstacle(situation: &BootstrapInput) -> Option<WaitReason> {
    let founded = situation.heard.iter().find_map(|(peer, heard)| match heard {
        QueryResult::Founded { cluster, says, .. } => Some(WaitReason::Admission {
            cluster: *cluster,
            peer: peer.clone(),
            says: says.clone(),
        }),
        _ => None,
    });
    if founded.is_some() {
        return founded;
    }
    if situation.state == InitialState::Existing {
        return Some(WaitReason::Existing);
    }
    let silent = silent(situation);
    if !silent.is_empty() {
        return Some(WaitReason::Silent { peers: silent });
    }
    if let Some(reason) = peers(situation).find_map(|peer| disagreement(situation, peer)) {
        return Some(reason);
    }
    let ids = ids(situation);
    let distinct: BTreeSet<MemberId> = ids.values().copied().collect();
    if distinct.len() != ids.len() {
        let peer = ids
            .iter()
            .find(|(name, id)| ids.iter().any(|(other, same)| other != *name && same == *id));
        return peer.map(|(name, _)| WaitReason::SameId { peer: name.clone() });
    }
    let first = &situation.names[0];
    if *first != situation.name {
        return Some(WaitReason::Founder { peer: first.clone() });
    }
    peers(situation).find_map(|peer| incomplete_view(situation, &ids, peer))
}

/// Returns the names of the other initial members.
fn peers(situation: &BootstrapInput) -> impl Iterator<Item = &String> {
    situation.names.iter().filter(|name| **name != situation.name)
}

/// Returns the name and error of each unreachable peer.
pub(super) fn silent(situation: &BootstrapInput) -> Vec<(String, String)> {
    peers(situation)
        .chain(&situation.witnesses)
        .filter_map(|peer| match situation.heard.get(peer) {
            None => Some((peer.clone(), "no response yet".to_owned())),
            Some(QueryResult::Silent(reason)) => Some((peer.clone(), reason.clone())),
            Some(_) => None,
        })
        .collect()
}

fn disagreement(situation: &BootstrapInput, peer: &str) -> Option<WaitReason> {
    match situation.heard.get(peer)? {
        QueryResult::NotFounding => Some(WaitReason::PeerNotFounding {
            peer: peer.to_owned(),
        }),
        QueryResult::Empty { initial_names, .. } if *initial_names != situation.names => {
            Some(WaitReason::AnotherList {
                peer: peer.to_owned(),
                theirs: initial_names.clone(),
            })
        }
        _ => None,
    }
}

/// Returns the instance IDs of the initial members that have responded, including this one.
fn ids(situation: &BootstrapInput) -> BTreeMap<String, MemberId> {
    let own = (situation.name.clone(), situation.member);
    let empty = peers(situation).filter_map(|peer| match situation.heard.get(peer) {
        Some(QueryResult::Empty { member, .. }) => Some((peer.clone(), *member)),
        _ => None,
    });
    empty.chain([own]).collect()
}

/// Checks that a peer has seen exactly the instances that would form the cluster. Once a member has queried a peer,
/// that peer rejects offers from the member's earlier instances (see `docs/internals/bootstrap.md`).
fn incomplete_view(
    situation: &BootstrapInput,
    ids: &BTreeMap<String, MemberId>,
    peer: &String,
) -> Option<WaitReason> {
    let Some(QueryResult::Empty { seen, .. }) = situation.heard.get(peer) else {
        return Some(WaitReason::View { peer: peer.clone() });
    };
    let complete = ids
        .iter()
        .filter(|(name, _)| *name != peer)
        .all(|(name, id)| seen.get(name) == Some(id));
    (!complete).then(|| WaitReason::View { peer: peer.clone() })
}

impl fmt::Display for WaitReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Admission { cluster, peer, says } => {
                write!(
                    f,
                    "this member has an empty data directory, and {peer} belongs to cluster {cluster}; waiting to be added to that cluster"
                )?;
                if says.is_empty() { Ok(()) } else { write!(f, ": {says}") }
            }
            Self::Existing => f.write_str(
                "--initial-cluster-state is existing, but no peer belongs to a cluster yet; to bootstrap a cluster, set it to new",
            ),
            Self::Silent { peers } => {
                f.write_str("all initial members must be reachable to bootstrap the cluster; waiting for")?;
                list(f, peers)
            }
            Self::TooFew { needed, listed, peers } => {
                write!(
                    f,
                    "{needed} of the {listed} members in --initial-cluster must be reachable to bootstrap the cluster; waiting for"
                )?;
                list(f, peers)
            }
            Self::Absent { peers } => {
                f.write_str("a majority of the initial members is reachable and will shortly bootstrap the cluster without")?;
                list(f, peers)
            }
            Self::Known { cluster, peers } => {
                write!(
                    f,
                    "members in --initial-cluster have already bootstrapped cluster {cluster}, but none \
                     of its members is reachable; waiting for"
                )?;
                list(f, peers)?;
                f.write_str("; if that cluster is permanently lost, empty this data directory")
            }
            Self::Ballot => f.write_str("too few members accepted the bootstrap proposal; retrying"),
            Self::PeerNotFounding { peer } => {
                write!(f, "{peer} has no data and was started with --initial-cluster-state existing; to bootstrap a cluster, set it to new")
            }
            Self::AnotherList { peer, theirs } => {
                write!(f, "{peer} has a different --initial-cluster ({}); use the same value on all members", theirs.join(","))
            }
            Self::SameId { peer } => write!(
                f,
                "{peer} has a copy of another member's data directory; empty one of the two directories"
            ),
            Self::Founder { peer } => write!(f, "no member has data yet; waiting for {peer} to bootstrap the cluster"),
            Self::View { peer } => write!(f, "waiting for {peer} to reach all initial members"),
        }
    }
}

fn list(f: &mut fmt::Formatter<'_>, peers: &[(String, String)]) -> fmt::Result {
    for (position, (peer, reason)) in peers.iter().enumerate() {
        write!(f, "{} {peer} ({reason})", if position == 0 { "" } else { "," })?;
    }
    Ok(())
}
