//! Feeds generated and mutated values to every reader. `PROPTEST_RNG_SEED` and `PROPTEST_CASES` vary the run.

use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use proptest::sample::{Index, select};

use super::*;
use crate::schema::{self, FieldCardinality};

fn texts() -> impl Strategy<Value = String> {
    let pieces =
        "a|é|1|.|e|-| |\n|\n|\t|\r|:|#|\"|'|\\|\x1b|\u{85}|\u{202e}|\u{feff}|😀|null|---|[|&".split('|');
    let pieces = Vec::from_iter(pieces.map(str::to_owned).chain(["k".repeat(1100)]));
    vec(select(pieces), 0..6).prop_map(|pieces| pieces.concat())
}

fn documents() -> impl Strategy<Value = Value> {
    let scalars = prop_oneof![
        1 => any::<Option<bool>>().prop_map(Value::from),
        1 => any::<i64>().prop_map(Value::from),
        1 => any::<f64>().prop_map(Value::from),
        5 => texts().prop_map(Value::from),
    ];
    scalars.prop_recursive(4, 40, 5, |inner| {
        prop_oneof![
            vec(inner.clone(), 0..5).prop_map(Value::from),
            btree_map(texts(), inner, 0..5).prop_map(Value::from_iter),
        ]
    })
}

/// Generates a message that conforms to the schema, so that mutations reach the nested types.
fn message(name: &str, choices: &mut impl Iterator<Item = u8>) -> Vec<u8> {
    let mut bytes = Vec::new();
    for one in schema::fields(name) {
        let Some(choice) = choices
            .next()
            .filter(|choice| choice % 2 == 0 || one.name == "metadata")
        else {
            continue;
        };
        let number = if one.shape == FieldCardinality::Map {
            2
        } else {
            one.number
        };
        let record = match one.content {
            "bool" | "int32" | "int64" => integer(number, choice.into()),
            "string" => field(number, &[&[choice]]),
            "bytes" => field(number, &[b"{}"]),
            content => field(number, &[&message(content, choices)]),
        };
        bytes.extend(if one.shape == FieldCardinality::Map {
            field(one.number, &[&record])
        } else {
            record
        });
    }
    bytes
}

fn built_in_objects() -> impl Strategy<Value = Vec<u8>> {
    (select(Kind::built_in()), vec(any::<u8>(), 400)).prop_map(|(kind, choices)| {
        let api_version = format!("{}/{}", kind.group, kind.versions[0]);
        let api_version = api_version.trim_start_matches('/');
        let object = message(
            schema::message_of(api_version, &kind.kind),
            &mut choices.into_iter(),
        );
        protobuf(api_version, &kind.kind, &[&object])
    })
}

/// Checks that no reader panics, that a readable object round-trips through YAML, and that an edit changes nothing
/// else.
fn check(stored: &[u8]) {
    let _ = (
        is_object(stored),
        Ownership::parse(stored),
        Export::new(stored),
        Kind::from_definition(stored),
    );
    let (metadata, edited) = (
        Metadata::parse(stored),
        edit(stored, &["metadata", "uid"], Some(&json!("new"))),
    );
    let Ok(mut object) = decode(stored) else { return };
    assert_eq!(metadata.unwrap().uid, encoding::text(&object["metadata"]["uid"]));
    let yaml = to_yaml(&object);
    assert!(!yaml.contains(['\x1b', '\r', '\u{85}', '\u{202e}']));
    assert_eq!(yaml_serde::from_str::<Value>(&yaml).unwrap(), object, "{yaml}");
    object["metadata"]["uid"] = json!("new");
    assert_eq!(decode(&edited.unwrap()).unwrap(), object);
    field_managers(&pod(), &object);
    hide_secrets(&mut pod(), &mut object);
    hide_bookkeeping(&mut object);
}

proptest! {
    #[test]
    fn documents_are_decoded_exactly(spec in documents()) {
        let object = json!({"metadata": {}, "spec": spec});
        for stored in [object.to_string().into(), format!(" {object:#}\r\n").into(), cbor(&object)] {
            assert_eq!(decode(&stored).unwrap(), object);
            check(&stored);
        }
    }

    #[test]
    fn mutated_values_are_read_or_rejected(
        stored in prop_oneof![built_in_objects(), select([&stored_pods()[..], &[stored_definition()]].concat())],
        mutations in vec((any::<Index>(), any::<u8>(), 0..8), 20),
    ) {
        decode(&stored).unwrap();
        for (index, byte, operation) in mutations {
            let (mut mutated, at) = (stored.clone(), index.index(stored.len()));
            match operation {
                0 => mutated.truncate(at),
                1 => mutated.insert(at, byte),
                2 => drop(mutated.remove(at)),
                3 | 4 => mutated[at] = byte,
                _ => mutated[at] ^= 1 << (byte % 8),
            }
            check(&mutated);
        }
    }
}
