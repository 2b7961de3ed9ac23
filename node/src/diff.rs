//! A line diff of two texts.

/// The most pairs of lines to compare, which bounds memory. For larger texts everything between the first and the last
/// difference is shown as changed.
const PAIRS_MAX: usize = 4_000_000;

/// What becomes of a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// Both texts have it.
    Same,
    /// Only the old one.
    Removed,
    /// Only the new one.
    Added,
}

/// The changed lines in order: `-` before a line of `old`, `+` before a line of `new`.
pub fn lines(old: &str, new: &str) -> Vec<String> {
    let marked = |(change, line)| match change {
        Change::Same => None,
        Change::Removed => Some(format!("-{line}")),
        Change::Added => Some(format!("+{line}")),
    };
    compare(old, new).into_iter().filter_map(marked).collect()
}

/// All lines of both texts in order.
pub fn compare<'t>(old: &'t str, new: &'t str) -> Vec<(Change, &'t str)> {
    let (old, new): (Vec<&str>, Vec<&str>) = (old.lines().collect(), new.lines().collect());
    let begin = old.iter().zip(&new).take_while(|(a, b)| a == b).count();
    let end = old[begin..].iter().rev().zip(new[begin..].iter().rev()).take_while(|(a, b)| a == b).count();
    let changed = between(&old[begin..old.len() - end], &new[begin..new.len() - end]);
    let same = |line: &&'t str| (Change::Same, *line);
    old[..begin].iter().map(same).chain(changed).chain(old[old.len() - end..].iter().map(same)).collect()
}

fn between<'t>(old: &[&'t str], new: &[&'t str]) -> Vec<(Change, &'t str)> {
    let minus = |line: &&'t str| (Change::Removed, *line);
    let plus = |line: &&'t str| (Change::Added, *line);
    if old.len().saturating_mul(new.len()) > PAIRS_MAX {
        return old.iter().map(minus).chain(new.iter().map(plus)).collect();
    }
    // common[a][b] is the length of the longest common subsequence of old[a..] and new[b..].
    let mut common = vec![vec![0u32; new.len() + 1]; old.len() + 1];
    for a in (0..old.len()).rev() {
        for b in (0..new.len()).rev() {
            let skipped = common[a + 1][b].max(common[a][b + 1]);
            common[a][b] = if old[a] == new[b] { common[a + 1][b + 1] + 1 } else { skipped };
        }
    }
    let (mut a, mut b, mut lines) = (0, 0, Vec::new());
    while a < old.len() || b < new.len() {
        if a < old.len() && b < new.len() && old[a] == new[b] {
            lines.push((Change::Same, old[a]));
            (a, b) = (a + 1, b + 1);
        } else if b == new.len() || a < old.len() && common[a + 1][b] >= common[a][b + 1] {
            lines.push(minus(&old[a]));
            a += 1;
        } else {
            lines.push(plus(&new[b]));
            b += 1;
        }
    }
    lines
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
