//! Parses durations in settings, flags and policies.

use std::time::Duration;

/// Why a text is not a duration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidDuration {
    /// The text is not a sequence of numbers with units.
    #[error("expected a duration such as 14d, 12h, 1h30m or 45s")]
    Syntax,
    /// The text ends with an `m` that could mean months.
    #[error("expected a duration with `min` or `months`, because `m` could mean either")]
    Ambiguous,
}

/// Parses a duration such as `150ms`, `10m`, `1h30m` or `30 days`. `m` is minutes, and `M` is months.
///
/// # Errors
/// Fails if a number or unit is missing or invalid.
pub fn parse(text: &str) -> Result<Duration, InvalidDuration> {
    if text.trim() == "0" {
        return Ok(Duration::ZERO);
    }
    // The terms are added here, because humantime panics if their sum overflows by a fraction of a second.
    let sum = terms(text).try_fold(Duration::ZERO, |sum, term| sum.checked_add(parse_term(term)?));
    // Someone who writes `1D30M` in capitals does not mean 30 months.
    let is_unclear = units(text).any(|unit| unit == "M") && !is_exact(text);
    sum.filter(|_| !is_unclear && !text.trim().is_empty()).ok_or(InvalidDuration::Syntax)
}

/// Like [`parse`], for a period after which something is deleted or expires. A user who writes `6m` there may
/// mean months.
///
/// # Errors
/// Also fails if the text [is ambiguous](is_ambiguous).
pub fn parse_period(text: &str) -> Result<Duration, InvalidDuration> {
    let duration = parse(text)?;
    if is_ambiguous(text) { Err(InvalidDuration::Ambiguous) } else { Ok(duration) }
}

/// Formats a duration with at most two units, such as `2d 20h`.
pub fn brief(duration: Duration) -> String {
    let seconds = duration.as_secs();
    let parts = [
        (seconds / 86_400, "d"),
        (seconds / 3600 % 24, "h"),
        (seconds / 60 % 60, "min"),
        (seconds % 60, "s"),
    ];
    let shown = parts.iter().skip_while(|(count, _)| *count == 0).take(2).filter(|(count, _)| *count > 0);
    let shown: Vec<String> = shown.map(|(count, unit)| format!("{count}{unit}")).collect();
    if shown.is_empty() { "0s".to_owned() } else { shown.join(" ") }
}

/// Returns whether a duration ends with an `m` that does not follow hours, as in `6m` and `1y6m`.
pub fn is_ambiguous(text: &str) -> bool {
    let units: Vec<&str> = units(text).collect();
    match units[..] {
        [.., hours, "m"] => !hours.starts_with(['h', 'H']),
        [.., last] => last == "m",
        [] => false,
    }
}

/// Returns a warning if a duration that is usually short has the unit `M`.
pub fn month_warning(text: &str) -> Option<String> {
    let warning = || format!("the M in {text:?} means months: write `min`, or `months` if that is intended");
    units(text).any(|unit| unit == "M").then(warning)
}

/// Returns whether a period is valid in [`Syntax::Strict`](crate::Syntax::Strict).
pub(crate) fn is_strict(text: &str) -> bool {
    text == "0"
        || is_exact(text) && units(text).all(|unit| !unit.is_empty()) && !text.trim_end().ends_with('m')
}

/// Returns whether every unit is written in the case that humantime expects.
fn is_exact(text: &str) -> bool {
    terms(text).all(|term| humantime::parse_duration(term).is_ok())
}

fn parse_term(term: &str) -> Option<Duration> {
    let parsed = humantime::parse_duration(term).or_else(|_| humantime::parse_duration(&term.to_lowercase()));
    parsed.ok().filter(|_| term.ends_with(char::is_alphabetic))
}

/// Splits a duration after each unit.
fn terms(text: &str) -> impl Iterator<Item = &str> {
    let mut rest = text.trim();
    std::iter::from_fn(move || {
        let unit = rest.find(char::is_alphabetic).unwrap_or(rest.len());
        let end = rest[unit..].find(|c: char| !c.is_alphabetic()).map_or(rest.len(), |length| unit + length);
        let term;
        (term, rest) = rest.split_at(end);
        (!term.is_empty()).then_some(term)
    })
}

fn units(text: &str) -> impl Iterator<Item = &str> {
    terms(text).map(|term| term.trim_start_matches(|c: char| !c.is_alphabetic()))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn common_spellings_of_a_duration_are_accepted() {
        for (text, seconds) in [
            ("0", 0),
            ("1h30m", 5_400),
            ("1d 12h 30m", 131_400),
            ("1.5h", 5_400),
            ("720h0m0s", 2_592_000),
            ("30 Days", 2_592_000),
            ("24H", 86_400),
            (" 30min ", 1_800),
        ] {
            assert_eq!(parse_period(text), Ok(Duration::from_secs(seconds)), "{text}");
        }
    }

    #[test]
    fn a_period_rejects_an_m_that_could_mean_months() {
        for text in ["6m", "6 m", "1y6m", "2w 6m "] {
            assert!(parse(text).is_ok(), "{text}");
            assert_eq!(parse_period(text), Err(InvalidDuration::Ambiguous), "{text}");
        }
    }

    #[test]
    fn a_malformed_or_oversized_duration_is_rejected() {
        for text in
            ["", "30", "1h30", "1h0", "h", "-1h", "1D30M", "P1D", "18446744073709551615s 1000000000ns"]
        {
            assert_eq!(parse(text), Err(InvalidDuration::Syntax), "{text:?}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(50), cases: 2_000, ..ProptestConfig::default() })]

        #[test]
        fn the_strict_syntax_is_that_of_earlier_versions(
            text in "( ?[0-9]{1,2}(\\.5)? ?(ms|s|m|min|h|H|d|D|days|M|y|µs|)){1,3} ?",
        ) {
            let earlier = humantime::parse_duration(&text).ok();
            prop_assert!(earlier.is_none() || parse(&text).ok() == earlier);
            let earlier = earlier.filter(|_| !text.trim_end().ends_with('m'));
            prop_assert_eq!(parse_period(&text).ok().filter(|_| is_strict(&text)), earlier);
        }
    }
}
