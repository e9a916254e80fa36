//! Selects the deletions that the console lists, by the rules of `almadia kube deleted`.

use almadia_kube::internal::{ObjectSelector, content_managers, is_routine};
use almadia_kube::{Kind, Layout, Metadata, decode};
use serde_json::json;
use tonic::Status;

use super::objects::{DEFAULT_PREFIX, VALUE_BYTES_MAX, name};
use super::parameter;
use crate::auth::base64;

/// Parses `controllers=true`, and `namespace`, `kind`, `labels` and `manager` in URL-safe base64.
pub(super) fn parse(query: &str) -> Result<ObjectSelector, Status> {
    let text = |name| {
        let given = base64::decode_url(parameter(query, name).unwrap_or_default())
            .ok_or_else(|| Status::invalid_argument(format!("parameter {name} must be base64url-encoded")))?;
        Ok::<_, Status>(
            Some(String::from_utf8_lossy(&given).trim().to_owned()).filter(|text| !text.is_empty()),
        )
    };
    let labels = text("labels")?.map(|labels| labels.parse()).transpose();
    Ok(ObjectSelector {
        namespace: text("namespace")?.map(|name| name.to_lowercase()),
        resources: text("kind")?
            .iter()
            .flat_map(|list| list.split(','))
            .map(resource)
            .collect::<Result<_, _>>()?,
        labels: labels.map_err(Status::invalid_argument)?.unwrap_or_default(),
        managers: text("manager")?
            .iter()
            .flat_map(|list| list.split(','))
            .map(str::to_owned)
            .collect(),
        includes_routine: parameter(query, "controllers") == Some("true"),
    })
}

/// Whether to list the deletion of this value. Keys other than those of Kubernetes match no filter.
pub(super) fn is_selected(selector: &ObjectSelector, key: &[u8], value: &[u8]) -> bool {
    let value = if value.len() <= VALUE_BYTES_MAX {
        value
    } else {
        &[]
    };
    let head =
        Metadata::parse(value).map(|own| json!({"metadata": {"name": own.name, "namespace": own.namespace}}));
    let found = name(&String::from_utf8_lossy(key), &head.unwrap_or_default()).unwrap_or_default();
    let Some(object) = Layout::new(found["prefix"].as_str().unwrap_or(DEFAULT_PREFIX)).parse(key) else {
        return selector.namespace.is_none() && selector.resources.is_empty() && !selector.needs_content();
    };
    let has_content = |content| selector.matches_content(&content, &content_managers(&content));
    selector.matches_key(object)
        && (selector.includes_routine || !is_routine(object, value))
        && (!selector.needs_content() || decode(value).is_ok_and(has_content))
}

fn resource(kind: &str) -> Result<String, Status> {
    match (Kind::find(kind, &[]), kind.trim().split_once('.')) {
        (Ok(kind), _) => Ok(kind.resource.clone()),
        (_, Some((plural, group))) if group.contains('.') => Ok(format!("{group}/{plural}").to_lowercase()),
        _ => Err(Status::invalid_argument(format!(
            "'{kind}' is not a built-in kind; write a custom one as PLURAL.GROUP"
        ))),
    }
}
