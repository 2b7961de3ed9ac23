//! Human-readable formatting of sizes, durations, counts and errors.

use std::borrow::Cow;
use std::error::Error;

pub use trow_api_policy::size::human_bytes;

/// Formats an error and all of its causes on one line.
pub fn with_causes(error: &(dyn Error + 'static)) -> String {
    let all: Vec<String> = anyhow::Chain::new(error).map(ToString::to_string).collect();
    all.join(": ")
}

/// Formats a count with a noun whose plural takes an s, such as `1 round` and `3 rounds`.
pub fn pluralize(count: u64, what: &str) -> String {
    if count == 1 { format!("1 {what}") } else { format!("{count} {what}s") }
}

/// Joins names as `n1`, `n1 and n2`, or `n1, n2 and n3`.
pub fn join_names(names: &[&str]) -> String {
    match names {
        [] => String::new(),
        [one] => (*one).to_owned(),
        [first @ .., last] => format!("{} and {last}", first.join(", ")),
    }
}

/// Formats a duration in milliseconds, such as `9 min 40 s`.
pub fn human_duration(ms: u64) -> String {
    let seconds = ms / 1000;
    let (days, hours, minutes) = (seconds / 86400, seconds / 3600 % 24, seconds / 60 % 60);
    match (days, hours, minutes, seconds % 60) {
        (0, 0, 0, 0) => "less than 1 s".to_owned(),
        (0, 0, 0, seconds) => format!("{seconds} s"),
        (0, 0, minutes, seconds) => format!("{minutes} min {seconds} s"),
        (0, hours, minutes, _) => format!("{hours} h {minutes} min"),
        (1, hours, ..) => format!("1 day {hours} h"),
        (days, hours, ..) => format!("{days} days {hours} h"),
    }
}

/// Returns whether `c` can reorder the text around it, or control a terminal.
pub fn is_deceptive(c: char) -> bool {
    matches!(c, '\u{80}'..='\u{9f}' | '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Truncates client-supplied text to at most `max` bytes.
pub fn truncate(text: &str, max: usize) -> Cow<'_, str> {
    text[..text.floor_char_boundary(max)].into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_one_decimal() {
        assert_eq!(human_bytes(1023), "1023 B");
        assert_eq!(human_bytes(1536), "1.5 KiB");
        assert_eq!(human_bytes(64 << 30), "64.0 GiB");
    }

    #[test]
    fn times_are_said_as_people_say_them() {
        for (ms, said) in [
            (999, "less than 1 s"),
            (12_999, "12 s"),
            (580_000, "9 min 40 s"),
            (3 * 3_600_000, "3 h 0 min"),
            (86_400_000, "1 day 0 h"),
            (200_000_000, "2 days 7 h"),
        ] {
            assert_eq!(human_duration(ms), said);
        }
    }
}
