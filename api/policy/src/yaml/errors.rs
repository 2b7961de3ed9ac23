//! Turns the YAML parser's errors into messages that name the cause.

use serde_saphyr::Error;
use serde_saphyr::budget::BudgetBreach;

use super::{DEPTH_MAX, NODES_MAX, Position};

pub(super) const TOO_MANY_DOCUMENTS: &str = "the file has more than one YAML document";

/// Returns the position and message of an error in `text`.
pub(super) fn explain(text: &str, error: &Error) -> (Position, String) {
    let at = error.location().map(Position::from).unwrap_or_default();
    let is_limit = matches!(error.without_snippet(), Error::Budget { .. } | Error::AliasError { .. });
    let cause = || {
        tab_error(text, at, error)
            .or_else(|| no_break_space(text))
            .or_else(|| unquoted_pattern(text, at, error))
    };
    (!is_limit).then(cause).flatten().unwrap_or_else(|| (at, message(error)))
}

/// Returns the error message without the position, which is reported separately.
fn message(error: &Error) -> String {
    let repeated = || "aliases expand to too many YAML nodes: write the values out".to_owned();
    let deep = || format!("nested deeper than {DEPTH_MAX} levels");
    match error.without_snippet() {
        Error::AliasError { error, .. } => message(error),
        Error::MultipleDocuments { .. } => TOO_MANY_DOCUMENTS.to_owned(),
        Error::UnknownAnchor { .. } => "the alias refers to an undefined anchor".to_owned(),
        Error::MergeKeyNotAllowed { .. } => "found a merge key (<<): write the values out".to_owned(),
        Error::RecursiveReferencesRequireWeakTypes { .. } => "the alias is recursive".to_owned(),
        Error::AliasReplayLimitExceeded { .. }
        | Error::AliasExpansionLimitExceeded { .. }
        | Error::AliasReplayStackDepthExceeded { .. }
        | Error::AliasReplayCounterOverflow { .. } => repeated(),
        Error::Budget { breach, .. } => match breach {
            BudgetBreach::Documents { .. } => TOO_MANY_DOCUMENTS.to_owned(),
            BudgetBreach::Depth { .. } => deep(),
            BudgetBreach::Nodes { .. } | BudgetBreach::Events { .. } => {
                format!("more than {NODES_MAX} YAML nodes after expanding aliases")
            }
            BudgetBreach::Aliases { .. } | BudgetBreach::Anchors { .. } => {
                "too many aliases or anchors: write the values out".to_owned()
            }
            BudgetBreach::AliasAnchorRatio { .. } => repeated(),
            _ => "too large for a policy".to_owned(),
        },
        other => {
            let text = other.to_string();
            if text.contains("recursion limit") {
                return deep();
            }
            let placed = text.rfind(" at line ").filter(|at| text[*at..].contains(", column "));
            text[..placed.unwrap_or(text.len())].to_owned()
        }
    }
}

/// Finds a line near the error that is indented with a tab. YAML forbids this, but the parser reports it as a
/// different error.
fn tab_error(text: &str, at: Position, error: &Error) -> Option<(Position, String)> {
    let blank = |line: &str| line.bytes().take_while(|b| b" \t".contains(b)).position(|b| b == b'\t');
    let met = usize::try_from(at.line).ok()?;
    let flow = text.trim_start().starts_with(['{', '[']);
    let told = error.without_snippet().to_string().contains("tab");
    // The parser reports either that line or an adjacent one.
    let lines = text.lines().enumerate().map(|(number, line)| (number + 1, line));
    let near = lines.filter(|(number, _)| *number == met || told && number.abs_diff(met) == 1);
    let (line, column) =
        near.filter(|_| told || !flow).find_map(|(number, line)| Some((number, blank(line)? + 1)))?;
    let at = Position { line: line as u64, column: column as u64 };
    Some((at, "the line begins with a tab: indent with spaces".to_owned()))
}

/// Finds a no-break space where YAML needs a space, as in text that was copied from a web page.
fn no_break_space(text: &str) -> Option<(Position, String)> {
    text.lines().zip(1..).find_map(|(content, line)| {
        let before = &content[..content.find('\u{a0}')?];
        let is_syntax =
            !before.contains(['#', '"', '\'']) && (before.trim().is_empty() || before.ends_with([':', '-']));
        let at = Position { line, column: before.chars().count() as u64 + 1 };
        is_syntax.then(|| (at, "found a no-break space (U+00A0): replace it with a space".to_owned()))
    })
}

/// Recognizes a pattern such as `**` or `*/app` at the error, which YAML reads as an alias.
fn unquoted_pattern(text: &str, at: Position, error: &Error) -> Option<(Position, String)> {
    let line = text.lines().nth(usize::try_from(at.line).ok()?.checked_sub(1)?)?;
    let (start, _) = line.char_indices().nth(usize::try_from(at.column).ok()?.checked_sub(1)?)?;
    let name = line[start..].strip_prefix('*')?;
    let hint = "a pattern that starts with * must be in quotes, such as \"**\"";
    if !name.starts_with(char::is_alphanumeric) {
        return Some((at, hint.to_owned()));
    }
    matches!(error.without_snippet(), Error::UnknownAnchor { .. })
        .then(|| (at, format!("{}; {hint}", message(error))))
}
