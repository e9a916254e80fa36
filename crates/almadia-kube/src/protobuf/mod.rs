//! Decodes the envelope of a protobuf value: `runtime.Unknown` in <https://github.com/kubernetes/apimachinery>.

mod decode;
mod edit;

use serde_json::{Map, Value};

use crate::encoding::{DecodeError, Result, items};
use crate::schema::{self, OBJECT_META};
use crate::wire::{self, Payload};

pub(crate) const MAGIC: &[u8] = b"k8s\0";
/// Name prefix for a field that is not in the schema. The field number follows it.
pub(crate) const UNKNOWN_FIELD: &str = "unknown field ";

const TYPE_FIELD: u32 = 1;
const OBJECT_FIELD: u32 = 2;

pub(crate) struct Envelope<'a> {
    encoded: &'a [u8],
    pub type_meta: &'a [u8],
    pub object: &'a [u8],
    /// The encoded `ObjectMeta`.
    pub metadata: &'a [u8],
}

impl<'a> Envelope<'a> {
    pub(crate) fn new(encoded: &'a [u8]) -> Result<Self> {
        let [type_meta, object] = wire::pick(encoded, [TYPE_FIELD, OBJECT_FIELD])?.map(wire::bytes);
        let (type_meta, object) = (type_meta?, object?);
        let [Some(Payload::Bytes(metadata))] = wire::pick(object, [1])? else {
            return Err(DecodeError::NotAnObject);
        };
        Ok(Self {
            encoded,
            type_meta,
            object,
            metadata,
        })
    }

    pub(crate) fn decode(&self) -> Result<Value> {
        let (stored, kind) = self.type_names()?;
        let read_as = |api_version: &str| {
            self.with_type(decode::message(
                schema::message_of(api_version, &kind),
                self.object,
                None,
                0,
            )?)
        };
        let mut object = read_as(&stored)?;
        // In the release in which a kind becomes stable, it is stored in a beta version that is not served by default.
        // `managedFields` shows whether the stable version is served.
        if let Some((stable, _)) = stored.rsplit_once("beta")
            && items(&object["metadata"]["managedFields"])
                .iter()
                .any(|entry| entry["apiVersion"] == stable)
            && read_as(stable).as_ref() == Ok(&object)
        {
            object["apiVersion"] = stable.into();
        }
        Ok(object)
    }

    pub(crate) fn head(&self, names: &[&str]) -> Result<Value> {
        self.with_type(decode::message(OBJECT_META, self.metadata, Some(names), 0)?)
    }

    /// Edits a field and returns the whole value, including its magic bytes.
    pub(crate) fn edit(&self, path: &[&str], new: Option<&Value>) -> Result<Vec<u8>> {
        let (api_version, kind) = self.type_names()?;
        let object = edit::message(schema::message_of(&api_version, &kind), self.object, path, new)?;
        self.with_object(&object)
    }

    /// Copies a field from `source` and returns the whole value; `None` if the path enters a list or a map.
    pub(crate) fn copy_field(&self, source: &Envelope<'_>, path: &[&str]) -> Result<Option<Vec<u8>>> {
        let (api_version, kind) = self.type_names()?;
        let object = edit::copy(
            schema::message_of(&api_version, &kind),
            self.object,
            source.object,
            path,
        )?;
        object.map(|object| self.with_object(&object)).transpose()
    }

    fn with_object(&self, object: &[u8]) -> Result<Vec<u8>> {
        let record = wire::encode(OBJECT_FIELD, Payload::Bytes(object));
        Ok([MAGIC, &edit::replace_field(self.encoded, OBJECT_FIELD, &record)?].concat())
    }

    /// Returns the API version and the kind.
    pub(crate) fn type_names(&self) -> Result<(String, String)> {
        let [api_version, kind] = wire::pick(self.type_meta, [1, 2])?.map(wire::string);
        Ok((api_version?, kind?))
    }

    fn with_type(&self, mut fields: Map<String, Value>) -> Result<Value> {
        let (api_version, kind) = self.type_names()?;
        fields.insert("apiVersion".into(), api_version.into());
        fields.insert("kind".into(), kind.into());
        Ok(fields.into())
    }
}
