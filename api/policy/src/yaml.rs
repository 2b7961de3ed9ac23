//! Parses YAML or JSON into a tree in which each node has its line and column.
//!
//! Time and memory are bounded by the length of the input, even if aliases repeat parts of it.

pub(crate) mod reader;

use std::fmt;

use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_saphyr::budget::BudgetBreach;
use serde_saphyr::options::{DuplicateKeyPolicy, MergeKeyPolicy};
use serde_saphyr::{Error, Location, Options, Spanned};

use reader::Invalid;

/// The maximum length of a document, in bytes.
pub const LENGTH_MAX: usize = 1024 * 1024;

/// The maximum nesting depth, which is well above the depth of any valid policy.
const DEPTH_MAX: usize = 16;
/// The maximum number of nodes.
const NODES_MAX: usize = 200_000;
/// The maximum number of aliases, and of nodes that they expand to.
const ALIASES_MAX: usize = 100;
const REPEATED_MAX: usize = 10_000;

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
pub(crate) fn parse_document(text: &str) -> Result<Node, Vec<Invalid>> {
    let document = |why: String, line, column| vec![Invalid { field: String::new(), line, column, why }];
    if text.len() > LENGTH_MAX {
        return Err(document(format!("a policy must not exceed {LENGTH_MAX} bytes"), 1, 1));
    }
    read(text).map_err(|(at, why)| document(why, at.line, at.column))
}

/// Parses one document.
///
/// # Errors
/// Returns the position and a message if the text is not valid YAML or exceeds a limit.
pub(crate) fn read(text: &str) -> Result<Node, (Position, String)> {
    let options = serde_saphyr::options! {
        budget: serde_saphyr::budget! {
            max_documents: 1,
            max_depth: DEPTH_MAX,
            max_nodes: NODES_MAX,
            max_aliases: ALIASES_MAX,
            max_anchors: ALIASES_MAX,
            max_total_scalar_bytes: LENGTH_MAX,
        },
        alias_limits: serde_saphyr::alias_limits! {
            max_total_replayed_events: REPEATED_MAX,
        },
        duplicate_keys: DuplicateKeyPolicy::PassThrough,
        merge_keys: MergeKeyPolicy::Error,
        strict_booleans: true,
        reject_unsupported_tags: true,
        with_snippet: false,
    };
    parse(text, options).map_err(|error| {
        let at = error.location().map(Position::from).unwrap_or_default();
        tab_error(text, at, &error).unwrap_or_else(|| (at, message(&error)))
    })
}

/// Returns the error message without the position, which is reported separately.
fn message(error: &Error) -> String {
    let repeated = || format!("aliases expand to more than {REPEATED_MAX} YAML nodes: write the values out");
    let deep = || format!("nested deeper than {DEPTH_MAX} levels");
    match error.without_snippet() {
        Error::AliasError { error, .. } => message(error),
        Error::MultipleDocuments { .. } => TOO_MANY_DOCUMENTS.to_owned(),
        Error::UnknownAnchor { .. } => "the alias refers to an undefined anchor".to_owned(),
        Error::MergeKeyNotAllowed { .. } => {
            "merge keys (<<) are not supported: write the values out".to_owned()
        }
        Error::RecursiveReferencesRequireWeakTypes { .. } => "the alias is recursive".to_owned(),
        Error::AliasReplayLimitExceeded { .. }
        | Error::AliasExpansionLimitExceeded { .. }
        | Error::AliasReplayStackDepthExceeded { .. }
        | Error::AliasReplayCounterOverflow { .. } => repeated(),
        Error::Budget { breach, .. } => match breach {
            BudgetBreach::Documents { .. } => TOO_MANY_DOCUMENTS.to_owned(),
            BudgetBreach::Depth { .. } => deep(),
            BudgetBreach::Nodes { .. } | BudgetBreach::Events { .. } => {
                format!("more than {NODES_MAX} YAML nodes")
            }
            BudgetBreach::Aliases { .. } | BudgetBreach::Anchors { .. } => {
                format!("more than {ALIASES_MAX} aliases or anchors: write the values out")
            }
            BudgetBreach::AliasAnchorRatio { .. } => repeated(),
            _ => "too large for a policy".to_owned(),
        },
        other => {
            let text = other.to_string();
            if text.contains("recursion limit") {
                return deep();
            }
            let placed = text.rfind(" at line ").filter(|at| text[*at..].contains(", column "));
            text[..placed.unwrap_or(text.len())].to_owned()
        }
    }
}

const TOO_MANY_DOCUMENTS: &str = "the file has more than one YAML document";

/// Finds a line near the error that is indented with a tab. YAML forbids this, but the parser reports it as a
/// different error.
fn tab_error(text: &str, at: Position, error: &Error) -> Option<(Position, String)> {
    let blank = |line: &str| line.bytes().take_while(|b| b" \t".contains(b)).position(|b| b == b'\t');
    let met = usize::try_from(at.line).ok()?;
    let flow = text.trim_start().starts_with(['{', '[']);
    let told = error.without_snippet().to_string().contains("tab");
    // The parser reports either that line or an adjacent one.
    let lines = text.lines().enumerate().map(|(number, line)| (number + 1, line));
    let near = lines.filter(|(number, _)| *number == met || told && number.abs_diff(met) == 1);
    let (line, column) =
        near.filter(|_| told || !flow).find_map(|(number, line)| Some((number, blank(line)? + 1)))?;
    let at = Position { line: line as u64, column: column as u64 };
    Some((at, "the line begins with a tab: indent with spaces".to_owned()))
}

fn parse(text: &str, options: Options) -> Result<Node, serde_saphyr::Error> {
    serde_saphyr::from_str_with_options(text, options)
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
