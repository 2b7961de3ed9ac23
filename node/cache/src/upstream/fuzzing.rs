//! The `WWW-Authenticate` fuzz target for [`crate::fuzzing`].

use super::challenge::{Challenge, parse};

/// Checks that a header survives a round trip through formatting and parsing. Returns whether it contained a
/// challenge.
pub(crate) fn challenge(text: &str) -> bool {
    let Some(found) = parse(text) else { return false };
    let written = found.iter().map(format_challenge).collect::<Vec<_>>().join(", ");
    // Escaping lengthens the text, which may now exceed the limit.
    if let Some(again) = parse(&written) {
        assert_eq!(again, found, "{written}");
    } else {
        assert!(written.len() > text.len(), "{written}");
    }
    !found.is_empty()
}

fn format_challenge(challenge: &Challenge) -> String {
    let Challenge::Bearer { realm, service, scope } = challenge else { return "Basic".to_owned() };
    let optional = [("service", service), ("scope", scope)];
    let given = optional.into_iter().filter_map(|(name, value)| Some((name, value.as_ref()?)));
    let parameters = std::iter::once(("realm", realm)).chain(given).map(|(name, value)| {
        let escaped: String = value.chars().flat_map(escape).collect();
        format!("{name}=\"{escaped}\"")
    });
    format!("Bearer {}", parameters.collect::<Vec<_>>().join(", "))
}

fn escape(character: char) -> impl Iterator<Item = char> {
    matches!(character, '"' | '\\').then_some('\\').into_iter().chain([character])
}
