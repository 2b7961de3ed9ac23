//! Reads values from the YAML tree and collects validation errors, each with its field, line and column.
//!
//! Unknown fields and values are errors. Callers define the meaning of the fields.

use std::collections::HashMap;
use std::str::FromStr;

use super::{Field, Node, Position, Syntax, Value};

/// The maximum number of errors reported.
const ERRORS_MAX: usize = 100;
const QUOTED_NUMBER: &str = "found text, expected a number: remove the quotes";

/// A validation error in a policy.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize, thiserror::Error)]
#[error("line {line}, column {column}: {}{why}", prefix(.field))]
pub struct Invalid {
    /// The field path, such as `allow[2].image`. Empty if the error concerns the whole document.
    pub field: String,
    /// The one-based line.
    pub line: u64,
    /// The one-based column.
    pub column: u64,
    /// A description of the error and of the expected value.
    pub why: String,
}

fn prefix(field: &str) -> String {
    if field.is_empty() { String::new() } else { format!("{field}: ") }
}

/// Names the known word that differs from `text` only in case, hyphens and underscores.
fn suggestion(text: &str, known: &[&str]) -> String {
    let plain = |word: &str| word.replace(['_', '-'], "").to_ascii_lowercase();
    let text = plain(text);
    known.iter().find(|word| plain(word) == text).map(|word| format!(": write `{word}`")).unwrap_or_default()
}

/// A node with its field path, such as `allow[2].image`.
pub(crate) struct FieldValue<'n> {
    pub(crate) field: String,
    pub(crate) node: &'n Node,
}

impl<'n> FieldValue<'n> {
    pub(crate) fn new(field: &str, node: &'n Node) -> FieldValue<'n> {
        FieldValue { field: field.to_owned(), node }
    }

    fn item(&self, index: usize, node: &'n Node) -> FieldValue<'n> {
        FieldValue { field: format!("{}[{index}]", self.field), node }
    }
}

/// The fields of a mapping.
pub(crate) struct Fields<'n> {
    path: String,
    pub(crate) at: Position,
    pub(crate) entries: Vec<&'n Field>,
}

impl<'n> Fields<'n> {
    /// Returns the path of the field `key`, for error messages.
    pub(crate) fn path_of(&self, key: &str) -> String {
        if self.path.is_empty() { key.to_owned() } else { format!("{}.{key}", self.path) }
    }

    /// Returns whether the field is present, even if it is empty.
    pub(crate) fn has(&self, key: &str) -> bool {
        self.entries.iter().any(|field| field.key == key)
    }

    /// Returns the value of a field, or `None` if it is missing or null.
    pub(crate) fn get(&self, key: &str) -> Option<FieldValue<'n>> {
        let field = self.entries.iter().find(|field| field.key == key)?;
        let empty = matches!(field.node.value, Value::Null);
        (!empty).then(|| FieldValue { field: self.path_of(key), node: &field.node })
    }
}

/// Reads values and collects validation errors.
pub(crate) struct Reader {
    syntax: Syntax,
    errors: Vec<Invalid>,
    /// Warnings about valid values that may not mean what their author intended.
    pub(crate) warnings: Vec<String>,
    /// Errors that reject only a new policy, because a stored one must stay readable.
    pub(crate) errors_if_new: Vec<Invalid>,
}

impl Reader {
    pub(crate) fn new(syntax: Syntax) -> Reader {
        Reader { syntax, errors: Vec::new(), warnings: Vec::new(), errors_if_new: Vec::new() }
    }

    pub(crate) fn is_strict(&self) -> bool {
        self.syntax == Syntax::Strict
    }

    /// Returns `read` if there were no errors, and otherwise the errors in source order.
    pub(crate) fn finish<T>(mut self, read: T) -> Result<T, Vec<Invalid>> {
        if self.errors.is_empty() {
            return Ok(read);
        }
        self.errors.sort_by_key(|mistake| (mistake.line, mistake.column));
        self.errors.truncate(ERRORS_MAX);
        Err(self.errors)
    }

    pub(crate) fn error(&mut self, field: &str, at: Position, why: impl ToString) {
        let Position { line, column } = at;
        self.errors.push(Invalid { field: field.to_owned(), line, column, why: why.to_string() });
    }

