//! Converts a stored object to a manifest that `kubectl apply` can recreate it from.

use serde_json::Value;

use crate::encoding::{EncodedObject, Result, damaged, decode, take};
use crate::protobuf::UNKNOWN_FIELD;
use crate::schema;
use crate::view::{SERVER_FIELDS, remove_entries};

/// Labels that hold a Job's UID. The API server rejects a new Job if they do not match its UID.
const JOB_LABELS: [&str; 2] = ["controller-uid", "batch.kubernetes.io/controller-uid"];

/// An object without the fields that the API server sets.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Export {
    /// The input for `kubectl apply`.
    pub manifest: Value,
    /// The fields omitted because they are not in the schema, such as `unknown field 99 in .spec`.
    pub omitted: Vec<String>,
}

impl Export {
    /// Exports a stored value. Fails for a built-in kind missing from the schema, as only its metadata would remain.
    pub fn new(value: &[u8]) -> Result<Self> {
        let (mut manifest, mut omitted) = (decode(value)?, Vec::new());
        for pointer in SERVER_FIELDS.into_iter().chain(["/metadata/deletionTimestamp"]) {
            take(&mut manifest, pointer);
        }
        match (manifest["apiVersion"].as_str(), manifest["kind"].as_str()) {
            (Some("batch/v1"), Some("Job")) if manifest["spec"]["manualSelector"] != true => {
                take(&mut manifest, "/spec/selector");
                remove_entries(&mut manifest, "/metadata/labels", &JOB_LABELS);
                remove_entries(&mut manifest, "/spec/template/metadata/labels", &JOB_LABELS);
            }
            // They can be added only to an existing Pod.
            (Some("v1"), Some("Pod")) => drop(take(&mut manifest, "/spec/ephemeralContainers")),
            _ => {}
        }
        if let EncodedObject::Protobuf(envelope) = EncodedObject::new(value)? {
            let (api_version, kind) = envelope.type_names()?;
            if schema::find_message(&api_version, &kind).is_none() {
                return Err(damaged(format!(
                    "this release has no schema for {api_version} {kind}"
                )));
            }
            remove_unknown(&mut manifest, "", &mut omitted);
        }
        Ok(Self { manifest, omitted })
    }
}

fn remove_unknown(value: &mut Value, path: &str, omitted: &mut Vec<String>) {
    match value {
        Value::Object(fields) => fields.retain(|name, value| {
            let is_unknown = name.starts_with(UNKNOWN_FIELD);
            match is_unknown {
                true => omitted.push(format!(
                    "{name} in {}",
                    if path.is_empty() { "the object" } else { path }
                )),
                false => remove_unknown(value, &format!("{path}.{name}"), omitted),
            }
            !is_unknown
        }),
        Value::Array(items) => {
            for (index, item) in items.iter_mut().enumerate() {
                remove_unknown(item, &format!("{path}[{index}]"), omitted);
            }
        }
        _ => {}
    }
}
