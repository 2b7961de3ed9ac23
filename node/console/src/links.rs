//! Builds links between pages, and API routes.
//!
//! All links are relative, so the console works behind any path prefix. They start with `./` or `../`, since
//! `app:1` alone parses as a URL with a scheme. Slashes in names are not encoded, because encoded ones do not
//! survive proxies.

use std::fmt::Write as _;

use super::PageRequest;

/// The path prefix of the console on this node.
pub(crate) const BASE: &str = "/ui/";

impl PageRequest {
    /// Returns the link to a path under `/ui/`. Pairs with an empty value are omitted.
    pub(crate) fn link(&self, path: &str, query: &[(&str, &str)]) -> String {
        format!("{}{}", self.root(), route(path, query))
    }

    /// Returns the link to this page with the `changed` query pairs replaced. An empty value removes a pair.
    pub(crate) fn link_here(&self, changed: &[(&str, &str)]) -> String {
        let kept =
            self.query_fields().pairs().filter(|(name, _)| changed.iter().all(|(other, _)| other != name));
        self.link(self.path(), &kept.chain(changed.iter().copied()).collect::<Vec<_>>())
    }

    /// Returns this page's path under `/ui/` and its query, as the browser sent them.
    pub(crate) fn address(&self) -> &str {
        self.head().uri.path_and_query().and_then(|all| all.as_str().strip_prefix(BASE)).unwrap_or_default()
    }

    /// Returns the relative path from this page to `/ui/`.
    pub(crate) fn root(&self) -> String {
        match self.head().uri.path().strip_prefix(BASE).unwrap_or_default().matches('/').count() {
            0 => "./".to_owned(),
            depth => "../".repeat(depth),
        }
    }
}

/// Encodes a path and its query. Pairs with an empty value are omitted.
pub(crate) fn route(path: &str, query: &[(&str, &str)]) -> String {
    let mut text = String::new();
    encode(&mut text, path);
    for (at, (name, value)) in query.iter().filter(|(_, value)| !value.is_empty()).enumerate() {
        text.push(if at == 0 { '?' } else { '&' });
        encode(&mut text, name);
        text.push('=');
        encode(&mut text, value);
    }
    text
}

fn encode(into: &mut String, text: &str) {
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._~/:@*".contains(&byte) {
            into.push(char::from(byte));
        } else {
            let _ = write!(into, "%{byte:02X}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_keep_their_slashes_and_nothing_ends_a_value_early() {
        assert_eq!(
            route("images/a/b:1", &[("do", ""), ("q", "a&b=c +ü#")]),
            "images/a/b:1?q=a%26b%3Dc%20%2B%C3%BC%23"
        );
        assert_eq!(route("a?b", &[("x", "1"), ("y", "2")]), "a%3Fb?x=1&y=2");
    }
}
