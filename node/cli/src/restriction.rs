//! The flags that limit a personal access token or a scoped robot account.

use trow_api_policy::access::Verb;

/// Parses a value of `--can`.
pub(crate) fn verb(text: &str) -> Result<Verb, &'static str> {
    text.trim()
        .parse()
        .ok()
        .filter(|verb| *verb != Verb::Manage)
        .ok_or("expected pull, create, push or delete")
}

/// Returns the values of a repeatable flag, or `None` if it was not given.
pub(crate) fn given<T>(values: Vec<T>) -> Option<Vec<T>> {
    Some(values).filter(|values| !values.is_empty())
}

/// Formats verbs and repository patterns, such as `push on team-a/**`.
pub(crate) fn describe(can: &[Verb], repos: &[String]) -> String {
    format!("{} on {}", can.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "), repos.join(", "))
}
