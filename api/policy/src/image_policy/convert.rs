//! Converts the `image_validation` block used before Trow 1.0 into an image policy.
//!
//! The block has a `default` and lists of prefixes, and the longest matching prefix wins. A prefix that ends at
//! the end of a host, a segment or a name matches the same images after conversion. A prefix that ends inside a
//! host name matches only that exact host.

use trow_api_spec::Host;

use super::pattern::ImagePattern;
use crate::yaml::reader::{FieldValue, Invalid, Reader};
use crate::yaml::{Node, Syntax, Value};

const BLOCK: &str = "image_validation";
const FIELDS: &[&str] = &["default", "allow", "deny"];

/// Returns the text of the converted policy, or `None` if the document has no such block.
///
/// # Errors
/// Returns the validation errors in the block.
pub(super) fn converted(root: &Node, syntax: Syntax) -> Option<Result<String, Vec<Invalid>>> {
    let place = block(root)?;
    let mut reader = Reader::new(syntax);
    let text = policy(&mut reader, &place);
    Some(reader.finish(text))
}

/// Returns the block within a configuration file, or the whole document if it has only the block's fields.
fn block(root: &Node) -> Option<FieldValue<'_>> {
    let Value::Mapping(fields) = &root.value else { return None };
    if let Some(field) = fields.iter().find(|field| field.key == BLOCK) {
        return Some(FieldValue::new(BLOCK, &field.node));
    }
    // The legacy format has no version, and capitalizes Allow and Deny.
    let default = fields.iter().find(|field| field.key == "default")?;
    let old = matches!(&default.node.value, Value::Text(word) if word == "Allow" || word == "Deny");
    let only = fields.iter().all(|field| FIELDS.contains(&field.key.as_str()));
    (old && only).then(|| FieldValue::new("", root))
}

fn policy(reader: &mut Reader, place: &FieldValue<'_>) -> String {
    let Some(fields) = reader.fields(place, FIELDS) else { return String::new() };
    if fields.get("default").is_none() {
        reader.error(&fields.path_of("default"), place.node.at, "is missing: expected Allow or Deny");
    }
    let default = reader.one_of(fields.get("default"), &[("Allow", "allow"), ("Deny", "deny")]);
    let mut text = format!("# Converted from {BLOCK}.\nversion: 1\ndefault: {}\n", default.unwrap_or("deny"));
    for list in ["allow", "deny"] {
        let patterns = reader.items(fields.get(list), prefix);
        let rules: Vec<String> =
            patterns.iter().flatten().map(|pattern| format!("  - image: {pattern:?}\n")).collect();
        if !rules.is_empty() {
            text.push_str(&format!("{list}:\n{}", rules.concat()));
        }
    }
    text
}

/// Converts a prefix into patterns that match the same images.
fn prefix(reader: &mut Reader, place: FieldValue<'_>) -> Option<Vec<String>> {
    let text = reader.text(&place)?;
    if text.contains('*') {
        let why = "* never matched in the old format, but would be a wildcard in a policy: remove it";
        reader.error(&place.field, place.node.at, why);
        return None;
    }
    let (host, rest) = match text.split_once('/') {
        Some((host, rest)) => (host, Some(rest)),
        None => (text, None),
    };
    let host = host.parse::<Host>().map_or_else(|_| host.to_owned(), |host| host.to_string());
    let patterns = match rest {
        _ if text.is_empty() => vec!["**".to_owned()],
        None | Some("") => vec![format!("{host}/**")],
        Some(rest) if rest.ends_with('/') => vec![format!("{host}/{rest}**")],
        // A colon starts the tag, so no further segment can follow.
        Some(rest) if rest.contains(':') => vec![format!("{host}/{rest}*")],
        Some(rest) => vec![format!("{host}/{rest}*"), format!("{host}/{rest}*/**")],
    };
    match patterns.iter().try_for_each(|pattern| pattern.parse::<ImagePattern>().map(drop)) {
        Ok(()) => Some(patterns),
        Err(why) => {
            reader.error(&place.field, place.node.at, why);
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Facts, Labels, Policy, convert};

    const OLD: &str = "\
image_validation:
  default: Deny
  allow:
    - registry-1.docker.io/library/
    - quay.io
    - ghcr.io/acme/app
    - ghcr.io/acme/tool:1.
  deny:
    - registry-1.docker.io/library/old
    - quay.io/secret/
";

    #[test]
    fn the_old_block_becomes_a_policy_that_says_the_same() {
        let text = convert(OLD).unwrap().expect("an old one");
        assert_eq!(
            text,
            "\
# Converted from image_validation.
version: 1
default: deny
allow:
  - image: \"docker.io/library/**\"
  - image: \"quay.io/**\"
  - image: \"ghcr.io/acme/app*\"
  - image: \"ghcr.io/acme/app*/**\"
  - image: \"ghcr.io/acme/tool:1.*\"
deny:
  - image: \"docker.io/library/old*\"
  - image: \"docker.io/library/old*/**\"
  - image: \"quay.io/secret/**\"
"
        );
        let (new, old) = (Policy::parse(&text).unwrap(), Policy::parse(OLD).unwrap());
        for (image, allowed) in [
            ("nginx", true),
            ("old-thing:1", false),
            ("acme/x", false),
            ("quay.io/a/b", true),
            ("quay.io/secret/b", false),
            ("quay.io.evil.example/a", false),
            ("ghcr.io/acme/application/x:2", true),
            ("ghcr.io/acme/tool:1.2", true),
            ("ghcr.io/acme/tool:2.1", false),
        ] {
            for policy in [&new, &old] {
                let there = policy.in_namespace("default", &Labels::new());
                let decision = there.decide(&image.parse().unwrap(), &Facts::default());
                assert_eq!(decision.verdict == super::super::Verdict::Allow, allowed, "{image}");
            }
        }
        assert_eq!(convert(&text).unwrap(), None, "it is a new one now");
    }

    #[test]
    fn the_block_alone_and_a_whole_configuration_are_understood() {
        let alone = "default: Allow\nallow: []\ndeny: [quay.io/a/]\n";
        assert!(convert(alone).unwrap().unwrap().contains("default: allow\ndeny:\n"));
        let whole = format!("registry_proxies:\n  offline: false\n{OLD}");
        assert_eq!(convert(&whole).unwrap(), convert(OLD).unwrap());
        assert!(convert("version: 1\ndefault: deny\n").unwrap().is_none());
    }

    #[test]
    fn what_is_wrong_with_the_old_block_is_named() {
        let wrong = "image_validation:\n  default: Sometimes\n  allow:\n    - A/b/\n    - 7\n    - quay.io/a*\n  denied: []\n";
        let invalid = convert(wrong).unwrap_err();
        let fields: Vec<(&str, u64)> =
            invalid.iter().map(|wrong| (wrong.field.as_str(), wrong.line)).collect();
        assert_eq!(
            fields,
            [
                ("image_validation.default", 2),
                ("image_validation.allow[1]", 5),
                ("image_validation.allow[2]", 6),
                ("image_validation.denied", 7),
            ]
        );
    }
}
