//! Checks that containerd is configured to read the generated files.

use std::path::Path;

use toml::{Table, Value};

/// The plugins that pull images, in containerd 2 and 1.
const PLUGINS: [&str; 2] = ["io.containerd.cri.v1.images", "io.containerd.grpc.v1.cri"];

/// Returns the problem with containerd's `config.toml`, or `None` if there is none or it is unreadable.
pub(super) fn problem(file: &Path) -> Option<String> {
    let text = std::fs::read_to_string(file).ok()?;
    let file = file.display();
    let config: Table = match text.parse() {
        Ok(config) => config,
        Err(error) => {
            return Some(format!("{file} is not valid TOML, so containerd cannot start: {error}"));
        }
    };
    let path = |plugin: &str| {
        config.get("plugins")?.get(plugin)?.get("registry")?.get("config_path").and_then(Value::as_str)
    };
    let to_do = "set config_path to the directory of these files and restart containerd, see docs/guides/registry-mirror.md";
    match PLUGINS.into_iter().find_map(path) {
        None | Some("") if config.contains_key("imports") => None,
        None | Some("") => {
            Some(format!("{file} does not set config_path, so containerd may ignore mirrors: {to_do}"))
        }
        Some(path) if path.contains(':') => Some(format!(
            "{file} lists several directories in config_path ({path}), so some containerd versions ignore mirrors: \
             {to_do}"
        )),
        Some(_) => None,
    }
}
