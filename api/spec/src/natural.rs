//! Natural sort order, in which `6.0.10` follows `6.0.9`.

use std::cmp::Ordering;

/// Compares runs of digits numerically and everything else bytewise. Only identical strings are equal.
pub fn compare(a: &str, b: &str) -> Ordering {
    let (mut left, mut right) = (a.as_bytes(), b.as_bytes());
    while let (Some(one), Some(other)) = (left.first(), right.first()) {
        let order;
        if one.is_ascii_digit() && other.is_ascii_digit() {
            let (one, other) = (take_number(&mut left), take_number(&mut right));
            order = one.len().cmp(&other.len()).then_with(|| one.cmp(other));
        } else {
            (order, left, right) = (one.cmp(other), &left[1..], &right[1..]);
        }
        if order.is_ne() {
            return order;
        }
    }
    left.len().cmp(&right.len()).then_with(|| a.cmp(b))
}

/// Consumes the leading digits and returns them without leading zeros.
fn take_number<'t>(text: &mut &'t [u8]) -> &'t [u8] {
    let (digits, rest) = text.split_at(text.iter().take_while(|byte| byte.is_ascii_digit()).count());
    *text = rest;
    &digits[digits.iter().take_while(|digit| **digit == b'0').count()..]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_of_any_length_are_ordered_by_their_value() {
        let ordered = [
            "0",
            "00",
            "01",
            "1",
            "1-rc",
            "6.0",
            "6.0.9",
            "6.0.10",
            "10",
            "99999999999999999999999",
            "v2",
            "v10",
            "va",
        ];
        for (at, a) in ordered.iter().enumerate() {
            for (other, b) in ordered.iter().enumerate() {
                assert_eq!(compare(a, b), at.cmp(&other), "{a} {b}");
            }
        }
    }
}
