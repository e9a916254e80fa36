//! Keeps superseded items working, as aliases and adapters.

pub(crate) mod member_changes;
pub(crate) mod proposals;
pub(crate) mod stats;

use crate::Member;
use crate::membership::reconcile::ClusterStatus;
use crate::overview::ClusterMonitor;

pub use crate::{ClusterMember as Membered, LeaderRequestError as AskError, MemberOptions as Ingredients};

#[doc(hidden)]
pub use crate::MemberStats as Vitals;
pub use crate::RequestMetrics as Tally;
pub use almadia_consensus::{Counted, Durations, PeerTally};

#[doc(hidden)]
pub use crate::{AppliedCommand as Applied, ChangeResult as Changed, LeaderState as Standing};

#[doc(hidden)]
pub use crate::{handshake as hello, log_dump as log, name_pattern as naming};

/// Items that moved to `almadia_identity`.
pub mod identity {
    pub use almadia_identity::{IDENT_FILE, Identity, IdentityError, InitialMember};
}

/// The former name of `almadia_identity::restore`.
pub mod restoring {
    pub use almadia_identity::restore::{
        MemberRestoreError as RestoringError, RestoreOptions as Wishes, RestoredMember as Restored, restore,
        restore_with, write_first_state,
    };
}

/// The former name of `event_log`.
pub mod chronicle {
    pub use crate::event_log::{
        EVENTS_MAX, Event, EventLog as Chronicle, Isolation, MemberEvent as Happening,
    };
}

/// The former name of `bootstrap`.
pub mod founding {
    pub use crate::bootstrap::*;
    pub use crate::bootstrap::{
        BootstrapError as FoundingError, BootstrapOptions as FoundingContext,
        BootstrapService as FoundingService, BootstrapState as Notebook,
    };
}

/// Former names in `membership`.
pub mod membership {
    pub use crate::membership::MembershipEvent as Happened;

    /// The former name of `removal_check`.
    pub mod forlorn {
        pub use crate::membership::removal_check::watch_for_removal as look_around;
    }

    /// Former names in `reconcile`.
    pub mod reconcile {
        pub use crate::membership::reconcile::{
            ClusterStatus as Survey, EligibleMembers as Roll, MemberStatus as Surveyed,
            ReconcileCounters as CourseNumbers,
        };
    }
}

/// Former names in `overview`.
pub mod overview {
    pub use crate::overview::{
        ClusterMonitor as Lookout, MemberObservation as Sighting, ReportOptions as Curiosity,
    };
}

impl Member {
    #[doc(hidden)]
    pub async fn survey(&self) -> Result<ClusterStatus, AskError> {
        self.cluster_status().await
    }

    #[doc(hidden)]
    pub fn lookout(&self) -> ClusterMonitor {
        self.cluster_monitor()
    }
}
