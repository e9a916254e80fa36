//! Describes how a Kubernetes cluster stores its objects: its prefixes and its encryption at rest.
//!
//! Sources, spools, saved plans and steps hold values as they are stored. Code that looks into a value calls
//! [`Installation::decrypt`] first, and keeps the result only in memory.

mod arguments;
mod cipher;
mod discovery;
mod encryption_config;
pub(crate) mod openshift;

use std::borrow::Cow;
use std::ops::Deref;
use std::rc::Rc;

use almadia_client::key_range::{KeyRange, prefix_end};
use almadia_kube::internal::{aggregated_kinds, prefixes};
use almadia_kube::{Kind, Layout};
use almadia_proto::almadia_v1::KeyChange;
use almadia_proto::mvccpb::KeyValue;
use bytes::Bytes;

pub(crate) use arguments::InstallationArguments;
pub(crate) use cipher::Provider;
use encryption_config::EncryptionConfig;

/// A [`Layout`] with the API server's encryption keys. Clones are cheap.
#[derive(Clone)]
pub(crate) struct Installation {
    layout: Rc<Layout>,
    encryption: Rc<EncryptionConfig>,
    flags: Rc<[String]>,
}

/// Returns a range with all keys of the layout. On OpenShift, it includes whatever sorts between the two prefixes.
pub(crate) fn registry(layout: &Layout) -> KeyRange {
    KeyRange {
        key: layout.prefix().to_owned().into(),
        end: prefix_end(prefixes(layout).last().unwrap_or_default().as_bytes()),
    }
}

impl Installation {
    /// The flags with which a printed command finds the same installation, quoted for a shell.
    pub fn flags(&self) -> &[String] {
        &self.flags
    }

    /// Returns the plaintext of a stored value, or the value itself if no key decrypts it.
    pub fn decrypt(&self, key: &[u8], stored: &Bytes) -> Bytes {
        self.encryption
            .read(key, stored)
            .map_or_else(|| stored.clone(), |(_, plain)| plain)
    }

    /// Like [`Self::decrypt`], for a version of a key.
    pub fn decrypt_pair<'a>(&self, pair: &'a KeyValue) -> Cow<'a, KeyValue> {
        match cipher::is_encrypted(&pair.value) {
            true => Cow::Owned(KeyValue {
                value: self.decrypt(&pair.key, &pair.value),
                ..pair.clone()
            }),
            false => Cow::Borrowed(pair),
        }
    }

    /// Like [`Self::decrypt`], for both versions in a change.
    pub fn decrypt_change(&self, change: &KeyChange) -> KeyChange {
        let mut change = change.clone();
        for pair in change.kv.iter_mut().chain(&mut change.previous) {
            pair.value = self.decrypt(&pair.key, &pair.value);
        }
        change
    }

    /// The provider that reads a stored value, if it is known.
    pub fn reader(&self, key: &[u8], stored: &Bytes) -> Option<&Provider> {
        Some(self.encryption.read(key, stored)?.0)
    }

    /// The provider with which the API server writes a resource. `None` under a KMS, or if no rule names the resource.
    pub fn writer(&self, resource: &str) -> Option<&Provider> {
        let mut kinds = Kind::built_in().iter().chain(aggregated_kinds(self));
        let (group, plural) = match kinds.find(|kind| kind.resource == resource) {
            Some(kind) => (&*kind.group, &*kind.plural),
            None => resource.split_once('/')?,
        };
        self.encryption.writer(group, plural)
    }
}

impl Deref for Installation {
    type Target = Layout;

    fn deref(&self) -> &Layout {
        &self.layout
    }
}

#[cfg(test)]
impl From<Layout> for Installation {
    fn from(layout: Layout) -> Self {
        Self {
            layout: layout.into(),
            encryption: Rc::default(),
            flags: Rc::default(),
        }
    }
}
