//! Parses a YAML document, preserving scalars verbatim.
//!
//! A standard parser turns `name: 1.10` into `1.1` and rejects duplicate keys, but the caller must handle both per
//! setting. The document is therefore parsed twice: first for its structure, then for the scalar strings.

use serde::Deserialize;
use serde::de::{
    DeserializeSeed, Deserializer, EnumAccess, Error, IgnoredAny, MapAccess, SeqAccess, VariantAccess,
    Visitor,
};
use std::fmt;

/// One node of the document.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Node {
    /// An empty value, `~` or `null`.
    Nothing,
    /// A scalar's text, without quotation marks.
    Text(String),
    /// The items of a sequence.
    List(Vec<Self>),
    /// The entries of a mapping in document order, including duplicate keys.
    Map(Vec<(String, Self)>),
}

/// Reads the first document of a text; [`Node::Nothing`] for an empty one.
///
/// # Errors
/// Fails if the text is not valid YAML.
pub fn read(text: &str) -> Result<Node, yaml_serde::Error> {
    let first = || yaml_serde::Deserializer::from_str(text).next();
    let Some(document) = first() else {
        return Ok(Node::Nothing);
    };
    let shape = NodeShape::deserialize(document)?;
    first().map_or(Ok(Node::Nothing), |document| shape.deserialize(document))
}

/// The structure of a YAML node, without its scalar values.
#[derive(Debug)]
enum NodeShape {
    Nothing,
    Scalar,
    List(Vec<Self>),
    Map(Vec<Self>),
}

impl<'de> Deserialize<'de> for NodeShape {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ShapeVisitor)
    }
}

struct ShapeVisitor;

impl<'de> Visitor<'de> for ShapeVisitor {
    type Value = NodeShape;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a value")
    }

    fn visit_unit<E>(self) -> Result<NodeShape, E> {
        Ok(NodeShape::Nothing)
    }

    fn visit_none<E>(self) -> Result<NodeShape, E> {
        Ok(NodeShape::Nothing)
    }

    fn visit_bool<E>(self, _: bool) -> Result<NodeShape, E> {
        Ok(NodeShape::Scalar)
    }

    fn visit_i64<E>(self, _: i64) -> Result<NodeShape, E> {
        Ok(NodeShape::Scalar)
    }

    fn visit_u64<E>(self, _: u64) -> Result<NodeShape, E> {
        Ok(NodeShape::Scalar)
    }

    fn visit_i128<E>(self, _: i128) -> Result<NodeShape, E> {
        Ok(NodeShape::Scalar)
    }

    fn visit_u128<E>(self, _: u128) -> Result<NodeShape, E> {
        Ok(NodeShape::Scalar)
    }

    fn visit_f64<E>(self, _: f64) -> Result<NodeShape, E> {
        Ok(NodeShape::Scalar)
    }

    fn visit_str<E>(self, _: &str) -> Result<NodeShape, E> {
        Ok(NodeShape::Scalar)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<NodeShape, A::Error> {
        let mut shapes = Vec::new();
        while let Some(shape) = items.next_element()? {
            shapes.push(shape);
        }
        Ok(NodeShape::List(shapes))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<NodeShape, A::Error> {
        let mut shapes = Vec::new();
        while let Some((IgnoredAny, shape)) = entries.next_entry()? {
            shapes.push(shape);
        }
        Ok(NodeShape::Map(shapes))
    }

    /// A value with a custom tag: the tag is ignored, as in etcd.
    fn visit_enum<A: EnumAccess<'de>>(self, tagged: A) -> Result<NodeShape, A::Error> {
        let (IgnoredAny, value) = tagged.variant()?;
        value.newtype_variant()
    }
}

impl<'de> DeserializeSeed<'de> for &NodeShape {
    type Value = Node;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Node, D::Error> {
        match self {
            NodeShape::Nothing => IgnoredAny::deserialize(deserializer).map(|_| Node::Nothing),
            NodeShape::Scalar => String::deserialize(deserializer).map(Node::Text),
            NodeShape::List(shapes) => deserializer.deserialize_seq(CollectionVisitor(shapes)),
            NodeShape::Map(shapes) => deserializer.deserialize_map(CollectionVisitor(shapes)),
        }
    }
}

/// Deserializes a sequence or mapping whose values have the given shapes.
struct CollectionVisitor<'a>(&'a [NodeShape]);

impl<'de> Visitor<'de> for CollectionVisitor<'_> {
    type Value = Node;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a sequence or a mapping")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Node, A::Error> {
        let mut nodes = Vec::new();
        for shape in self.0 {
            let node = items.next_element_seed(shape)?;
            nodes.push(node.ok_or_else(|| A::Error::custom("an item is missing"))?);
        }
        Ok(Node::List(nodes))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Node, A::Error> {
        let mut nodes = Vec::new();
        for shape in self.0 {
            let key: Option<String> = entries.next_key()?;
            let key = key.ok_or_else(|| A::Error::custom("an entry is missing"))?;
            nodes.push((key, entries.next_value_seed(shape)?));
        }
        Ok(Node::Map(merged(nodes)))
    }
}

/// Replaces `<<: *defaults` by the entries of that mapping, except for keys that exist already.
fn merged(entries: Vec<(String, Node)>) -> Vec<(String, Node)> {
    let (others, mut own): (Vec<_>, Vec<_>) = entries.into_iter().partition(|(key, _)| key == "<<");
    for (_, other) in others {
        let sources = match other {
            Node::List(sources) => sources,
            source => vec![source],
        };
        for source in sources {
            let Node::Map(entries) = source else { continue };
            let missing = |(key, _): &(String, Node)| !own.iter().any(|(present, _)| present == key);
            let missing: Vec<_> = entries.into_iter().filter(missing).collect();
            own.extend(missing);
        }
    }
    own
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(text: &str) -> Node {
        Node::Text(text.to_owned())
    }

    #[test]
    fn scalars_are_preserved_verbatim() {
        let document = "a: 1.10\nb: 4_294_967_296\nc: 0x1F\nd: 'no'\ne: no\nf: ~\ng: [1.0, x]\nh: {on: !mine 007}\na: 2\n";
        let expected = [
            ("a", text("1.10")),
            ("b", text("4_294_967_296")),
            ("c", text("0x1F")),
            ("d", text("no")),
            ("e", text("no")),
            ("f", Node::Nothing),
            ("g", Node::List(vec![text("1.0"), text("x")])),
            ("h", Node::Map(vec![("on".to_owned(), text("007"))])),
            ("a", text("2")),
        ];
        let expected = expected.map(|(key, node)| (key.to_owned(), node)).to_vec();
        assert_eq!(read(document).unwrap(), Node::Map(expected));
    }

    #[test]
    fn merge_keys_are_expanded() {
        let document = "x: &x {a: 1, b: 2}\ny: {<<: *x, b: 3}\n";
        let Node::Map(entries) = read(document).unwrap() else {
            panic!("a mapping")
        };
        let expected = [("b", text("3")), ("a", text("1"))];
        let expected = expected.map(|(key, node)| (key.to_owned(), node)).to_vec();
        assert_eq!(entries[1].1, Node::Map(expected));
    }

    #[test]
    fn only_first_document_is_read() {
        assert_eq!(read("--- a\n--- b\n").unwrap(), text("a"));
        assert_eq!(read("").unwrap(), Node::Nothing);
        assert!(read("a: b: c\n").is_err());
    }
}
