//! Parses YAML or JSON into a tree in which each node has its line and column.
//!
//! Time and memory are bounded by the length of the input, even if aliases repeat parts of it.

mod errors;
pub(crate) mod reader;

use std::fmt;

use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_saphyr::options::{DuplicateKeyPolicy, MergeKeyPolicy};
use serde_saphyr::{Location, Options, Spanned};

use reader::Invalid;

/// The maximum length of a document, in bytes.
pub const LENGTH_MAX: usize = 1024 * 1024;

/// The maximum nesting depth, which is well above the depth of any valid policy.
const DEPTH_MAX: usize = 16;
/// The maximum number of nodes.
const NODES_MAX: usize = 200_000;
/// The maximum number of anchors.
const ANCHORS_MAX: usize = 1_000;
/// The maximum number of aliases in [`Syntax::Strict`], and of nodes that they expand to.
const STRICT_ALIASES_MAX: usize = 100;
const STRICT_REPEATED_MAX: usize = 10_000;

/// The spellings that a policy may use. Policies are stored as written, so every node must be able to parse them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Syntax {
    /// The syntax of versions before [`SYNTAX_LEVEL`](trow_raft_types::command::SYNTAX_LEVEL).
    Strict,
    /// Adds merge keys, empty documents, more aliases, a single value in place of a list, and more spellings of
    /// sizes and durations.
    #[default]
    Relaxed,
}

/// A one-based position in the text.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Position {
    pub(crate) line: u64,
    pub(crate) column: u64,
}

/// A node of the document.
#[derive(Clone, Debug)]
pub(crate) struct Node {
    pub(crate) at: Position,
    pub(crate) value: Value,
}

/// The value of a node.
#[derive(Clone, Debug)]
pub(crate) enum Value {
    Null,
    Bool(bool),
    Number(f64),
    Text(String),
    List(Vec<Node>),
    /// A mapping, in source order. It can contain duplicate keys.
    Mapping(Vec<Field>),
}

/// A key and its value.
#[derive(Clone, Debug)]
pub(crate) struct Field {
    pub(crate) key: String,
    pub(crate) at: Position,
    pub(crate) node: Node,
}

impl Value {
    /// Converts the value to JSON.
    pub(crate) fn to_json(&self) -> serde_json::Value {
        match self {
            Value::Null => serde_json::Value::Null,
            Value::Bool(flag) => (*flag).into(),
            Value::Number(number) => (*number).into(),
            Value::Text(text) => text.as_str().into(),
            Value::List(items) => items.iter().map(|item| item.value.to_json()).collect(),
            Value::Mapping(all) => all.iter().map(|field| (&field.key, field.node.value.to_json())).collect(),
        }
    }

    /// Returns a description of the value's type, for error messages.
    pub(crate) fn kind(&self) -> &'static str {
        match self {
            Value::Null => "nothing",
            Value::Bool(_) => "true or false",
            Value::Number(_) => "a number",
            Value::Text(_) => "text",
            Value::List(_) => "a list",
            Value::Mapping(_) => "fields",
        }
    }
}

/// Parses a document of at most [`LENGTH_MAX`] bytes.
pub(crate) fn parse_document(text: &str, syntax: Syntax) -> Result<Node, Vec<Invalid>> {
    let document = |why: String, line, column| vec![Invalid { field: String::new(), line, column, why }];
    if text.len() > LENGTH_MAX {
        return Err(document(format!("a policy must not exceed {LENGTH_MAX} bytes"), 1, 1));
    }
    read(text, syntax).map_err(|(at, why)| document(why, at.line, at.column))
}

/// Parses one document.
///
/// # Errors
/// Returns the position and a message if the text is not valid YAML or exceeds a limit.
fn read(text: &str, syntax: Syntax) -> Result<Node, (Position, String)> {
    // Trying the strict syntax first guarantees that a stored policy keeps its meaning.
    match serde_saphyr::from_str_with_options(text, options(Syntax::Strict)) {
        Ok(node) => return Ok(node),
        Err(error) if syntax == Syntax::Strict => return Err(errors::explain(text, &error)),
        Err(_) => {}
    }
    // This skips empty documents, such as the one after a closing `---`.
    let documents: Vec<Node> = serde_saphyr::from_str_multiple_with_options(text, options(Syntax::Relaxed))
        .map_err(|error| errors::explain(text, &error))?;
    let mut documents = documents.into_iter();
    match (documents.next(), documents.next()) {
        (_, Some(second)) => Err((second.at, errors::TOO_MANY_DOCUMENTS.to_owned())),
        (Some(first), None) => Ok(first),
        (None, None) => Ok(Node { at: Position { line: 1, column: 1 }, value: Value::Null }),
    }
}

fn options(syntax: Syntax) -> Options {
    let is_strict = syntax == Syntax::Strict;
    serde_saphyr::options! {
        // The node and byte limits also count what aliases expand to.
        budget: serde_saphyr::budget! {
            max_documents: if is_strict { 1 } else { 8 },
            max_depth: DEPTH_MAX,
            max_nodes: NODES_MAX,
            max_aliases: if is_strict { STRICT_ALIASES_MAX } else { NODES_MAX },
            max_anchors: if is_strict { STRICT_ALIASES_MAX } else { ANCHORS_MAX },
            max_total_scalar_bytes: LENGTH_MAX,
            enforce_alias_anchor_ratio: is_strict,
        },
        alias_limits: serde_saphyr::alias_limits! {
            max_total_replayed_events: if is_strict { STRICT_REPEATED_MAX } else { NODES_MAX },
        },
        duplicate_keys: DuplicateKeyPolicy::PassThrough,
        merge_keys: if is_strict { MergeKeyPolicy::Error } else { MergeKeyPolicy::Merge },
        strict_booleans: true,
        reject_unsupported_tags: true,
        with_snippet: false,
    }
}

impl From<Location> for Position {
    fn from(location: Location) -> Self {
        Position { line: location.line(), column: location.column() }
    }
}

impl<'de> Deserialize<'de> for Node {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let spanned = Spanned::<Value>::deserialize(deserializer)?;
        Ok(Node { at: spanned.referenced.into(), value: spanned.value })
    }
}

impl<'de> Deserialize<'de> for Value {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ValueVisitor)
    }
}

struct ValueVisitor;

impl<'de> Visitor<'de> for ValueVisitor {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a YAML value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_none<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        Value::deserialize(deserializer)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(Value::Bool(value))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(Value::Number(value as f64))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(Value::Number(value as f64))
    }

    fn visit_i128<E>(self, value: i128) -> Result<Value, E> {
        Ok(Value::Number(value as f64))
    }

    fn visit_u128<E>(self, value: u128) -> Result<Value, E> {
        Ok(Value::Number(value as f64))
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(Value::Number(value))
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(Value::Text(value.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        let mut list = Vec::new();
        while let Some(item) = items.next_element()? {
            list.push(item);
        }
        Ok(Value::List(list))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
        let mut fields = Vec::new();
        while let Some(key) = entries.next_key::<Spanned<String>>()? {
            let node = entries.next_value()?;
            fields.push(Field { at: key.referenced.into(), key: key.value, node });
        }
        Ok(Value::Mapping(fields))
    }
}

#[cfg(test)]
mod tests;
