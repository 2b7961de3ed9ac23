//! The `match` field, which selects the namespaces that an override applies to.

use super::labels::{self, Labels};
use super::pattern::Glob;
use crate::yaml::Value;
use crate::yaml::reader::{FieldValue, Reader};

/// The fields of `match` when it is a mapping instead of a list of names.
pub(super) const FIELDS: &[&str] = &["names", "labels"];

/// The feature levels that introduced image policies and the mapping form of `match`.
const FIRST_LEVEL: u32 = 3;
const FIELDS_LEVEL: u32 = 5;

/// Selects the namespaces that match one of the names and have all of the labels.
#[derive(Clone, Debug, Default)]
pub(super) struct Selector {
    pub(super) names: Vec<Glob>,
    pub(super) labels: Labels,
    /// The minimum feature level at which every node can parse this selector.
    pub(super) level: u32,
}

impl Selector {
    /// Returns whether some namespace matches both selectors.
    pub(super) fn overlaps(&self, other: &Selector) -> bool {
        self.names.iter().any(|name| other.names.iter().any(|it| it.overlaps(name)))
            && self.labels.iter().all(|(key, value)| other.labels.get(key).is_none_or(|it| it == value))
    }

    /// Parses a list of names, or a mapping with `names` and `labels`.
    pub(super) fn parse(reader: &mut Reader, place: FieldValue<'_>) -> Selector {
        let Value::Mapping(written) = &place.node.value else {
            let names = reader.items(Some(place), namespace);
            return Selector { names, labels: Labels::new(), level: FIRST_LEVEL };
        };
        let Some(fields) = reader.fields(&place, FIELDS) else { return Selector::default() };
        if written.is_empty() {
            reader.error(&place.field, place.node.at, "is empty: specify names, labels or both");
        }
        let why = "matches no namespace: list one or omit the field";
        let names = match reader.not_empty(&fields, "names", why) {
            None => vec![Glob::any()],
            names => reader.items(names, namespace),
        };
        let why = "is empty: specify a label or omit the field";
        let labels = reader.not_empty(&fields, "labels", why).map(|place| match_labels(reader, &place));
        Selector { names, labels: labels.unwrap_or_default(), level: FIELDS_LEVEL }
    }
}

fn namespace(reader: &mut Reader, place: FieldValue<'_>) -> Option<Glob> {
    let text = reader.text(&place)?;
    let plain = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-';
    let glob = Glob::new(text, plain);
    if glob.is_none() {
        let why = "must be a namespace pattern: lowercase letters, digits, '-' and the wildcard *";
        reader.error(&place.field, place.node.at, why);
    }
    glob
}

fn match_labels(reader: &mut Reader, place: &FieldValue<'_>) -> Labels {
    let Some(fields) = reader.fields(place, &[]) else { return Labels::new() };
    let mut asked = Labels::new();
    for field in &fields.entries {
        let place = FieldValue { field: fields.path_of(&field.key), node: &field.node };
        if let Err(why) = labels::check_key(&field.key) {
            reader.error(&place.field, field.at, why);
        }
        let Some(value) = reader.text(&place) else { continue };
        match labels::check_value(value) {
            Ok(()) => drop(asked.insert(field.key.clone(), value.to_owned())),
            Err(why) => reader.error(&place.field, field.node.at, why),
        }
    }
    asked
}
