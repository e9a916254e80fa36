//! Configures member naming and the target size source of a self-managed cluster.

use almadia_member::bootstrap::InitialPeer;
use almadia_member::name_pattern::{MEMBERS_MAX, MemberNamePattern};
use std::path::PathBuf;

/// Settings for discovering members by ordinal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ordinals {
    /// The pattern of member names and peer URLs.
    pub naming: MemberNamePattern,
    /// This member's ordinal.
    pub own: u32,
    /// `--cluster-size`: the number of bootstrap members.
    pub size: u32,
    /// `--target-size`: the source of the desired number of members.
    pub wished: TargetSizeSource,
}

/// The source of the target size.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TargetSizeSource {
    /// The size is fixed at `--cluster-size` for the lifetime of the process.
    Fixed,
    /// The size is polled from this file.
    File(PathBuf),
    /// The size is the replica count of this StatefulSet.
    StatefulSet(ApiObject),
}

/// A reference to a Kubernetes object, with the settings for reaching the API server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiObject {
    /// The URL of the Kubernetes API server, as `https://HOST:PORT`.
    pub api: String,
    /// The service account directory, which contains `token` and `ca.crt`.
    pub account: PathBuf,
    /// The object's namespace.
    pub namespace: String,
    /// The object's name.
    pub name: String,
}

/// An invalid ordinal or cluster size.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OrdinalsError {
    /// The cluster size is out of range.
    #[error("--cluster-size {0}: must be a number from 1 to {MEMBERS_MAX}")]
    Size(u32),
    /// The member's ordinal is outside the fixed cluster size.
    #[error(
        "ordinal {own} is outside --cluster-size {size} (ordinals start at 0); to grow the cluster, set \
         --target-size to statefulset or file:PATH"
    )]
    Outside {
        /// The member's ordinal.
        own: u32,
        /// The cluster size.
        size: u32,
    },
}

impl Ordinals {
    /// Checks that the target size can include this member.
    ///
    /// # Errors
    /// [`OrdinalsError`].
    pub fn check(&self) -> Result<(), OrdinalsError> {
        let (own, size) = (self.own, self.size);
        if size == 0 || size > MEMBERS_MAX {
            return Err(OrdinalsError::Size(size));
        }
        if own >= size && self.wished == TargetSizeSource::Fixed {
            return Err(OrdinalsError::Outside { own, size });
        }
        Ok(())
    }

    /// Returns true if this member takes part in bootstrap. Other members can only join an existing cluster.
    pub fn is_founder(&self) -> bool {
        self.own < self.size
    }

    /// Returns the initial members, plus this member if it is not one of them.
    pub fn initial_cluster(&self) -> Vec<InitialPeer> {
        let mut peers = self.naming.first(self.size);
        if !self.is_founder() {
            peers.push(self.naming.peer(self.own));
        }
        peers
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ordinals(own: u32, size: u32, wished: TargetSizeSource) -> Ordinals {
        let naming = MemberNamePattern::new("a-0", "http://a-%d.a:2380").unwrap();
        Ordinals {
            naming,
            own,
            size,
            wished,
        }
    }

    /// A member outside a fixed size is rejected. If the size can grow, it joins and never bootstraps a cluster.
    #[test]
    fn members_bootstrap_or_join_by_ordinal() {
        let file = || TargetSizeSource::File("size".into());
        assert_eq!(ordinals(2, 3, TargetSizeSource::Fixed).check(), Ok(()));
        let outside = Err(OrdinalsError::Outside { own: 3, size: 3 });
        assert_eq!(ordinals(3, 3, TargetSizeSource::Fixed).check(), outside);
        assert_eq!(ordinals(3, 3, file()).check(), Ok(()));
        assert_eq!(ordinals(0, 0, file()).check(), Err(OrdinalsError::Size(0)));
        assert_eq!(ordinals(0, 10, file()).check(), Err(OrdinalsError::Size(10)));
        let names = |ordinals: Ordinals| -> Vec<String> {
            ordinals
                .initial_cluster()
                .into_iter()
                .map(|peer| peer.name)
                .collect()
        };
        assert_eq!(names(ordinals(0, 3, file())), ["a-0", "a-1", "a-2"]);
        assert_eq!(names(ordinals(4, 3, file())), ["a-0", "a-1", "a-2", "a-4"]);
        assert!(ordinals(2, 3, file()).is_founder() && !ordinals(3, 3, file()).is_founder());
    }
}
