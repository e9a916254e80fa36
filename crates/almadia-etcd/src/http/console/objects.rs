//! Renders Kubernetes objects as YAML for the console, without the values of Secrets.

use almadia_kube::{Kind, Layout, decode, hide_bookkeeping, hide_secrets, is_object, to_yaml};
use serde_json::{Value, json};

/// Larger values are not parsed, because the result can take hundreds of times their size.
pub(super) const VALUE_BYTES_MAX: usize = 64 * 1024;

/// Longer YAML is truncated.
const YAML_BYTES_MAX: usize = 128 * 1024;

/// Maximum number of path segments in an API server's `--etcd-prefix`. Objects below a longer one get no name.
const PREFIX_DEPTH_MAX: usize = 8;

pub(super) const DEFAULT_PREFIX: &str = "/registry";

/// Describes the change between two values, either of which may be missing. Returns `None` for other data.
pub(super) fn describe(key: &[u8], before: Option<&[u8]>, after: Option<&[u8]>) -> Option<Value> {
    let key = str::from_utf8(key).ok()?;
    let value = after.or(before)?;
    let is_recognized = match value.len() <= VALUE_BYTES_MAX {
        true => is_object(value),
        false => {
            value.starts_with(b"k8s")
                || Layout::new(DEFAULT_PREFIX).parse(key.as_bytes()).is_some()
                || (value.starts_with(b"{\"apiVersion\"") || value.starts_with(b"{\"kind\""))
                    && name(key, &Value::Null).is_some()
        }
    };
    if !is_recognized {
        return None;
    }
    let (old, new) = (read(before), read(after));
    let error = new.as_ref().err().cloned();
    let [mut old, mut new] = [old, new].map(Result::unwrap_or_default);
    let is_secret = key.contains("/secrets/") || old["kind"] == "Secret" || new["kind"] == "Secret";
    let name = name(key, if new.is_null() { &old } else { &new });
    if is_secret {
        hide_secrets(&mut old, &mut new);
    }
    let full = yaml(&new);
    hide_bookkeeping(&mut old);
    hide_bookkeeping(&mut new);
    Some(
        json!({ "name": name, "is_secret": is_secret, "error": error, "full": full, "before": yaml(&old), "after": yaml(&new) }),
    )
}

fn read(value: Option<&[u8]>) -> Result<Value, String> {
    match value {
        None => Ok(Value::Null),
        Some(value) if value.len() > VALUE_BYTES_MAX => {
            Err("the object is too large for the console; use 'almadia kube history'".to_owned())
        }
        Some(value) => decode(value).map_err(|error| error.to_string()),
    }
}

/// Returns the arguments by which `almadia kube` finds the object. The prefix is the one that makes key and metadata agree,
/// or for an unreadable object the one that is followed by a built-in kind or an API group.
pub(super) fn name(key: &str, object: &Value) -> Option<Value> {
    let metadata = &object["metadata"];
    let namespace = metadata["namespace"]
        .as_str()
        .filter(|namespace| !namespace.is_empty());
    key.match_indices('/')
        .skip(1)
        .take(PREFIX_DEPTH_MAX)
        .find_map(|(end, _)| {
            let prefix = &key[..end];
            let parsed = Layout::new(prefix).parse(key.as_bytes())?;
            let fits = |kind: &Kind| {
                kind.resource == parsed.resource && kind.is_namespaced == parsed.namespace.is_some()
            };
            let agrees = match object {
                Value::Null => parsed.resource.contains('.') || Kind::built_in().iter().any(fits),
                _ => metadata["name"] == parsed.name && namespace == parsed.namespace,
            };
            let custom = (prefix != DEFAULT_PREFIX).then_some(prefix);
            (agrees || custom.is_none()).then(
                || json!({ "object": parsed.to_string(), "namespace": parsed.namespace, "prefix": custom }),
            )
        })
}

fn yaml(object: &Value) -> Option<String> {
    let text = (!object.is_null()).then(|| to_yaml(object))?;
    Some(match text.len() > YAML_BYTES_MAX {
        true => format!(
            "{}\n# truncated\n",
            &text[..text.floor_char_boundary(YAML_BYTES_MAX)]
        ),
        false => text,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secret(value: &str) -> Vec<u8> {
        let metadata = json!({ "name": "db", "namespace": "shop", "annotations": { "copy": value } });
        json!({ "apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": { "pw": value } })
            .to_string()
            .into()
    }

    #[test]
    fn secret_shows_only_that_it_changed() {
        let shown = describe(
            b"/a/b/secrets/shop/db",
            Some(&secret("planted1")),
            Some(&secret("planted2")),
        )
        .unwrap();
        assert!(!shown.to_string().contains("planted"), "{shown}");
        assert!(shown["after"].as_str().unwrap().contains("hidden, changed"));
        assert_eq!(
            shown["name"],
            json!({ "object": "secret/db", "namespace": "shop", "prefix": "/a/b" })
        );
    }

    #[test]
    fn unreadable_objects_keep_their_name() {
        let large = secret(&"x".repeat(VALUE_BYTES_MAX));
        for (value, error) in [
            (&large[..], "too large"),
            (b"k8s:enc:aescbc:v1:k:x", "encrypted"),
            (b"k8s\0\xff", "decoded"),
        ] {
            let shown = describe(b"/tenants/a/secrets/shop/db", None, Some(value)).unwrap();
            assert_eq!(shown["name"]["prefix"], "/tenants/a");
            let shown = describe(b"/registry/secrets/shop/db", None, Some(value)).unwrap();
            assert!(shown["error"].as_str().unwrap().contains(error), "{shown}");
            assert!(
                shown["is_secret"] == true
                    && shown["full"].is_null()
                    && shown["name"]["object"] == "secret/db"
            );
        }
        assert_eq!(describe(b"/app/config", None, Some(b"{}")), None);
    }
}
