//! Reproduces the conversions that the API server makes between reading an object and serving it.

use serde_json::{Value, json};

use crate::encoding::take;

/// The fields that `v1beta1` stores once if all versions agree, and their names in each version.
const SHARED_FIELDS: [(&str, &str); 4] = [
    ("/validation", "schema"),
    ("/subresources", "subresources"),
    ("/additionalPrinterColumns", "additionalPrinterColumns"),
    ("/selectableFields", "selectableFields"),
];

/// Maximum number of versions in a CRD that is converted, because each version gets a copy of the schema.
const VERSIONS_MAX: usize = 64;

/// Converts an object to its served form, which for most kinds equals the stored form.
pub(crate) fn convert(object: &mut Value) {
    match (object["apiVersion"].as_str(), object["kind"].as_str()) {
        _ if !object["spec"].is_object() => {}
        (Some("apiextensions.k8s.io/v1beta1"), _)
            if object["spec"]["versions"].get(VERSIONS_MAX).is_none() =>
        {
            upgrade_definition(object)
        }
        (Some("apps/v1"), Some("StatefulSet")) => {
            for claim in objects(&mut object["spec"], "volumeClaimTemplates") {
                claim["apiVersion"] = "v1".into();
                claim["kind"] = "PersistentVolumeClaim".into();
            }
        }
        (Some("v1"), Some("PersistentVolumeClaim")) if object["status"] == json!({}) => {
            object["status"]["phase"] = "Pending".into();
        }
        _ => {}
    }
}

/// Converts a CRD from `v1beta1`, which the API server still uses for storage but no longer accepts from clients.
fn upgrade_definition(object: &mut Value) {
    object["apiVersion"] = "apiextensions.k8s.io/v1".into();
    let spec = &mut object["spec"];
    if let Some(name) = take(spec, "/version").filter(|_| spec["versions"].is_null()) {
        spec["versions"] = json!([{"name": name, "served": true, "storage": true}]);
    }
    if spec["preserveUnknownFields"] == false {
        take(spec, "/preserveUnknownFields");
    }
    for (pointer, name) in SHARED_FIELDS {
        if let Some(shared) = take(spec, pointer) {
            objects(spec, "versions").for_each(|version| version[name] = shared.clone());
        }
    }
    for column in objects(spec, "versions").flat_map(|version| objects(version, "additionalPrinterColumns")) {
        if let Some(path) = take(column, "/JSONPath") {
            column["jsonPath"] = path;
        }
    }
    let review_versions = take(spec, "/conversion/conversionReviewVersions");
    if let Some(client) = take(spec, "/conversion/webhookClientConfig") {
        spec["conversion"]["webhook"] =
            json!({"clientConfig": client, "conversionReviewVersions": review_versions});
    }
}

fn objects<'a>(parent: &'a mut Value, list: &str) -> impl Iterator<Item = &'a mut Value> + use<'a> {
    let items = parent.get_mut(list).and_then(Value::as_array_mut);
    items.into_iter().flatten().filter(|item| item.is_object())
}
