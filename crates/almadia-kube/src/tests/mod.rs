//! Checks that one object is read and edited identically in all three encodings.

mod fuzz;

use serde_json::{Value, json};

use crate::wire::{self, Payload};
use crate::*;

fn field(number: u32, parts: &[&[u8]]) -> Vec<u8> {
    wire::encode(number, Payload::Bytes(&parts.concat()))
}

fn integer(number: u32, value: i64) -> Vec<u8> {
    wire::encode(number, Payload::Integer(value.cast_unsigned()))
}

fn protobuf(api_version: &str, kind: &str, object: &[&[u8]]) -> Vec<u8> {
    let names = [field(1, &[api_version.as_bytes()]), field(2, &[kind.as_bytes()])];
    [
        b"k8s\0".to_vec(),
        field(1, &[&names.concat()]),
        field(2, object),
        field(3, &[]),
    ]
    .concat()
}

fn cbor(value: &Value) -> Vec<u8> {
    fn write(value: &Value, out: &mut minicbor::Encoder<Vec<u8>>) {
        match value {
            Value::Null => out.null(),
            Value::Bool(flag) => out.bool(*flag),
            Value::Number(number) if number.is_f64() => out.f64(number.as_f64().unwrap()),
            Value::Number(number) => out.i64(number.as_i64().unwrap()),
            Value::String(text) => out.bytes(text.as_bytes()),
            Value::Array(items) => out.array(items.len() as u64),
            Value::Object(fields) => out.map(fields.len() as u64),
        }
        .unwrap();
        encoding::items(value).iter().for_each(|item| write(item, out));
        for (name, value) in value.as_object().into_iter().flatten() {
            write(value, out.bytes(name.as_bytes()).unwrap());
        }
    }
    let mut out = minicbor::Encoder::new(b"\xd9\xd9\xf7".to_vec());
    write(value, &mut out);
    out.into_writer()
}

fn pod() -> Value {
    let owner = |uid| json!({"uid": uid, "controller": true});
    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {
            "name": "web", "uid": "u", "deletionTimestamp": "1970-01-01T00:01:00Z", "labels": {"app": "web"},
            "ownerReferences": [owner("o1"), owner("o2")], "unknown field 99": "new",
        },
        "spec": {
            "volumes": [{"hostPath": {"path": "/data"}}], "containers": null,
            "terminationGracePeriodSeconds": 0, "hostPID": true, "priority": -1, "overhead": {"cpu": "1m"},
        },
    })
}

/// Returns a Pod in each encoding. The protobuf form has the zero values that the API server stores for unset fields.
fn stored_pods() -> [Vec<u8>; 3] {
    let owner = |uid: &[u8]| field(13, &[&field(4, &[uid]), &integer(6, 1)]);
    let metadata = [
        field(1, &[b"web"]),
        field(2, &[]),
        field(5, &[b"u"]),
        field(8, &[]),
        field(9, &[&integer(1, 60)]),
        field(11, &[&field(1, &[b"app"]), &field(2, &[b"web"])]),
        owner(b"o1"),
        owner(b"o2"),
        field(99, &[b"new"]),
    ];
    let spec = [
        field(1, &[&field(2, &[&field(1, &[&field(1, &[b"/data"])])])]),
        integer(4, 0),
        integer(11, 0),
        integer(12, 1),
        integer(25, -1),
        field(32, &[&field(1, &[b"cpu"]), &field(2, &[&field(1, &[b"1m"])])]),
    ];
    let binary = protobuf(
        "v1",
        "Pod",
        &[&field(1, &[&metadata.concat()]), &field(2, &[&spec.concat()])],
    );
    [binary, format!("{}\n", pod()).into(), cbor(&pod())]
}

fn stored_definition() -> Vec<u8> {
    let spec = json!({
        "version": "v1", "versions": [{"name": "v1"}], "validation": {"openAPIV3Schema": {}},
        "additionalPrinterColumns": [{"JSONPath": ".a"}], "preserveUnknownFields": false,
        "conversion": {"webhookClientConfig": {"url": "u"}, "conversionReviewVersions": ["v1"]},
    });
    json!({"apiVersion": "apiextensions.k8s.io/v1beta1", "metadata": {}, "spec": spec})
        .to_string()
        .into()
}

#[test]
fn all_encodings_decode_to_same_object() {
    let first = Metadata::parse(&stored_pods()[0]).unwrap();
    assert!(first.is_terminating && first.is_controlled());
    assert_eq!(
        [
            &first.kind,
            &first.uid,
            &first.owners[1].uid,
            &first.labels["app"]
        ],
        ["Pod", "u", "o2", "web"]
    );
    let uid = |uid| {
        Ownership::parse(&cbor(&json!({"metadata": {"uid": uid}})))
            .unwrap()
            .uid
    };
    for stored in stored_pods() {
        assert!(is_object(&stored));
        assert_eq!(decode(&stored).unwrap(), pod());
        assert_eq!(Metadata::parse(&stored).unwrap(), first);
        let expected = Ownership {
            uid: uid("u"),
            owner: uid("o2"),
            is_terminating: true,
        };
        assert_eq!(Ownership::parse(&stored).unwrap(), expected);
    }
}

