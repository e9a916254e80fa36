//! Recognizes the most frequent writes of controllers, cheaply enough to filter a member's history.

use std::sync::LazyLock;

use crate::encoding::EncodedObject;
use crate::metadata::number;
use crate::schema::OBJECT_META;
use crate::{Ownership, wire};

const SPEC_FIELD: u32 = 2;

/// Whether a write concerns a pod that has an owner, or only the status of a Node. A missing version is empty.
pub fn is_routine_write(key: &[u8], old: &[u8], new: &[u8]) -> bool {
    let mut directories = key.rsplit(|byte| *byte == b'/').skip(1);
    match (directories.next(), directories.next()) {
        // A deletion at the compacted revision has neither version.
        (_, Some(b"pods")) if old.len() + new.len() > 0 => [old, new]
            .iter()
            .all(|value| value.is_empty() || is_owned_pod(value)),
        (Some(b"minions"), _) => node_content(old)
            .zip(node_content(new))
            .is_some_and(|(old, new)| old.eq(new)),
        _ => false,
    }
}

/// A custom resource can have the same plural, but is never protobuf.
fn is_owned_pod(value: &[u8]) -> bool {
    value.starts_with(crate::protobuf::MAGIC) && Ownership::parse(value).is_ok_and(|pod| pod.owner.is_some())
}

/// Returns the specification and the metadata of a Node, without `managedFields`.
fn node_content(value: &[u8]) -> Option<impl Iterator<Item = Option<&[u8]>>> {
    static MANAGED: LazyLock<u32> = LazyLock::new(|| number(OBJECT_META, "managedFields"));
    let EncodedObject::Protobuf(envelope) = EncodedObject::new(value).ok()? else {
        return None;
    };
    envelope.type_meta.ends_with(b"\x04Node").then_some(())?;
    let [spec] = wire::pick(envelope.object, [SPEC_FIELD]).ok()?;
    let metadata = wire::records(envelope.metadata).map(Result::ok);
    let metadata = metadata.filter(|field| field.is_none_or(|field| field.number != *MANAGED));
    Some(
        metadata
            .map(|field| Some(field?.encoded))
            .chain([wire::bytes(spec).ok()]),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn field(number: u32, content: &[u8]) -> Vec<u8> {
        wire::encode(number, wire::Payload::Bytes(content))
    }

    fn object(kind: &str, metadata: &[u8], spec: &[u8], status: &[u8]) -> Vec<u8> {
        let body = [field(1, metadata), field(2, spec), field(3, status)].concat();
        [
            b"k8s\0".to_vec(),
            field(1, &field(2, kind.as_bytes())),
            field(2, &body),
        ]
        .concat()
    }

    #[test]
    fn only_owned_pods_and_the_status_of_nodes_are_routine() {
        let [owned, bare] = [field(13, &field(4, b"uid")), vec![]].map(|meta| object("Pod", &meta, b"", b""));
        let [node, secret] = ["Node", "Secret"].map(|kind| object(kind, b"", b"a", b"a"));
        for (key, old, new, is_routine) in [
            ("/r/pods/a/b", &vec![], &owned, true),
            ("/r/pods/a/b", &owned, &vec![], true),
            ("/r/pods/a/b", &owned, &bare, false),
            ("/r/pods/a/b", &bare, &vec![], false),
            ("/r/secrets/pods/b", &owned, &owned, false),
            (
                "/r/minions/a",
                &node,
                &object("Node", &field(17, b"kubelet"), b"a", b"b"),
                true,
            ),
            (
                "/r/minions/a",
                &node,
                &object("Node", &field(11, b"label"), b"a", b"a"),
                false,
            ),
            ("/r/minions/a", &node, &object("Node", b"", b"taint", b"a"), false),
            ("/r/minions/a", &node, &vec![], false),
            (
                "/r/secrets/minions/a",
                &secret,
                &object("Secret", b"", b"a", b"b"),
                false,
            ),
        ] {
            assert_eq!(
                is_routine_write(key.as_bytes(), old, new),
                is_routine,
                "{key} {old:?} {new:?}"
            );
        }
    }
}
