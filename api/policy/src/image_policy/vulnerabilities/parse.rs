//! Parses `vulnerabilities`, `vulnerabilityExceptions` and `vulnerabilityControllers`.

use std::sync::Arc;
use std::time::Duration;

use trow_raft_types::clock;

use super::{Condition, DAY, Exception, ScanRequirement, Vulnerabilities};
use crate::duration;
use crate::image_policy::index::Index;
use crate::image_policy::pattern::ImagePattern;
use crate::vulnerability::{ID_MAX, Severity};
use crate::yaml::Value;
use crate::yaml::reader::{FieldValue, Fields, Reader};

/// The valid fields of a condition and of an exception.
pub(in crate::image_policy) const CONDITION: &[&str] =
    &["severity", "grace", "fixable", "unscanned", "maxAge"];
pub(in crate::image_policy) const EXCEPTION: &[&str] = &["id", "package", "image", "until", "reason"];

/// The maximum number of exceptions. A review may compare an image with all of them.
const EXCEPTIONS_MAX: usize = 1000;
const MAX_AGE: Duration = Duration::from_secs(7 * DAY);

/// Parses the field `vulnerabilities` of a section, if it has one.
pub(in crate::image_policy) fn condition(
    reader: &mut Reader,
    section: &Fields<'_>,
) -> Option<Vulnerabilities> {
    let place =
        reader.not_empty(section, "vulnerabilities", "is empty: specify a severity, or write `none`")?;
    if matches!(&place.node.value, Value::Text(text) if text == "none") {
        return Some(None);
    }
    let fields = reader.fields(&place, CONDITION)?;
    let severity = required(reader, &fields, "severity", "specify low, medium, high or critical");
    let severity = reader.one_of(severity, &Severity::RATED);
    let fixable = reader.flag(fields.get("fixable")).unwrap_or(true);
    let denies_unscanned = reader.one_of(fields.get("unscanned"), &[("deny", true), ("warn", false)]);
    let grace = period(reader, fields.get("grace")).unwrap_or_default();
    let max_age = period(reader, fields.get("maxAge")).unwrap_or(MAX_AGE);
    if let Some(place) = fields.get("maxAge").filter(|_| max_age.is_zero()) {
        reader.error(&place.field, place.node.at, "must be more than 0s, or every image counts as unscanned");
    }
    let needs = ScanRequirement { severity: severity?, fixable, max_age };
    Some(Some(Condition { needs, grace, denies_unscanned: denies_unscanned.unwrap_or(true) }))
}

fn period(reader: &mut Reader, place: Option<FieldValue<'_>>) -> Option<Duration> {
    let place = place?;
    let parsed = match &place.node.value {
        Value::Number(0.0) => Ok(Duration::ZERO),
        Value::Text(text) => duration::parse_period(text).map_err(|why| why.to_string()),
        _ => Err("expected a duration with a unit, such as 14d".to_owned()),
    };
    parsed.map_err(|why| reader.error(&place.field, place.node.at, why)).ok()
}

fn required<'n>(reader: &mut Reader, fields: &Fields<'n>, key: &str, remedy: &str) -> Option<FieldValue<'n>> {
    let place = fields.get(key);
    if place.is_none() {
        reader.error(&fields.path_of(key), fields.at, format!("is missing: {remedy}"));
    }
    place
}

/// Parses `vulnerabilityExceptions`.
pub(in crate::image_policy) fn exceptions(reader: &mut Reader, top: &Fields<'_>) -> Vec<Exception> {
    let all = reader.items(top.get("vulnerabilityExceptions"), exception);
    if let Some(place) = top.get("vulnerabilityExceptions").filter(|_| all.len() > EXCEPTIONS_MAX) {
        reader.error(
            &place.field,
            place.node.at,
            format!("at most {EXCEPTIONS_MAX} exceptions are supported"),
        );
    }
    all
}

fn exception(reader: &mut Reader, place: FieldValue<'_>) -> Option<Exception> {
    let fields = reader.fields(&place, EXCEPTION)?;
    let mut read = |key, remedy, is_valid: fn(&str) -> bool| {
        let place = required(reader, &fields, key, remedy)?;
        let text = reader.text(&place)?;
        if !is_valid(text) {
            reader.error(&place.field, place.node.at, format!("is invalid: {remedy}"));
        }
        Some((text, place.node.at))
    };
    let has_package = fields.has("package");
    let id = (fields.has("id") || !has_package)
        .then(|| read("id", "name one vulnerability, such as CVE-2021-44228, or a `package`", is_id));
    let package =
        has_package.then(|| read("package", "name one package, such as linux-libc-dev", is_package));
    let until = read("until", "specify the first day without the exception, such as 2027-03-01", |text| {
        day(text).is_some()
    });
    read("reason", "say why the risk is accepted", |text| !text.trim().is_empty());
    let image = required(reader, &fields, "image", "specify an image pattern")?;
    let image: ImagePattern = reader.parsed(&image)?;
    // An invalid field must not widen the exception.
    let text =
        |field: Option<Option<(&str, _)>>| field.map_or(Some(None), |read| Some(Some(read?.0.to_owned())));
    let (id, package, (until, at)) = (text(id)?, text(package)?, until?);
    let image = Arc::new(Index::new([&image].into_iter()));
    Some(Exception { field: place.field, at, id, package, image, until: day(until)? })
}

/// Parses `vulnerabilityControllers`.
pub(in crate::image_policy) fn controllers(reader: &mut Reader, top: &Fields<'_>) -> Vec<String> {
    reader.items(top.get("vulnerabilityControllers"), |reader, place| {
        let name = reader.text(&place)?;
        let account = name.strip_prefix("system:serviceaccount:").map(|rest| rest.split(':').collect::<Vec<_>>());
        let is_malformed = account.is_some_and(|parts| parts.len() != 2 || parts.contains(&""));
        if name.is_empty() || name.trim() != name || name.contains('*') || is_malformed {
            let why = "expected a Kubernetes user name without wildcards, such as system:serviceaccount:NAMESPACE:NAME";
            reader.error(&place.field, place.node.at, why);
        }
        Some(name.to_owned())
    })
}

fn is_package(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|b| b.is_ascii_graphic() && !b"*?,".contains(&b))
}

fn is_id(text: &str) -> bool {
    (1..=ID_MAX).contains(&text.len())
        && text.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_.:".contains(&b))
}

/// Returns the start of a day in UTC, in seconds since the Unix epoch.
fn day(text: &str) -> Option<u64> {
    let is_date = text.len() == "2027-03-01".len();
    humantime::parse_rfc3339(&format!("{text}T00:00:00Z")).ok().filter(|_| is_date).map(clock::seconds)
}
