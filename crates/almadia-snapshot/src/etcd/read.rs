//! Reads history, leases, users and alarms from etcd's buckets.

use super::bbolt::Reader;
use super::{
    ALARMS, AUTH, AUTH_ENABLED, AUTH_REVISION, FINISHED_COMPACTION, HISTORY_HASH, KEYS, LEASES, META, QUOTAS,
    ROLES, ReadError, SCHEDULED_COMPACTION, STORAGE_VERSION, USERS, damaged, decode_position,
    encode_position, is_cut_over,
};
use almadia_command::{
    ImportedAuth, ImportedRole, ImportedUser, LeaseId, MemberId, Permission, Quota, QuotaList, Revision,
    UserAdd,
};
use almadia_proto::etcdserverpb::AlarmMember;
use almadia_proto::{authpb, mvccpb};
use almadia_store::disk::ForeignState;
use almadia_store::{Alarm, Position, Record, RecordParts};
use bytes::{Buf, Bytes};
use prost::Message;
use std::collections::BTreeMap;
use std::io::{Read, Seek};

/// Releases before 3.6 write no storage version.
const STORAGE_VERSIONS: [&[u8]; 4] = [b"", b"3.5.0", b"3.6.0", b"3.7.0"];

/// An etcd snapshot opened for reading.
pub struct EtcdSnapshot<F> {
    pub(super) reader: Reader<F>,
    changes: u64,
    quotas: Vec<Quota>,
}

impl<F: Read + Seek> EtcdSnapshot<F> {
    /// Checks every page in use, and returns all contents except the records.
    ///
    /// # Errors
    /// Returns a [`ReadError`] if the file is unreadable or invalid. Never panics on malformed input.
    pub fn open(file: F) -> Result<(Self, ForeignState), ReadError> {
        let mut snapshot = Self {
            reader: Reader::open(file)?,
            changes: 0,
            quotas: Vec::new(),
        };
        snapshot.reader.bucket(META)?.ok_or(ReadError::NotEtcd(META))?;
        let meta: BTreeMap<_, _> = snapshot.table(META, |key, value| Ok((key, value)))?;
        if let Some(version) = meta
            .get(STORAGE_VERSION)
            .filter(|version| !STORAGE_VERSIONS.contains(&&version[..]))
        {
            return Err(ReadError::Unsupported(format!(
                "storage version {:.20}",
                version.escape_ascii().to_string()
            )));
        }
        snapshot.quotas =
            decode::<QuotaList>(meta.get(QUOTAS).cloned().unwrap_or_default(), "the quotas")?.quotas;
        let revision_in = |bytes: &Bytes| decode_position(bytes).map(|((revision, _), _)| revision);
        // etcd finishes a scheduled compaction when it starts.
        let compaction = meta.get(SCHEDULED_COMPACTION).max(meta.get(FINISHED_COMPACTION));
        let compacted = compaction.map_or(Ok(Revision(0)), revision_in)?;
        let mut revision = compacted.max(Revision(1));
        for entry in snapshot.reader.bucket(KEYS)?.ok_or(ReadError::NotEtcd(KEYS))? {
            revision = revision.max(revision_in(&entry?.key)?);
            snapshot.changes += 1;
        }
        let mut alarms: Vec<Alarm> = snapshot.table(ALARMS, |key, _| {
            let alarm: AlarmMember = decode(key, "an alarm")?;
            Ok(Alarm {
                kind: alarm.alarm,
                member: MemberId(alarm.member_id),
            })
        })?;
        alarms.retain(|alarm| !is_cut_over(*alarm));
        let state = ForeignState {
            revision,
            compacted,
            leases: snapshot.table(LEASES, |_, value| decode(value, "a lease"))?,
            auth: snapshot.auth()?,
            alarms,
            hash: meta
                .get(HISTORY_HASH)
                .and_then(|noted| noted.strip_prefix(&revision.0.to_be_bytes())?.try_get_u64().ok()),
        };
        Ok((snapshot, state))
    }

    /// The quotas of the cluster, if Almadia wrote the snapshot.
    pub fn quotas(&self) -> &[Quota] {
        &self.quotas
    }

    /// Returns an upper bound on the number of records.
    pub fn changes(&self) -> u64 {
        self.changes
    }

    /// Iterates over all versions and tombstones in revision order.
    ///
    /// # Errors
    /// See [`EtcdSnapshot::open`].
    pub fn records(&mut self) -> Result<impl Iterator<Item = Result<Record, ReadError>>, ReadError> {
        records_from(self, Revision(0))
    }

