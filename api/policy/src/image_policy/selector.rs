//! `match`: which namespaces an override is for.

use super::labels::{self, Labels};
use super::pattern::Glob;
use crate::yaml::Value;
use crate::yaml::reader::{Place, Reader};

/// The fields of `match`, if it is no list of names.
pub(super) const FIELDS: &[&str] = &["names", "labels"];

/// The feature level of the first policies, and the one that brought the fields of `match`.
const FIRST_LEVEL: u32 = 3;
const FIELDS_LEVEL: u32 = 5;

/// Which namespaces an override is for: those with one of the names and all of the labels.
#[derive(Clone, Debug, Default)]
pub(super) struct Selector {
    pub(super) names: Vec<Glob>,
    pub(super) labels: Labels,
    /// The feature level whose programs can read it.
    pub(super) level: u32,
}

impl Selector {
    /// Reads a list of names, or fields.
    pub(super) fn read(reader: &mut Reader, place: Place<'_>) -> Selector {
        let Value::Fields(written) = &place.node.value else {
            let names = reader.items(Some(place), namespace);
            return Selector { names, labels: Labels::new(), level: FIRST_LEVEL };
        };
        let Some(fields) = reader.fields(&place, FIELDS) else { return Selector::default() };
        if written.is_empty() {
            reader.mistake(&place.field, place.node.at, "is empty: specify names, labels or both");
        }
        let why = "matches no namespace: list one or omit the field";
        let names = match reader.not_empty(&fields, "names", why) {
            None => vec![Glob::any()],
            names => reader.items(names, namespace),
        };
        let why = "is empty: specify a label or omit the field";
        let labels = reader.not_empty(&fields, "labels", why).map(|place| asked(reader, &place));
        Selector { names, labels: labels.unwrap_or_default(), level: FIELDS_LEVEL }
    }
}

fn namespace(reader: &mut Reader, place: Place<'_>) -> Option<Glob> {
    let text = reader.text(&place)?;
    let plain = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-';
    let glob = Glob::new(text, plain);
    if glob.is_none() {
        let why = "must be a namespace pattern: lowercase letters, digits, '-' and the wildcard *";
        reader.mistake(&place.field, place.node.at, why);
    }
    glob
}

fn asked(reader: &mut Reader, place: &Place<'_>) -> Labels {
    let Some(fields) = reader.fields(place, &[]) else { return Labels::new() };
    let mut asked = Labels::new();
    for field in &fields.stated {
        let place = Place { field: fields.named(&field.key), node: &field.node };
        if let Err(why) = labels::check_key(&field.key) {
            reader.mistake(&place.field, field.at, why);
        }
        let Some(value) = reader.text(&place) else { continue };
        match labels::check_value(value) {
            Ok(()) => drop(asked.insert(field.key.clone(), value.to_owned())),
            Err(why) => reader.mistake(&place.field, field.node.at, why),
        }
    }
    asked
}
