//! Checks host names and addresses.

/// Returns whether `text` is `host:port`. The host is a name, an IPv4 address, or an IPv6 address in brackets.
pub(super) fn is_host_port(text: &str) -> bool {
    let Some((host, port)) = text.rsplit_once(':') else { return false };
    let v6 = host.strip_prefix('[').and_then(|h| h.strip_suffix(']'));
    let host = match v6 {
        Some(v6) => v6.parse::<std::net::Ipv6Addr>().is_ok(),
        None => is_host(host),
    };
    host && port.parse::<u16>().is_ok_and(|port| port > 0)
}

/// Returns whether `text` is a plausible host name.
pub(super) fn is_host(text: &str) -> bool {
    let word = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '.' | '_');
    !text.is_empty() && text.len() <= 253 && text.chars().all(word) && !text.starts_with(['.', '-'])
}