    fn auth(&mut self) -> Result<ImportedAuth, ReadError> {
        let settings: BTreeMap<_, _> = self.table(AUTH, |key, value| Ok((key, value)))?;
        let enabled = match settings.get(AUTH_ENABLED).map(|value| &value[..]) {
            None | Some([0]) => false,
            Some([1]) => true,
            Some(_) => return Err(damaged("the authEnabled flag is invalid")),
        };
        let revision = settings
            .get(AUTH_REVISION)
            .map_or(Ok(1), |value| value.clone().try_get_u64());
        Ok(ImportedAuth {
            enabled,
            revision: revision.map_err(|_| damaged("the auth revision is invalid"))?,
            users: self.table(USERS, |_, value| user(decode(value, "a user")?))?,
            roles: self.table(ROLES, |_, value| role(decode(value, "a role")?))?,
        })
    }

    /// Reads a whole bucket, treating a missing one as empty.
    fn table<T, C: FromIterator<T>>(
        &mut self,
        name: &str,
        convert: impl Fn(Bytes, Bytes) -> Result<T, ReadError>,
    ) -> Result<C, ReadError> {
        let entries = self.reader.bucket(name)?.into_iter().flatten();
        entries
            .map(|entry| entry.and_then(|entry| convert(entry.key, entry.value)))
            .collect()
    }
}

/// Like [`EtcdSnapshot::records`], but begins at the revision `first` without reading the earlier ones.
pub fn records_from<F: Read + Seek>(
    snapshot: &mut EtcdSnapshot<F>,
    first: Revision,
) -> Result<impl Iterator<Item = Result<Record, ReadError>>, ReadError> {
    let mut entries = snapshot.reader.bucket(KEYS)?.ok_or(ReadError::NotEtcd(KEYS))?;
    let start = encode_position((first, 0), false);
    entries.descend_to(&start)?;
    // `etcdutl snapshot restore --bump-revision` leaves an empty entry.
    let changes = entries.filter(move |entry| {
        !entry
            .as_ref()
            .is_ok_and(|entry| entry.value.is_empty() || entry.key < start)
    });
    Ok(changes.map(|entry| {
        let entry = entry?;
        let (position, is_tombstone) = decode_position(&entry.key)?;
        record_of(position, is_tombstone, &decode(entry.value, "a key")?)
            .ok_or_else(|| damaged(format!("the change at revision {} is invalid", position.0)))
    }))
}

/// Converts an etcd key-value pair to a record. Returns `None` if the key is empty or the revision does not match.
pub fn record_of((main, sub): Position, tombstone: bool, pair: &mvccpb::KeyValue) -> Option<Record> {
    let is_valid = !pair.key.is_empty() && (tombstone || pair.mod_revision == main.0 && pair.version > 0);
    is_valid.then(|| {
        Record::from_parts(RecordParts {
            main,
            sub,
            create_revision: Revision(pair.create_revision),
            version: pair.version,
            lease: LeaseId(pair.lease),
            tombstone,
            key: &pair.key,
            value: &pair.value,
        })
    })
}

fn user(user: authpb::User) -> Result<ImportedUser, ReadError> {
    let no_password = user.options.is_some_and(|options| options.no_password);
    Ok(ImportedUser {
        user: UserAdd {
            name: name(&user.name)?,
            password_hash: user.password,
            no_password,
        },
        roles: user.roles,
    })
}

fn role(role: authpb::Role) -> Result<ImportedRole, ReadError> {
    let permission = |granted: authpb::Permission| Permission {
        kind: granted.perm_type,
        key: granted.key,
        range_end: granted.range_end,
    };
    Ok(ImportedRole {
        name: name(&role.name)?,
        permissions: role.key_permission.into_iter().map(permission).collect(),
    })
}

fn name(bytes: &[u8]) -> Result<String, ReadError> {
    String::from_utf8(bytes.to_vec()).map_err(|_| {
        damaged(format!(
            "the user or role name \"{:.64}\" is not valid UTF-8",
            bytes.escape_ascii().to_string()
        ))
    })
}

fn decode<M: Message + Default>(bytes: Bytes, what: &str) -> Result<M, ReadError> {
    M::decode(bytes).map_err(|_| damaged(format!("{what} cannot be decoded")))
}
