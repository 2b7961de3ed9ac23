//! Parses the names of a StatefulSet's Pods.

/// Returns a Pod's ordinal in the StatefulSet `set`, or `None` if it does not belong to it.
pub fn ordinal(set: &str, pod: &str) -> Option<i32> {
    let digits = pod.strip_prefix(set)?.strip_prefix('-')?;
    let is_number = digits == "0" || !digits.starts_with('0');
    (is_number && digits.bytes().all(|byte| byte.is_ascii_digit())).then(|| digits.parse().ok())?
}
