//! Parses sizes in settings, flags and policies, and formats them for messages.

/// The unit prefixes, in ascending order.
const PREFIXES: [&str; 6] = ["", "k", "m", "g", "t", "p"];
/// The maximum number of decimal places.
const DECIMALS_MAX: usize = 9;

/// Parses a size such as `64MiB`, `10Gi`, `1.5GB` or `10gb` into bytes.
///
/// The unit is required, and is not case-sensitive. Units with an `i` are powers of 1,024, and the others are
/// powers of 1,000.
pub fn bytes(text: &str) -> Option<u64> {
    let text = text.trim();
    let (number, unit) = text.split_at(text.find(|c: char| c.is_ascii_alphabetic())?);
    let (whole, decimals) = number.trim_end().split_once('.').unwrap_or((number.trim_end(), "0"));
    if decimals.len() > DECIMALS_MAX || decimals.starts_with('+') {
        return None;
    }
    let unit = multiplier(&unit.to_ascii_lowercase())?;
    let fraction = u128::from(unit) * decimals.parse::<u128>().ok()? / 10_u128.pow(decimals.len() as u32);
    whole.parse::<u64>().ok()?.checked_mul(unit)?.checked_add(u64::try_from(fraction).ok()?)
}

fn multiplier(unit: &str) -> Option<u64> {
    let unit = unit.strip_suffix('b').unwrap_or(unit);
    let (prefix, base) = match unit.strip_suffix('i') {
        Some("") => return None,
        Some(prefix) => (prefix, 1024_u64),
        None => (unit, 1000),
    };
    Some(base.pow(PREFIXES.iter().position(|known| *known == prefix)? as u32))
}

/// Formats a size, such as `1.5 GiB`.
pub fn human_bytes(bytes: u64) -> String {
    const UNITS: [&str; 6] = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
    let mut value = bytes as f64;
    let mut unit = 0;
    while value >= 1024.0 && unit + 1 < UNITS.len() {
        value /= 1024.0;
        unit += 1;
    }
    if unit == 0 { format!("{bytes} B") } else { format!("{value:.1} {}", UNITS[unit]) }
}

/// Returns whether a size is valid in [`Syntax::Strict`](crate::Syntax::Strict).
pub(crate) fn is_strict(text: &str) -> bool {
    let units = ["KiB", "MiB", "GiB", "TiB", "KB", "MB", "GB", "TB", "B"];
    let number = units.iter().find_map(|unit| text.strip_suffix(unit));
    number.is_some_and(|number| number.trim().parse::<u64>().is_ok())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn common_spellings_of_a_size_are_accepted() {
        for (text, expected) in [
            ("64MiB", 64 << 20),
            ("10Gi", 10 << 30),
            ("1.5GiB", 3 << 29),
            ("0.25 ti", 1 << 38),
            ("10gb", 10_000_000_000),
            ("10G", 10_000_000_000),
            (" 2 kB ", 2_000),
            ("1PiB", 1 << 50),
            ("0B", 0),
        ] {
            assert_eq!(bytes(text), Some(expected), "{text}");
        }
    }

    #[test]
    fn an_ambiguous_or_oversized_size_is_rejected() {
        for text in [
            "", "64", "MiB", "-1MiB", "1,5GiB", "1.GiB", "1.+5GB", "1 5GB", "1e3B", "5iB", "1Gbit",
            "20000PiB",
        ] {
            assert_eq!(bytes(text), None, "{text:?}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(50), ..ProptestConfig::default() })]

        #[test]
        fn a_strict_size_keeps_its_value(number in 0..1_u64 << 20, unit in 0..9_usize, pad in "[ +]?", gap in " ?") {
            let names = ["B", "KB", "MB", "GB", "TB", "KiB", "MiB", "GiB", "TiB"];
            let factor = if unit < 5 { 1000_u64.pow(unit as u32) } else { 1024_u64.pow(unit as u32 - 4) };
            let text = format!("{pad}{number}{gap}{}", names[unit]);
            prop_assert!(is_strict(&text));
            prop_assert_eq!(bytes(&text), Some(number * factor));
        }

        #[test]
        fn no_size_causes_a_panic(text in "[0-9]{0,22}[.]?[0-9]{0,12} ?[kKmMpPiIbBé]{0,3}") {
            prop_assert!(bytes(&text).is_none() || text.ends_with(|c: char| c.is_ascii_alphabetic()));
        }
    }
}
