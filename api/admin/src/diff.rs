//! A line diff of two texts.

use std::time::{Duration, Instant};

use similar::{Algorithm, ChangeTag, capture_diff_slices_deadline};

/// The time limit for finding a minimal diff. After it, the diff is still correct but may be longer.
const TIMEOUT: Duration = Duration::from_millis(250);

/// Returns the changed lines in order, prefixed with `-` if they are removed and `+` if they are added.
pub fn lines(old: &str, new: &str) -> Vec<String> {
    let changed = compare(old, new).into_iter().filter(|(tag, _)| *tag != ChangeTag::Equal);
    changed.map(|(tag, line)| format!("{tag}{line}")).collect()
}

/// Returns the changed lines with `context` unchanged lines around them. `None` stands for omitted lines.
pub fn with_context<'t>(old: &'t str, new: &'t str, context: usize) -> Vec<Option<(ChangeTag, &'t str)>> {
    let lines = compare(old, new);
    let is_shown = |at: usize| {
        let near = &lines[at.saturating_sub(context)..lines.len().min(at + context + 1)];
        near.iter().any(|(change, _)| *change != ChangeTag::Equal)
    };
    let kept = (0..lines.len()).filter(|at| is_shown(*at) || at.checked_sub(1).is_some_and(is_shown));
    kept.map(|at| is_shown(at).then_some(lines[at])).collect()
}

/// Formats the changed lines with the three lines around them, which show which group or rule changed.
pub fn unified(old: &str, new: &str) -> Vec<String> {
    let format = |line: Option<_>| line.map_or("...".to_owned(), |(change, text)| format!("{change}{text}"));
    with_context(old, new, 3).into_iter().map(format).collect()
}

/// Returns all lines of both texts in order. Line endings are ignored.
fn compare<'t>(old: &'t str, new: &'t str) -> Vec<(ChangeTag, &'t str)> {
    let (old, new): (Vec<&str>, Vec<&str>) = (old.lines().collect(), new.lines().collect());
    let ops = capture_diff_slices_deadline(Algorithm::Myers, &old, &new, Some(Instant::now() + TIMEOUT));
    ops.iter().flat_map(|op| op.iter_changes(&old, &new)).map(|line| (line.tag(), line.value())).collect()
}

#[cfg(test)]
mod tests {
    use super::lines;

    #[test]
    fn lines_that_differ_are_shown_in_order() {
        for (old, new, expected) in [
            ("a\nb\nc\n", "a\nb\nc", &[][..]),
            ("a\nb\nc\n", "a\nx\nc\n", &["-b", "+x"]),
            ("", "a\nb\n", &["+a", "+b"]),
            ("a\nb\n", "", &["-a", "-b"]),
            ("a\nb\nc\nd\n", "b\nx\nd\ne\n", &["-a", "-c", "+x", "+e"]),
        ] {
            assert_eq!(lines(old, new), expected, "{old:?} {new:?}");
        }
        let long = |line: &str| format!("{line}\n").repeat(3000);
        assert_eq!(lines(&long("a"), &long("b")).len(), 6000);
    }
}
