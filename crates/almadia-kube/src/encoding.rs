//! Recognizes the encoding of a stored value, and decodes or edits the value.

use serde_json::{Map, Value};

use crate::document::DocumentFormat;
use crate::protobuf::{self, Envelope};
use crate::served;

const ENCRYPTED_MAGIC: &[u8] = b"k8s:enc:";
/// The tag "self-described CBOR" of RFC 8949.
const CBOR_MAGIC: &[u8] = b"\xd9\xd9\xf7";
/// Maximum nesting depth. Deeper values are treated as corrupt.
const DEPTH_MAX: usize = 128;

/// The reason why a value cannot be read. The message never quotes the object's content.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DecodeError {
    /// The API server has encrypted the value.
    #[error("the value is encrypted at rest ({provider})")]
    Encrypted {
        /// The provider, its version and the name of the key: `aescbc:v1:key1`.
        provider: String,
    },
    /// The value has none of the API server's encodings, or it has no metadata.
    #[error("the value is not a Kubernetes object")]
    NotAnObject,
    /// The value violates its encoding or its schema.
    #[error("the value cannot be decoded: {0}")]
    Damaged(String),
}

pub(crate) type Result<T> = std::result::Result<T, DecodeError>;

/// A value without its magic bytes.
pub(crate) enum EncodedObject<'a> {
    Protobuf(Envelope<'a>),
    Document(DocumentFormat, &'a [u8]),
}

/// Decodes the object as the API server returns it, but without `resourceVersion`, which is not stored. A protobuf
/// field that the schema lacks is named `unknown field NUMBER`.
pub fn decode(value: &[u8]) -> Result<Value> {
    let mut object = match EncodedObject::new(value)? {
        EncodedObject::Protobuf(envelope) => envelope.decode()?,
        EncodedObject::Document(syntax, bytes) => syntax.decode(bytes, 0)?,
    };
    if !object["metadata"].is_object() {
        return Err(DecodeError::NotAnObject);
    }
    served::convert(&mut object);
    Ok(object)
}

/// Sets the field at a path of JSON names and list indexes, or removes it if `new` is `None`. All other fields are
/// preserved byte for byte, including unknown ones. Nothing changes if the field's parent or the list item is missing.
///
/// For protobuf, `new` is a string (in base64 for bytes), an integer, a boolean or a list of those.
pub fn edit(value: &[u8], path: &[&str], new: Option<&Value>) -> Result<Vec<u8>> {
    match EncodedObject::new(value)? {
        EncodedObject::Protobuf(envelope) => envelope.edit(path, new),
        EncodedObject::Document(syntax, bytes) => Ok([
            &value[..value.len() - bytes.len()],
            &syntax.edit(bytes, path, new)?,
        ]
        .concat()),
    }
}

/// Gives the field at a path of JSON names the content that it has in `source`, another version of the object, or removes
/// it if `source` lacks it. Unlike [`edit`], it can write a whole protobuf message, including its unknown fields.
pub fn copy_field(value: &[u8], source: &[u8], path: &[&str]) -> Result<Vec<u8>> {
    let read = |bytes: &[u8]| {
        decode(bytes).map(|object| {
            path.iter()
                .try_fold(&object, |parent, name| parent.get(name))
                .cloned()
        })
    };
    let wanted = read(source)?;
    if let (EncodedObject::Protobuf(to), EncodedObject::Protobuf(from)) =
        (EncodedObject::new(value)?, EncodedObject::new(source)?)
        && let Some(copied) = to.copy_field(&from, path)?
        // Field numbers can differ between API versions.
        && read(&copied).as_ref() == Ok(&wanted)
    {
        return Ok(copied);
    }
    edit(value, path, wanted.as_ref())
}

/// Returns true if an arbitrary value is a Kubernetes object, even an encrypted or corrupt one.
pub fn is_object(value: &[u8]) -> bool {
    let is_typed = |head: Value| head["apiVersion"].is_string() && head["kind"].is_string();
    value.starts_with(protobuf::MAGIC)
        || value.starts_with(ENCRYPTED_MAGIC)
        || EncodedObject::new(value)
            .and_then(|encoded| encoded.head(&[]))
            .is_ok_and(is_typed)
}

impl<'a> EncodedObject<'a> {
    pub(crate) fn new(value: &'a [u8]) -> Result<Self> {
        if let Some(bytes) = value.strip_prefix(protobuf::MAGIC) {
            Envelope::new(bytes).map(Self::Protobuf)
        } else if let Some(bytes) = value.strip_prefix(CBOR_MAGIC) {
            Ok(Self::Document(DocumentFormat::Cbor, bytes))
        } else if value.trim_ascii_start().starts_with(b"{") {
            Ok(Self::Document(DocumentFormat::Json, value.trim_ascii_start()))
        } else if let Some(bytes) = value.strip_prefix(ENCRYPTED_MAGIC) {
            let provider = crate::encryption::provider(bytes);
            Err(DecodeError::Encrypted { provider })
        } else {
            Err(DecodeError::NotAnObject)
        }
    }

    /// Decodes only `apiVersion`, `kind` and the named fields of `metadata`, into one flat object.
    pub(crate) fn head(&self, names: &[&str]) -> Result<Value> {
        let (syntax, bytes) = match self {
            Self::Protobuf(envelope) => return envelope.head(names),
            Self::Document(syntax, bytes) => (syntax, bytes),
        };
        let top = syntax.entries(bytes)?;
        let metadata = top.iter().rfind(|entry| entry.name == "metadata");
        let metadata = syntax.entries(metadata.ok_or(DecodeError::NotAnObject)?.value)?;
        let types = top
            .iter()
            .filter(|entry| matches!(&*entry.name, "apiVersion" | "kind"));
        let wanted = types.chain(metadata.iter().filter(|entry| names.contains(&&*entry.name)));
        let fields = wanted.map(|entry| Ok((entry.name.clone(), syntax.decode(entry.value, 0)?)));
        fields.collect::<Result<Map<_, _>>>().map(Value::Object)
    }
}

pub(crate) fn damaged(cause: impl ToString) -> DecodeError {
    DecodeError::Damaged(cause.to_string())
}

/// Increments the nesting depth, or fails at the limit.
pub(crate) fn deeper(depth: usize) -> Result<usize> {
    match depth < DEPTH_MAX {
        true => Ok(depth + 1),
        false => Err(damaged(format!("it is nested more than {DEPTH_MAX} levels deep"))),
    }
}

/// Removes the field at a JSON pointer, whose last segment is not escaped.
pub(crate) fn take(object: &mut Value, pointer: &str) -> Option<Value> {
    let (parent, name) = pointer.rsplit_once('/')?;
    object.pointer_mut(parent)?.as_object_mut()?.remove(name)
}

/// Returns the items of a list, or an empty slice for any other value.
pub(crate) fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// Returns the value as a string, or an empty string for any other type.
pub(crate) fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}
