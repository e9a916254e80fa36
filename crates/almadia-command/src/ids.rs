//! Defines newtypes for IDs and counters, so that they cannot be confused.
//!
//! Each supports only the arithmetic that makes sense for it.

use std::fmt;

macro_rules! number {
    ($(#[$doc:meta])* $name:ident($inner:ty)) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub $inner);

        impl $name {
            /// Returns the underlying integer.
            pub const fn get(self) -> $inner {
                self.0
            }
        }

        impl From<$inner> for $name {
            fn from(number: $inner) -> Self {
                Self(number)
            }
        }
    };
}

macro_rules! decimal {
    ($($name:ident),*) => {$(
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}", self.0)
            }
        }
    )*};
}

macro_rules! hexadecimal {
    ($($name:ident),*) => {$(
        /// Lower-case hexadecimal without leading zeros, as `etcdctl` prints ids.
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{:x}", self.0)
            }
        }
    )*};
}

number!(
    /// A Raft term, which has at most one leader.
    Term(u64)
);
number!(
    /// A position in the log. The first entry is at 1 or above; 0 means "before the first entry".
    LogIndex(u64)
);
number!(
    /// The store's revision. As in etcd, an empty store is at revision 1 and the first write creates revision 2.
    Revision(i64)
);
number!(
    /// A lease ID, or 0 for no lease. Negative IDs are valid, as in etcd.
    LeaseId(i64)
);
number!(
    /// A member ID, or 0 for no member. It is assigned once, never reused and never derived from a name.
    MemberId(u64)
);
number!(
    /// A cluster ID, or 0 before bootstrap.
    ClusterId(u64)
);

decimal!(Term, LogIndex, Revision);
hexadecimal!(MemberId, ClusterId, LeaseId);

impl LogIndex {
    /// Returns the next log index.
    pub const fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

/// Identifies a deployment before its cluster exists: the 16 bytes of a configured UUID, or derived from `--initial-cluster-token`. The
/// handshake rejects members of another group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct GroupId(pub [u8; 16]);

impl fmt::Display for GroupId {
    /// Formats the ID as a hyphenated UUID (8-4-4-4-12 hexadecimal digits).
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (position, byte) in self.0.iter().enumerate() {
            if matches!(position, 4 | 6 | 8 | 10) {
                f.write_str("-")?;
            }
            write!(f, "{byte:02x}")?;
        }
        Ok(())
    }
}