#[test]
fn edit_changes_one_field_and_is_reversible() {
    for (path, new) in [
        ("metadata/uid", json!("long".repeat(100))),
        ("metadata/generation", json!(300)),
        ("metadata/finalizers", json!(["a", "b"])),
        ("metadata/labels/app", json!("")),
        ("metadata/labels/a", json!("b")),
        ("metadata/ownerReferences/1/controller", json!(false)),
        ("spec/volumes/0/hostPath/path", json!("/")),
    ] {
        let (steps, pointer, mut expected) = (Vec::from_iter(path.split('/')), format!("/{path}"), pod());
        let (parent, name) = pointer.rsplit_once('/').unwrap();
        expected.pointer_mut(parent).unwrap()[name] = new.clone();
        for stored in stored_pods() {
            let edited = edit(&stored, &steps, Some(&new)).unwrap();
            assert_eq!(decode(&edited).unwrap(), expected);
            assert_eq!(
                edit(&edited, &steps, pod().pointer(&pointer)).unwrap(),
                stored,
                "{path}"
            );
        }
    }
}

#[test]
fn edit_removes_fields_and_items_but_never_creates_parents() {
    for stored in stored_pods() {
        let edited = edit(&stored, &["metadata", "deletionTimestamp"], None).unwrap();
        let edited = edit(&edited, &["metadata", "ownerReferences", "0"], None).unwrap();
        let metadata = Metadata::parse(&edited).unwrap();
        assert!(!metadata.is_terminating && metadata.owners.len() == 1 && metadata.owners[0].uid == "o2");
        for path in [
            &["status", "phase"][..],
            &["metadata", "ownerReferences", "2", "uid"],
            &["spec", "hostPID", "a"],
        ] {
            assert_eq!(edit(&stored, path, Some(&json!("x"))).unwrap(), stored);
        }
    }
}

#[test]
fn copy_field_transfers_messages_lists_and_map_entries() {
    for path in [
        &["spec"][..],
        &["metadata", "ownerReferences"],
        &["metadata", "labels", "app"],
    ] {
        for stored in stored_pods() {
            let without = edit(&stored, path, None).unwrap();
            assert_eq!(
                decode(&copy_field(&without, &stored, path).unwrap()).unwrap(),
                pod()
            );
            assert_eq!(copy_field(&stored, &without, path).unwrap(), without);
        }
    }
}

#[test]
fn export_reports_unknown_fields_and_rejects_unknown_kinds() {
    let export = Export::new(&stored_pods()[0]).unwrap();
    assert_eq!(export.omitted, ["unknown field 99 in .metadata"]);
    let names = Vec::from_iter(export.manifest["metadata"].as_object().unwrap().keys());
    assert_eq!(names, ["labels", "name", "ownerReferences"]);
    let novelty = protobuf("apps/v9", "Novelty", &[&field(1, &[]), &integer(2, 7)]);
    assert_eq!(decode(&novelty).unwrap()["unknown field 2"], 7);
    assert!(
        Export::new(&novelty)
            .unwrap_err()
            .to_string()
            .contains("no schema for apps/v9 Novelty")
    );
}

#[test]
fn crd_is_converted_to_served_version() {
    let version = json!({"name": "v1", "schema": {"openAPIV3Schema": {}}, "additionalPrinterColumns": [{"jsonPath": ".a"}]});
    let webhook = json!({"clientConfig": {"url": "u"}, "conversionReviewVersions": ["v1"]});
    let expected = json!({"versions": [version], "conversion": {"webhook": webhook}});
    assert_eq!(decode(&stored_definition()).unwrap()["spec"], expected);
}

#[test]
fn beta_object_is_shown_as_stable_if_client_used_stable_version() {
    for used in ["storage.k8s.io/v1", "storage.k8s.io/v1beta1"] {
        let metadata = field(1, &[&field(17, &[&field(3, &[used.as_bytes()])])]);
        let stored = protobuf("storage.k8s.io/v1beta1", "VolumeAttributesClass", &[&metadata]);
        assert_eq!(decode(&stored).unwrap()["apiVersion"], used);
    }
}

#[test]
fn decodes_cbor_half_floats_binary_data_and_indefinite_containers() {
    let stored = b"\xd9\xd9\xf7\xbf\x68metadata\xa0\x41a\x9f\xf9\xbe\x00\xf9\x00\x00\xd6\x41\xff\xff\xff";
    assert_eq!(decode(stored).unwrap()["a"], json!([-1.5, 0.0, "/w=="]));
}

#[test]
fn unreadable_value_reports_reason() {
    let deep_json = format!(
        r#"{{"metadata":{{}},"a":{}{}}}"#,
        "[".repeat(20_000),
        "]".repeat(20_000)
    );
    let deep_cbor = [
        &b"\xd9\xd9\xf7\xa2\x48metadata\xa0\x41a"[..],
        &[0x81; 20_000],
        b"\0",
    ]
    .concat();
    for (stored, reason) in [
        (
            &b"k8s:enc:aescbc:v1:key1:\xff:"[..],
            "encrypted at rest (aescbc:v1:key1)",
        ),
        (b"k8s\0\x12\x7f", "not valid protobuf"),
        (br#"{"metadata":{},}"#, "not valid JSON"),
        (
            b"\xd9\xd9\xf7\xbb\xff\xff\xff\xff\xff\xff\xff\xff",
            "not valid CBOR",
        ),
        (deep_json.as_bytes(), "nested"),
        (&deep_cbor, "nested"),
        (b"{}", "not a Kubernetes object"),
        (b"", "not a Kubernetes object"),
    ] {
        assert!(
            decode(stored).unwrap_err().to_string().contains(reason),
            "{reason}"
        );
        assert_eq!(Metadata::parse(stored).is_ok(), reason == "nested");
    }
}
