//! Writes a view as etcd's buckets, in the schema of 3.5, which later releases upgrade.

use super::bbolt::{BucketBuilder, FileLayout, PageWriter};
use super::{
    ALARMS, AUTH, AUTH_ENABLED, AUTH_REVISION, FINISHED_COMPACTION, HISTORY_HASH, KEYS, LEASES, META, QUOTAS,
    ROLES, SCHEDULED_COMPACTION, USERS, encode_position,
};
use almadia_command::{ImportedLease, QuotaList, Revision};
use almadia_proto::etcdserverpb::AlarmMember;
use almadia_proto::{authpb, mvccpb};
use almadia_store::{Role, User, View};
use aws_lc_rs::digest::{Context, SHA256};
use bytes::Bytes;
use prost::Message;
use std::collections::BTreeMap;
use std::io::{self, Write};

type BucketEntries = BTreeMap<Vec<u8>, Vec<u8>>;

/// Exports a view as an etcd snapshot. The file starts with its length, so the view is read twice, which needs no disk
/// space.
#[non_exhaustive]
pub struct Export<'a> {
    view: &'a View,
    layout: FileLayout,
}

impl<'a> Export<'a> {
    /// Computes the file layout in a first, blocking pass. `discard` receives the pages, and can cancel with an error.
    pub fn measure(view: &'a View, discard: &mut dyn Write) -> io::Result<Self> {
        Ok(Self {
            view,
            layout: write_buckets(view, discard)?,
        })
    }

    /// The length of the file.
    pub fn bytes(&self) -> u64 {
        self.layout.file_bytes()
    }

    /// Writes the file in a second, blocking pass.
    pub fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        out.write_all(&self.layout.front())?;
        assert_eq!(
            write_buckets(self.view, out)?,
            self.layout,
            "a view never changes"
        );
        Ok(())
    }

    /// Writes the file followed by its SHA-256, as `etcdctl snapshot save` does.
    pub fn save(&self, out: &mut dyn Write) -> io::Result<()> {
        let mut writer = HashingWriter {
            out,
            sum: Context::new(&SHA256),
        };
        self.write(&mut writer)?;
        writer.out.write_all(writer.sum.finish().as_ref())
    }
}

struct HashingWriter<'a> {
    out: &'a mut dyn Write,
    sum: Context,
}

impl Write for HashingWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.sum.update(bytes);
        self.out.write_all(bytes).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

fn write_buckets(view: &View, out: &mut dyn Write) -> io::Result<FileLayout> {
    let mut writer = PageWriter::new(out);
    let mut buckets = BTreeMap::from([(KEYS, write_history(view, &mut writer)?)]);
    for (name, table) in tables(view) {
        let tree = buckets.entry(name).or_default();
        table
            .iter()
            .try_for_each(|(key, value)| writer.put(tree, key, value))?;
    }
    let mut root = BucketBuilder::default();
    buckets
        .into_iter()
        .try_for_each(|(name, tree)| writer.put_bucket(&mut root, name, tree))?;
    writer.finish(root)
}

fn write_history(view: &View, writer: &mut PageWriter<'_>) -> io::Result<BucketBuilder> {
    let (mut tree, mut last) = (BucketBuilder::default(), Revision(1));
    for record in view.kept_records() {
        let record = record.map_err(|_| {
            io::Error::other(
                "a segment file on this member is damaged; take the snapshot from another member",
            )
        })?;
        let position = encode_position(record.position(), record.is_tombstone());
        if record.is_tombstone() {
            let pair = mvccpb::KeyValue {
                key: Bytes::copy_from_slice(record.key()),
                ..mvccpb::KeyValue::default()
            };
            writer.put(&mut tree, &position, &pair.encode_to_vec())?;
        } else {
            writer.put(&mut tree, &position, record.encoded())?;
        }
        last = record.mod_revision();
    }
    // A restore has raised the revision. etcdutl marks that in the same way.
    if last < view.revision() {
        writer.put(&mut tree, &encode_position((view.revision(), 0), false), &[])?;
    }
    Ok(tree)
}

fn tables(view: &View) -> [(&'static str, BucketEntries); 9] {
    let auth = view.auth();
    let alarms = view.alarms().raised().map(|alarm| AlarmMember {
        member_id: alarm.member.0,
        alarm: alarm.kind,
    });
    // Without lease checkpoints etcd never clears a remaining time, and would renew the lease by that instead of its TTL.
    let leases = view.leases().iter().map(|(id, lease)| ImportedLease {
        id: id.0,
        ttl: lease.ttl,
        remaining_ttl: 0,
    });
    let settings = [
        (AUTH_ENABLED.into(), vec![auth.is_enabled().into()]),
        (AUTH_REVISION.into(), auth.revision().to_be_bytes().into()),
    ];
    [
        (META, meta(view)),
        (
            ALARMS,
            alarms.map(|alarm| (alarm.encode_to_vec(), Vec::new())).collect(),
        ),
        (
            LEASES,
            leases
                .map(|lease| (lease.id.to_be_bytes().into(), lease.encode_to_vec()))
                .collect(),
        ),
        (AUTH, settings.into()),
        (
            USERS,
            auth.users()
                .map(|(name, user)| (name.into(), encode_user(name, user)))
                .collect(),
        ),
        (
            ROLES,
            auth.roles()
                .map(|(name, role)| (name.into(), encode_role(name, role)))
                .collect(),
        ),
        // A restore fills these.
        ("cluster", BucketEntries::new()),
        ("members", BucketEntries::new()),
        ("members_removed", BucketEntries::new()),
    ]
}

fn meta(view: &View) -> BucketEntries {
    let (index, term) = view.applied();
    let mut meta = BucketEntries::from([
        ("consistent_index".into(), index.0.to_be_bytes().into()),
        ("term".into(), term.0.to_be_bytes().into()),
    ]);
    if let Ok(hash) = view.hash_at(view.revision()) {
        meta.insert(
            HISTORY_HASH.into(),
            [view.revision().0.to_be_bytes(), hash.get().to_be_bytes()].concat(),
        );
    }
    if !view.quotas().is_empty() {
        let mut list = QuotaList::default();
        list.quotas
            .extend(view.quotas().iter().map(|status| status.quota.clone()));
        meta.insert(QUOTAS.into(), list.encode_to_vec());
    }
    if view.compacted() > Revision(0) {
        meta.extend(
            [SCHEDULED_COMPACTION, FINISHED_COMPACTION]
                .map(|key| (key.into(), encode_position((view.compacted(), 0), false))),
        );
    }
    meta
}

fn encode_user(name: &str, user: &User) -> Vec<u8> {
    let user = authpb::User {
        name: name.to_owned().into(),
        password: user.password_hash().clone(),
        roles: user.roles().map(str::to_owned).collect(),
        options: Some(authpb::UserAddOptions {
            no_password: user.has_no_password(),
        }),
    };
    user.encode_to_vec()
}

fn encode_role(name: &str, role: &Role) -> Vec<u8> {
    let permissions = role.permissions().iter().map(|granted| authpb::Permission {
        perm_type: granted.kind,
        key: granted.key.clone(),
        range_end: granted.range_end.clone(),
    });
    authpb::Role {
        name: name.to_owned().into(),
        key_permission: permissions.collect(),
    }
    .encode_to_vec()
}
