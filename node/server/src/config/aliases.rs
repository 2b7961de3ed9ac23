//! Former names of settings, which are still accepted in files and environment variables.

/// Section, current key and former key.
const RENAMED: [(&str, &str, &str); 8] = [
    ("server", "shutdown_timeout", "stop_within"),
    ("auth", "token_ttl", "token_life"),
    ("auth", "session_ttl", "login_life"),
    ("cluster", "rollback_window", "level_delay"),
    ("cache", "high_watermark", "high"),
    ("cache", "low_watermark", "low"),
    ("kubernetes", "statefulset", "set"),
    ("upstream", "tag_ttl", "freshness"),
];

/// Returns the former path of the setting at `path`, if it was renamed. The host in `upstream.<host>.<key>` is
/// preserved.
pub(super) fn former_path(path: &[String]) -> Option<Vec<String>> {
    let (section, key) = match path {
        [section, key] => (section, key),
        [section, _host, key] if section == "upstream" => (section, key),
        _ => return None,
    };
    let (.., former) = RENAMED.iter().find(|renamed| renamed.0 == section && renamed.1 == key)?;
    Some([&path[..path.len() - 1], &[(*former).to_owned()]].concat())
}
