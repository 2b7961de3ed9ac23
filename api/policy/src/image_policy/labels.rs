//! Namespace labels, validated like `IsQualifiedName` and `IsValidLabelValue` in Kubernetes' apimachinery.

use std::collections::BTreeMap;
use std::str::FromStr;

/// Label values by key.
pub type Labels = BTreeMap<String, String>;

/// The label that Kubernetes sets to the name of each namespace.
pub(super) const NAME: &str = "kubernetes.io/metadata.name";

/// The maximum length of a value, and of a key without its prefix.
const LENGTH_MAX: usize = 63;
/// The maximum length of a key's prefix.
const PREFIX_MAX: usize = 253;

/// A label, written as `key=value`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Label {
    /// The key, such as `environment` or `example.com/team`.
    pub key: String,
    /// The value, which may be empty.
    pub value: String,
}

/// An error from parsing a label.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidLabel {
    /// The `=` is missing.
    #[error("expected key=value, such as environment=production")]
    Form,
    /// The key is invalid.
    #[error(
        "a label key must have 1 to {LENGTH_MAX} letters, digits, '-', '_' or '.', and start and end with a letter \
         or digit; it may have a domain and '/' as a prefix"
    )]
    Key,
    /// The value is invalid.
    #[error(
        "a label value must have at most {LENGTH_MAX} letters, digits, '-', '_' or '.', and start and end with a \
         letter or digit"
    )]
    Value,
}

impl FromStr for Label {
    type Err = InvalidLabel;

    fn from_str(text: &str) -> Result<Label, InvalidLabel> {
        let (key, value) = text.split_once('=').ok_or(InvalidLabel::Form)?;
        check_key(key)?;
        check_value(value)?;
        Ok(Label { key: key.to_owned(), value: value.to_owned() })
    }
}

pub(super) fn check_key(key: &str) -> Result<(), InvalidLabel> {
    let (prefix, name) = key.split_once('/').map_or((None, key), |(prefix, name)| (Some(prefix), name));
    let valid = prefix.is_none_or(is_domain) && !name.is_empty() && check_value(name).is_ok();
    valid.then_some(()).ok_or(InvalidLabel::Key)
}

pub(super) fn check_value(value: &str) -> Result<(), InvalidLabel> {
    let plain = |b: u8| b.is_ascii_alphanumeric() || b"-_.".contains(&b);
    let valid = value.len() <= LENGTH_MAX && value.bytes().all(plain) && has_alphanumeric_ends(value);
    valid.then_some(()).ok_or(InvalidLabel::Value)
}

fn is_domain(text: &str) -> bool {
    let plain = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-';
    let part = |part: &str| !part.is_empty() && part.bytes().all(plain) && has_alphanumeric_ends(part);
    text.len() <= PREFIX_MAX && text.split('.').all(part)
}

/// Returns whether `text` is empty, or starts and ends with a letter or digit.
fn has_alphanumeric_ends(text: &str) -> bool {
    [text.bytes().next(), text.bytes().next_back()].into_iter().flatten().all(|b| b.is_ascii_alphanumeric())
}

/// Returns whether `labels` contains every label in `asked`.
pub(super) fn has_all(labels: &Labels, asked: &Labels) -> bool {
    asked.iter().all(|(key, value)| labels.get(key) == Some(value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_label_is_what_kubernetes_takes_for_one() {
        let (long, longer) = ("a".repeat(63), "a".repeat(64));
        let domain = format!("{}.io", "a.".repeat(124) + "aa");
        assert_eq!(domain.len(), 253);
        for good in [
            "environment=production".to_owned(),
            "A_b-c.9=".to_owned(),
            "example.com/team=a.B_c-1".to_owned(),
            "a-1.b/0=0".to_owned(),
            format!("{long}={long}"),
            format!("{domain}/{long}=x"),
        ] {
            let label: Label = good.parse().unwrap_or_else(|why| panic!("{good}: {why}"));
            assert_eq!(format!("{}={}", label.key, label.value), good);
        }
        for (bad, why) in [
            ("environment", InvalidLabel::Form),
            ("", InvalidLabel::Form),
            ("=x", InvalidLabel::Key),
            ("-a=x", InvalidLabel::Key),
            ("a.=x", InvalidLabel::Key),
            ("a b=x", InvalidLabel::Key),
            ("a/=x", InvalidLabel::Key),
            ("/a=x", InvalidLabel::Key),
            ("a/b/c=x", InvalidLabel::Key),
            ("A.io/b=x", InvalidLabel::Key),
            ("a_b.io/b=x", InvalidLabel::Key),
            ("a..io/b=x", InvalidLabel::Key),
            ("-a.io/b=x", InvalidLabel::Key),
            ("é=x", InvalidLabel::Key),
            ("a=b c", InvalidLabel::Value),
            ("a=b=c", InvalidLabel::Value),
            ("a=-b", InvalidLabel::Value),
            ("a=b_", InvalidLabel::Value),
            ("a=*", InvalidLabel::Value),
            ("a=b/c", InvalidLabel::Value),
            (&format!("{longer}=x"), InvalidLabel::Key),
            (&format!("a{domain}/b=x"), InvalidLabel::Key),
            (&format!("a={longer}"), InvalidLabel::Value),
        ] {
            assert_eq!(bad.parse::<Label>(), Err(why), "{bad:?}");
        }
    }
}