    /// Returns the fields of a mapping, and reports unknown and duplicate fields. An empty `known` allows any key.
    pub(crate) fn fields<'n>(&mut self, place: &FieldValue<'n>, known: &[&str]) -> Option<Fields<'n>> {
        let Value::Mapping(all) = &place.node.value else {
            let kind = place.node.value.kind();
            let which = if known.is_empty() { "NAME: VALUE".to_owned() } else { known.join(", ") };
            let why = format!("found {kind}, expected a mapping: {which}");
            self.error(&place.field, place.node.at, why);
            return None;
        };
        let mut fields = Fields { path: place.field.clone(), at: place.node.at, entries: Vec::new() };
        let mut lines: HashMap<&str, u64> = HashMap::new();
        for field in all {
            let name = fields.path_of(&field.key);
            if !known.is_empty() && !known.contains(&field.key.as_str()) {
                let why = format!(
                    "unknown field; expected one of {}{}",
                    known.join(", "),
                    suggestion(&field.key, known)
                );
                self.error(&name, field.at, why);
            } else if let Some(first) = lines.get(field.key.as_str()) {
                self.error(&name, field.at, format!("duplicate field, first set on line {first}"));
            } else {
                lines.insert(&field.key, field.at.line);
                fields.entries.push(field);
            }
        }
        Some(fields)
    }

    /// Returns the value of an optional field, and reports an error if it is present but empty. An empty field
    /// would appear to require something while having no effect.
    pub(crate) fn not_empty<'n>(
        &mut self,
        fields: &Fields<'n>,
        key: &str,
        why: &str,
    ) -> Option<FieldValue<'n>> {
        let field = fields.entries.iter().find(|field| field.key == key)?;
        let empty = match &field.node.value {
            Value::Null => true,
            Value::List(items) => items.is_empty(),
            Value::Mapping(fields) => fields.is_empty(),
            _ => false,
        };
        if empty {
            self.error(&fields.path_of(key), field.node.at, why);
        }
        (!empty).then(|| FieldValue { field: fields.path_of(key), node: &field.node })
    }

    /// Reports an error unless the policy has `version: 1`.
    pub(crate) fn version(&mut self, top: &Fields<'_>) {
        let Some(place) = top.get("version") else {
            return self.error("version", top.at, "is missing: add `version: 1`");
        };
        match &place.node.value {
            Value::Number(1.0) => {}
            Value::Text(text) if text == "1" => self.error("version", place.node.at, QUOTED_NUMBER),
            _ => self.error("version", place.node.at, "the only supported version is 1"),
        }
    }

    /// Reads an integer of at least `min`. `expected` describes it in the error.
    pub(crate) fn integer(&mut self, place: &FieldValue<'_>, min: u32, expected: &str) -> Option<usize> {
        match &place.node.value {
            Value::Number(count) if *count >= f64::from(min) && count.fract() == 0.0 => {
                return Some(*count as usize);
            }
            Value::Text(text) if text.parse::<u64>().is_ok() => {
                self.error(&place.field, place.node.at, QUOTED_NUMBER)
            }
            _ => self.error(&place.field, place.node.at, format!("expected {expected}")),
        }
        None
    }

    /// Reports an error if the field is missing.
    pub(crate) fn require(&mut self, fields: &Fields<'_>, key: &str, remedy: &str) {
        if !fields.has(key) {
            self.error(&fields.path_of(key), fields.at, format!("is missing: {remedy}"));
        }
    }

    /// Parses a string value as a `T`.
    pub(crate) fn parsed<T: FromStr<Err: ToString>>(&mut self, place: &FieldValue<'_>) -> Option<T> {
        self.text(place)?.parse().map_err(|why| self.error(&place.field, place.node.at, why)).ok()
    }

    /// Reads each item of a list with `read`. A single value counts as a list of one.
    pub(crate) fn items<'n, T>(
        &mut self,
        list: Option<FieldValue<'n>>,
        mut read: impl FnMut(&mut Self, FieldValue<'n>) -> Option<T>,
    ) -> Vec<T> {
        let Some(place) = list else { return Vec::new() };
        let items = match &place.node.value {
            Value::List(items) => Ok(items.as_slice()),
            other if self.is_strict() => Err(format!("found {}, expected a list", other.kind())),
            // This is probably several values, and would match nothing as a single one.
            Value::Text(text) if text.contains(|c: char| c == ',' || c.is_whitespace()) => {
                Err("found text, expected a list: put the values in brackets, such as [a, b]".to_owned())
            }
            _ => Ok(std::slice::from_ref(place.node)),
        };
        let items = items.map_err(|why| self.error(&place.field, place.node.at, why)).unwrap_or_default();
        items.iter().enumerate().filter_map(|(at, node)| read(self, place.item(at, node))).collect()
    }

    pub(crate) fn text<'n>(&mut self, place: &FieldValue<'n>) -> Option<&'n str> {
        match &place.node.value {
            Value::Text(text) => Some(text),
            Value::Bool(_) | Value::Number(_) => {
                let why = format!("found {}, expected a string: put it in quotes", place.node.value.kind());
                self.error(&place.field, place.node.at, why);
                None
            }
            other => {
                self.error(&place.field, place.node.at, format!("found {}, expected a string", other.kind()));
                None
            }
        }
    }

    pub(crate) fn flag(&mut self, place: Option<FieldValue<'_>>) -> Option<bool> {
        let place = place?;
        match place.node.value {
            Value::Bool(flag) => Some(flag),
            _ => {
                self.error(&place.field, place.node.at, "must be true or false");
                None
            }
        }
    }

    /// Reads a string that must be one of `words`, and returns the associated value.
    pub(crate) fn one_of<T: Copy>(
        &mut self,
        place: Option<FieldValue<'_>>,
        words: &[(&str, T)],
    ) -> Option<T> {
        let place = place?;
        let text = self.text(&place)?;
        let found = words.iter().find(|(word, _)| *word == text).map(|(_, value)| *value);
        if found.is_none() {
            let words: Vec<&str> = words.iter().map(|(word, _)| *word).collect();
            self.error(
                &place.field,
                place.node.at,
                format!("{text:?} is not one of {}{}", words.join(", "), suggestion(text, &words)),
            );
        }
        found
    }
}
