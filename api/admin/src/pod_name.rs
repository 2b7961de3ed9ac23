//! The name of a Pod of a StatefulSet.

/// The number of a Pod in its StatefulSet; none if it belongs to another one.
pub fn ordinal(set: &str, pod: &str) -> Option<i32> {
    let digits = pod.strip_prefix(set)?.strip_prefix('-')?;
    let is_number = digits == "0" || !digits.starts_with('0');
    (is_number && digits.bytes().all(|byte| byte.is_ascii_digit())).then(|| digits.parse().ok())?
}
