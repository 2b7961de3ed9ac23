//! Extracts the text of a policy from the file that declares it, and maps its lines back to that file.

use std::collections::HashSet;

use trow_raft_types::Digest;

use super::PolicyName;
use crate::access::AccessPolicy;
use crate::image_policy::{self, Invalid, Policy};
use crate::replication::ReplicationPolicy;
use crate::retention::RetentionPolicy;
use crate::yaml::{self, Field, Node, Syntax, Value};

/// The start of the line that `get` prints before a policy.
const REVISION: &str = "# revision: ";

/// A policy in a declaration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeclaredPolicy {
    /// The text as it is stored.
    pub text: String,
    /// Where it is declared, for messages.
    label: String,
    /// The number of lines and columns of the file that precede the text. `None` if the file has it in another form.
    offset: Option<(u64, u64)>,
}

impl DeclaredPolicy {
    /// Takes a whole file.
    pub(super) fn of_file(file: &str, text: &str) -> DeclaredPolicy {
        let rest = without_revision(text);
        let offset = Some((u64::from(rest.len() < text.len()), 0));
        DeclaredPolicy { text: rest.to_owned(), label: file.to_owned(), offset }
    }

    /// Takes the value of `field` in `source`, which is a mapping or a string.
    pub(super) fn of_field(file: &str, source: &str, field: &Field) -> Result<DeclaredPolicy, String> {
        let label = format!("{file}: policies.{}", field.key);
        let (text, offset) = match &field.node.value {
            Value::Text(text) => (without_revision(&super::normalized(text)).to_owned(), None),
            Value::Mapping(_) => {
                let json = to_json(&field.node)?;
                let is_same = |(text, _): &(String, u64)| {
                    yaml::parse_document(text, Syntax::Relaxed)
                        .is_ok_and(|node| to_json(&node).as_ref() == Ok(&json))
                };
                match indented_block(source, field).filter(is_same) {
                    Some((text, indent)) => (text, Some((field.at.line, indent))),
                    None => (format!("{json:#}\n"), None),
                }
            }
            other => {
                return Err(format!(
                    "found {}, expected a policy: write one, or omit the field",
                    other.kind()
                ));
            }
        };
        Ok(DeclaredPolicy { text, label, offset })
    }

    /// Checks the text as `set` would without a cluster, and converts an earlier format.
    pub(super) fn validate(&mut self, name: PolicyName) -> Result<(), Vec<Invalid>> {
        match name {
            PolicyName::Access => AccessPolicy::parse(&self.text).map(drop),
            PolicyName::Retention => RetentionPolicy::parse(&self.text).map(drop),
            PolicyName::Replication => match ReplicationPolicy::parse(&self.text)?.secondary() {
                Some(rule) => {
                    let why = "a secondary rule cannot be declared, because a sync could undo a promotion: set this \
                               site's replication policy with `trow replication set`";
                    Err(vec![Invalid {
                        field: format!("rules.{}", rule.name),
                        line: 1,
                        column: 1,
                        why: why.to_owned(),
                    }])
                }
                None => Ok(()),
            },
            PolicyName::Image => {
                if let Some(converted) = image_policy::convert(&self.text)? {
                    (self.text, self.offset) = (converted, None);
                }
                Policy::parse(&self.text)?.check_new()
            }
        }
    }

    /// Returns the digest of the text.
    pub fn digest(&self) -> Digest {
        Digest::sha256(self.text.as_bytes())
    }

    /// Formats an error in the text, with its position in the file.
    pub fn describe_error(&self, error: &Invalid) -> String {
        let column = error.column + self.offset.map_or(0, |(_, columns)| columns);
        self.describe(&Invalid { column, ..error.clone() }.to_string())
    }

    /// Formats a message about the text. Each `line N` in it becomes the line of the file.
    pub fn describe(&self, message: &str) -> String {
        match self.offset {
            Some((lines, _)) => format!("{}: {}", self.label, shift_lines(message, lines)),
            None => format!("{}, in the policy's own text: {message}", self.label),
        }
    }
}

/// Adds `offset` to each `line N` in a message.
pub fn shift_lines(message: &str, offset: u64) -> String {
    let mut parts = message.split("line ");
    let start = parts.next().unwrap_or_default().to_owned();
    parts.fold(start, |done, part| {
        let (digits, rest) = part.split_at(part.find(|c: char| !c.is_ascii_digit()).unwrap_or(part.len()));
        match digits.parse::<u32>() {
            Ok(line) if offset > 0 => format!("{done}line {}{rest}", u64::from(line) + offset),
            _ => format!("{done}line {part}"),
        }
    })
}

fn without_revision(text: &str) -> &str {
    text.split_once('\n').filter(|(first, _)| first.starts_with(REVISION)).map_or(text, |(_, rest)| rest)
}

/// Returns the lines below the key of `field` without their indentation, and the width of that indentation.
fn indented_block(source: &str, field: &Field) -> Option<(String, u64)> {
    let indent = |line: &str| line.bytes().take_while(|byte| *byte == b' ').count();
    let is_content = |line: &&str| !line.trim().is_empty() && !line.trim_start().starts_with('#');
    let is_inside = |line: &str| indent(line) as u64 >= field.at.column && !line.trim().is_empty();
    let below = source.lines().skip(usize::try_from(field.at.line).ok()?);
    let mut lines: Vec<&str> = below.take_while(|line| is_inside(line) || !is_content(line)).collect();
    // Trailing comments that are not indented belong to the next field.
    lines.truncate(lines.iter().rposition(|line| is_inside(line))? + 1);
    let width = indent(lines.iter().copied().find(is_content)?);
    let text = lines.iter().flat_map(|line| [&line[indent(line).min(width)..], "\n"]).collect();
    Some((text, width as u64))
}

/// Converts a node to JSON. It fails on a duplicate key, which the conversion would hide.
fn to_json(node: &Node) -> Result<serde_json::Value, String> {
    Ok(match &node.value {
        Value::Number(number) if *number == (*number as i64) as f64 => (*number as i64).into(),
        Value::List(items) => items.iter().map(to_json).collect::<Result<_, _>>()?,
        Value::Mapping(fields) => {
            let mut keys = HashSet::new();
            if let Some(Field { key, at, .. }) = fields.iter().find(|field| !keys.insert(&field.key)) {
                return Err(format!("duplicate field {key:?} on line {}", at.line));
            }
            fields
                .iter()
                .map(|field| Ok((&field.key, to_json(&field.node)?)))
                .collect::<Result<_, String>>()?
        }
        other => other.to_json(),
    })
}
