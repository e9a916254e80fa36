//! Finds the deletions in a stream of changes, and the cause of each.
//!
//! Delete events carry no value. To work in a single pass, the tracker keeps a few bytes of metadata for every changed
//! object, indexed by a hash of its key.

use std::collections::HashMap;
use std::hash::BuildHasher;

use almadia_kube::{DecodeError, Layout, Ownership};
use almadia_proto::mvccpb::KeyValue;

/// The deletion of one object.
pub(super) struct Deletion {
    pub key: Box<[u8]>,
    /// The revision that set `deletionTimestamp`, or else the revision that removed the key.
    pub revision: i64,
    pub time_ms: u64,
    pub is_removed: bool,
    /// The revision that recreated the object or cleared its `deletionTimestamp`.
    pub reverted_at: Option<i64>,
    /// Whether the deletion began before the first tracked change, in which case `revision` is not its start.
    pub began_earlier: bool,
    pub content: LastValueState,
}

/// The known state of an object's last value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LastValueState {
    Readable(Ownership),
    Encrypted,
    Damaged,
    /// The value was written before the first tracked change.
    Unseen,
}

/// Tracks deletions in a stream of consecutive changes.
#[derive(Default)]
pub(super) struct DeletionTracker {
    /// The deletions, in revision order.
    pub deletions: Vec<Deletion>,
    objects: HashMap<u64, TrackedObject>,
    /// Indexes into `deletions`, by key hash, for objects with no earlier tracked change.
    unseen: HashMap<u64, usize>,
}

#[derive(Clone, Copy)]
enum TrackedObject {
    Present(LastValueState),
    /// The object was deleted. Contains the index into `deletions`.
    Deleted(usize),
}

impl DeletionTracker {
    /// Returns whether the object is now removed or terminating.
    pub(super) fn observe(&mut self, pair: &KeyValue, time_ms: u64) -> bool {
        let (hash, is_removal) = (self.hash(&pair.key), pair.version == 0);
        let tracked = self
            .objects
            .entry(hash)
            .or_insert(TrackedObject::Present(LastValueState::Unseen));
        let before = match *tracked {
            TrackedObject::Present(content) => content,
            TrackedObject::Deleted(index) => self.deletions[index].content,
        };
        let content = if is_removal {
            before
        } else {
            LastValueState::of(pair)
        };
        let is_deleted = is_removal || content.ownership().is_terminating;
        if let TrackedObject::Deleted(index) = *tracked {
            let deletion = &mut self.deletions[index];
            if is_deleted && !deletion.is_removed {
                (deletion.is_removed, deletion.content) = (is_removal, content);
                return true;
            }
            deletion.reverted_at = Some(pair.mod_revision);
        }
        if !is_deleted {
            *tracked = TrackedObject::Present(content);
            return false;
        }
        *tracked = TrackedObject::Deleted(self.deletions.len());
        if before == LastValueState::Unseen && pair.version != 1 {
            self.unseen.insert(hash, self.deletions.len());
        }
        self.deletions.push(Deletion {
            key: pair.key[..].into(),
            revision: pair.mod_revision,
            time_ms,
            is_removed: is_removal,
            reverted_at: None,
            began_earlier: false,
            content,
        });
        true
    }

    /// The index of the deletion that needs the earlier version of this key.
    pub(super) fn unseen_index(&self, key: &[u8]) -> Option<usize> {
        self.unseen.get(&self.hash(key)).copied()
    }

    /// Returns the deletions after filling in the `earlier` versions, which are keyed by [`Self::unseen_index`].
    pub(super) fn finish(mut self, earlier: HashMap<usize, LastValueState>) -> Vec<Deletion> {
        for (index, content) in earlier {
            let deletion = &mut self.deletions[index];
            deletion.began_earlier = content.ownership().is_terminating;
            if deletion.content == LastValueState::Unseen {
                deletion.content = content;
            }
        }
        self.deletions
    }

    fn hash(&self, key: &[u8]) -> u64 {
        self.objects.hasher().hash_one(key)
    }
}

impl LastValueState {
    pub(super) fn of(pair: &KeyValue) -> Self {
        let is_secret = pair.key.rsplit(|byte| *byte == b'/').nth(2) == Some(b"secrets");
        match Ownership::parse(&pair.value) {
            Ok(ownership) if is_secret => Self::Readable(ownership.with_token_account(&pair.value)),
            Ok(ownership) => Self::Readable(ownership),
            Err(DecodeError::Encrypted { .. }) => Self::Encrypted,
            Err(_) => Self::Damaged,
        }
    }

    fn ownership(self) -> Ownership {
        match self {
            Self::Readable(ownership) => ownership,
            _ => Ownership::default(),
        }
    }
}

impl Deletion {
    fn start(&self) -> i64 {
        if self.began_earlier { 0 } else { self.revision }
    }
}

