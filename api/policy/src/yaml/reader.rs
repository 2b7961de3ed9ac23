//! Reads values from the YAML tree and collects the mistakes, each with its field, line and column.
//!
//! Everything unknown is a mistake. What the fields mean is up to the callers.

use std::collections::HashMap;
use std::str::FromStr;

use super::{Field, Node, Position, Value};

/// Most mistakes that are reported.
const MISTAKES_MAX: usize = 100;

/// A mistake in a policy.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize, thiserror::Error)]
#[error("line {line}, column {column}: {}{why}", prefix(.field))]
pub struct Invalid {
    /// The field, as `allow[2].image`; empty if it is the whole document.
    pub field: String,
    /// The line, from 1.
    pub line: u64,
    /// The column, from 1.
    pub column: u64,
    /// What is wrong, and what would be right.
    pub why: String,
}

fn prefix(field: &str) -> String {
    if field.is_empty() { String::new() } else { format!("{field}: ") }
}

/// A value and its field, as `allow[2].image`.
pub(crate) struct Place<'n> {
    pub(crate) field: String,
    pub(crate) node: &'n Node,
}

impl<'n> Place<'n> {
    pub(crate) fn of(field: &str, node: &'n Node) -> Place<'n> {
        Place { field: field.to_owned(), node }
    }

    fn item(&self, index: usize, node: &'n Node) -> Place<'n> {
        Place { field: format!("{}[{index}]", self.field), node }
    }
}

/// The fields of an object.
pub(crate) struct Fields<'n> {
    within: String,
    pub(crate) at: Position,
    pub(crate) stated: Vec<&'n Field>,
}

impl<'n> Fields<'n> {
    /// How mistakes name one of these fields.
    pub(crate) fn named(&self, key: &str) -> String {
        if self.within.is_empty() { key.to_owned() } else { format!("{}.{key}", self.within) }
    }

    /// Whether the field is written, be it empty.
    pub(crate) fn has(&self, key: &str) -> bool {
        self.stated.iter().any(|field| field.key == key)
    }

    /// The value of a field. None if it is missing or empty.
    pub(crate) fn get(&self, key: &str) -> Option<Place<'n>> {
        let field = self.stated.iter().find(|field| field.key == key)?;
        let empty = matches!(field.node.value, Value::Nothing);
        (!empty).then(|| Place { field: self.named(key), node: &field.node })
    }
}

/// Reads values and remembers what was wrong with them.
#[derive(Default)]
pub(crate) struct Reader {
    mistakes: Vec<Invalid>,
}

impl Reader {
    /// What was read, if there was no mistake.
    pub(crate) fn finish<T>(mut self, read: T) -> Result<T, Vec<Invalid>> {
        if self.mistakes.is_empty() {
            return Ok(read);
        }
        self.mistakes.sort_by_key(|mistake| (mistake.line, mistake.column));
        self.mistakes.truncate(MISTAKES_MAX);
        Err(self.mistakes)
    }

    pub(crate) fn mistake(&mut self, field: &str, at: Position, why: impl ToString) {
        let Position { line, column } = at;
        self.mistakes.push(Invalid { field: field.to_owned(), line, column, why: why.to_string() });
    }

    /// The fields of an object. Unknown and repeated fields are mistakes; if `known` is empty, any name is known.
    pub(crate) fn fields<'n>(&mut self, place: &Place<'n>, known: &[&str]) -> Option<Fields<'n>> {
        let Value::Fields(all) = &place.node.value else {
            let kind = place.node.value.kind();
            let which = if known.is_empty() { "NAME: VALUE".to_owned() } else { known.join(", ") };
            let why = format!("found {kind}, expected a mapping: {which}");
            self.mistake(&place.field, place.node.at, why);
            return None;
        };
        let mut fields = Fields { within: place.field.clone(), at: place.node.at, stated: Vec::new() };
        let mut lines: HashMap<&str, u64> = HashMap::new();
        for field in all {
            let name = fields.named(&field.key);
            if !known.is_empty() && !known.contains(&field.key.as_str()) {
                let why = format!("unknown field; expected one of {}", known.join(", "));
                self.mistake(&name, field.at, why);
            } else if let Some(first) = lines.get(field.key.as_str()) {
                self.mistake(&name, field.at, format!("duplicate field, first set on line {first}"));
            } else {
                lines.insert(&field.key, field.at.line);
                fields.stated.push(field);
            }
        }
        Some(fields)
    }

    /// The value of a field that must not be empty if it is written: an empty one would require nothing, though it looks
    /// as if it did.
    pub(crate) fn not_empty<'n>(&mut self, fields: &Fields<'n>, key: &str, why: &str) -> Option<Place<'n>> {
        let field = fields.stated.iter().find(|field| field.key == key)?;
        let empty = match &field.node.value {
            Value::Nothing => true,
            Value::List(items) => items.is_empty(),
            Value::Fields(fields) => fields.is_empty(),
            _ => false,
        };
        if empty {
            self.mistake(&fields.named(key), field.node.at, why);
        }
        (!empty).then(|| Place { field: fields.named(key), node: &field.node })
    }

    /// A mistake if the field is not written.
    pub(crate) fn require(&mut self, fields: &Fields<'_>, key: &str, remedy: &str) {
        if !fields.has(key) {
            self.mistake(&fields.named(key), fields.at, format!("is missing: {remedy}"));
        }
    }

    /// Text, read as a `T`.
    pub(crate) fn parsed<T: FromStr<Err: ToString>>(&mut self, place: &Place<'_>) -> Option<T> {
        self.text(place)?.parse().map_err(|why| self.mistake(&place.field, place.node.at, why)).ok()
    }

    /// The items of a list, each read by `read`.
    pub(crate) fn items<'n, T>(
        &mut self,
        list: Option<Place<'n>>,
        mut read: impl FnMut(&mut Self, Place<'n>) -> Option<T>,
    ) -> Vec<T> {
        let Some(place) = list else { return Vec::new() };
        let Value::List(items) = &place.node.value else {
            let why = format!("found {}, expected a list", place.node.value.kind());
            self.mistake(&place.field, place.node.at, why);
            return Vec::new();
        };
        items.iter().enumerate().filter_map(|(at, node)| read(self, place.item(at, node))).collect()
    }

    pub(crate) fn text<'n>(&mut self, place: &Place<'n>) -> Option<&'n str> {
        match &place.node.value {
            Value::Text(text) => Some(text),
            Value::Bool(_) | Value::Number(_) => {
                let why = format!("found {}, expected a string: put it in quotes", place.node.value.kind());
                self.mistake(&place.field, place.node.at, why);
                None
            }
            other => {
                self.mistake(
                    &place.field,
                    place.node.at,
                    format!("found {}, expected a string", other.kind()),
                );
                None
            }
        }
    }

    pub(crate) fn flag(&mut self, place: Option<Place<'_>>) -> Option<bool> {
        let place = place?;
        match place.node.value {
            Value::Bool(flag) => Some(flag),
            _ => {
                self.mistake(&place.field, place.node.at, "must be true or false");
                None
            }
        }
    }

    /// One of a few words.
    pub(crate) fn word<T: Copy>(&mut self, place: Option<Place<'_>>, words: &[(&str, T)]) -> Option<T> {
        let place = place?;
        let text = self.text(&place)?;
        let found = words.iter().find(|(word, _)| *word == text).map(|(_, value)| *value);
        if found.is_none() {
            let words: Vec<&str> = words.iter().map(|(word, _)| *word).collect();
            self.mistake(&place.field, place.node.at, format!("{text:?} is not one of {}", words.join(", ")));
        }
        found
    }
}