/// Returns the index of each deletion's root cause, which is its own index unless it is part of a cascade.
///
/// A dependent's deletion is attributed to its owner's if it starts no earlier, and before the owner's is reverted.
pub(super) fn causes(deletions: &[Deletion], layout: &Layout) -> Vec<usize> {
    let mut order = Vec::from_iter(0..deletions.len());
    let mut causes = order.clone();
    order.sort_by_key(|index| deletions[*index].start());
    let (mut by_uid, mut by_key) = (HashMap::new(), HashMap::new());
    for simultaneous in order.chunk_by(|one, next| deletions[*one].start() == deletions[*next].start()) {
        for &index in simultaneous {
            by_uid.extend(deletions[index].content.ownership().uid.map(|uid| (uid, index)));
            by_key.insert(&deletions[index].key[..], index);
        }
        for &index in simultaneous {
            let deletion = &deletions[index];
            let owner = deletion
                .content
                .ownership()
                .owner
                .and_then(|uid| by_uid.get(&uid));
            let implicit = layout
                .parse(&deletion.key)
                .into_iter()
                .flat_map(|object| layout.parents(object));
            let mut parents = owner
                .into_iter()
                .chain(implicit.filter_map(|key| by_key.get(key.as_bytes())));
            if let Some(parent) = parents.find(|parent| {
                deletions[**parent]
                    .reverted_at
                    .is_none_or(|at| deletion.start() < at)
            }) {
                // In a cycle of owners, the last deletion finds itself.
                causes[index] = root(&mut causes, *parent);
            }
        }
    }
    (0..deletions.len())
        .map(|index| root(&mut causes, index))
        .collect()
}

/// Finds the root cause, with path compression.
fn root(causes: &mut [usize], mut index: usize) -> usize {
    while causes[index] != index {
        causes[index] = causes[causes[index]];
        index = causes[index];
    }
    index
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Test objects, each with a one-letter name, a path and an owner.
    const OBJECTS: [(&str, &str, &str); 10] = [
        ("n", "namespaces/shop", ""),
        ("d", "deployments/shop/d", ""),
        ("r", "replicasets/shop/r", "d"),
        ("p", "pods/shop/p", "r"),
        (
            "c",
            "apiextensions.k8s.io/customresourcedefinitions/widgets.a.io",
            "",
        ),
        ("w", "a.io/widgets/shop/w", ""),
        ("s", "services/specs/other/s", ""),
        ("e", "services/endpoints/other/s", ""),
        ("x", "configmaps/other/x", "y"),
        ("y", "configmaps/other/y", "x"),
    ];

    /// Parses a test history in which each word is a revision that writes (+), marks (!) or removes (-) objects.
    fn pairs(history: &str) -> impl Iterator<Item = KeyValue> {
        (1..).zip(history.split_whitespace()).flat_map(|(mod_revision, word)| {
            OBJECTS.iter().filter(move |(uid, ..)| word.contains(uid)).map(move |(uid, path, owner)| {
                let mark = word.starts_with('!').then_some("now");
                let metadata = serde_json::json!({"uid": uid, "deletionTimestamp": mark, "ownerReferences": [{"uid": owner}]});
                KeyValue {
                    key: format!("/{path}").into(),
                    value: format!(r#"{{"metadata":{metadata}}}"#).into(),
                    version: if word.starts_with('-') { 0 } else { 2 },
                    mod_revision,
                    ..KeyValue::default()
                }
            })
        })
    }

    #[test]
    fn token_is_dependent_of_its_service_account() {
        let annotations = serde_json::json!({"kubernetes.io/service-account.name": "a", "kubernetes.io/service-account.uid": "u"});
        let [account, token] = [
            serde_json::json!({"uid": "u"}),
            serde_json::json!({"annotations": annotations}),
        ]
        .map(|metadata| {
            let value = format!(r#"{{"kind":"Secret","metadata":{metadata}}}"#).into();
            LastValueState::of(&KeyValue {
                key: "/secrets/n/s".into(),
                value,
                ..KeyValue::default()
            })
            .ownership()
        });
        assert_eq!(token.owner.unwrap(), account.uid.unwrap());
    }

    #[test]
    fn deletions_are_attributed_to_their_root_cause() {
        for (before, history, expected) in [
            ("", "+drp -d -r !p -p", &[0, 0, 0][..]),
            ("+drp", "-d -r -p", &[0, 0, 0]),
            // In the foreground, the owner is removed last.
            ("+drp", "!d !r -p -r -d", &[0, 0, 0]),
            // The pod was already terminating.
            ("+drp", "!p -d -r -p", &[0, 1, 1]),
            ("+dr !p", "-d -r -p", &[0, 0, 2]),
            ("+ndrps", "-d !n -p -s -n", &[0, 1, 1, 3]),
            ("+d !n", "-d -n", &[1, 1]),
            // The deletion was cancelled or undone.
            ("+ndp", "!n -p +n -d", &[0, 0, 2]),
            ("+dr", "-d +d -r +r -d -r", &[0, 1, 2, 2]),
            ("+cwse", "!c -s -w -e -c", &[0, 1, 0, 1]),
            ("+xy", "-xy", &[1, 1]),
        ] {
            let mut tracker = DeletionTracker::default();
            pairs(history).for_each(|pair| _ = tracker.observe(&pair, 0));
            let earlier = pairs(before)
                .filter_map(|pair| Some((tracker.unseen_index(&pair.key)?, LastValueState::of(&pair))));
            let earlier = earlier.collect();
            assert_eq!(
                causes(&tracker.finish(earlier), &Layout::new("/")),
                expected,
                "{history}"
            );
        }
    }
}
