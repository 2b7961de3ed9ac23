//! Puts the files that a rendering mounts where a node can check them.

use std::fs;
use std::path::Path;
use std::process::Command;

use chaos_tests::binary;
use chaos_tests::chart::helm::{finished, text_of};

/// Creates a Pod's volumes under `machine`, with the rendered configuration and typical Secrets.
pub fn lay_out(rendering: &str, machine: &Path) {
    let keys = machine.join("cluster");
    let made = Command::new(binary::trow()).args(["cluster", "init", "--out"]).arg(&keys).output().unwrap();
    finished(made).unwrap();
    // An authority's certificate is one too.
    for folder in ["tls", "webhook"] {
        fs::create_dir(machine.join(folder)).unwrap();
        for (from, to) in [("ca.crt", "tls.crt"), ("ca.key", "tls.key")] {
            fs::copy(keys.join(from), machine.join(folder).join(to)).unwrap();
        }
    }
    for folder in rendering.lines().filter_map(|line| line.trim().strip_prefix("mountPath: /")) {
        let (file, from) = match folder {
            _ if folder.starts_with("event-secret-") || folder.starts_with("event-token-") => {
                ("token", "admin.token")
            }
            _ if folder.starts_with("event-ca-") || folder.starts_with("remote-ca-") => ("ca.crt", "ca.crt"),
            "sso" => ("client-secret", "admin.token"),
            _ if folder.starts_with("remote-auth-") => {
                fs::create_dir_all(machine.join(folder)).unwrap();
                fs::write(machine.join(folder).join("config.json"), r#"{"auths": {}}"#).unwrap();
                continue;
            }
            _ => continue,
        };
        fs::create_dir_all(machine.join(folder)).unwrap();
        fs::copy(keys.join(from), machine.join(folder).join(file)).unwrap();
    }
    for folder in ["config", "users", "upstreams"] {
        fs::create_dir(machine.join(folder)).unwrap();
    }
    fs::write(machine.join("users/htpasswd"), "").unwrap();
    fs::write(machine.join("upstreams/config.json"), r#"{"auths": {}}"#).unwrap();
    fs::write(machine.join("config/htpasswd"), "").unwrap();
    for (name, key) in [("trow.toml", "trow.io/settings"), ("webhooks.yaml", "webhooks.yaml")] {
        // Each folder is at the root of the Pod's file system.
        let text = block(rendering, key).replace("= \"/", &format!("= \"{}/", text_of(machine)));
        fs::write(machine.join("config").join(name), text).unwrap();
    }
}

/// The first YAML block scalar with this key, without its empty lines.
pub fn block(rendering: &str, key: &str) -> String {
    let (_, rest) = rendering.split_once(&format!(" {key}: |\n")).unwrap_or_else(|| panic!("no {key}"));
    let indent = &rest[..rest.len() - rest.trim_start().len()];
    let lines = rest.lines().filter(|line| !line.is_empty());
    lines.map_while(|line| line.strip_prefix(indent)).flat_map(|line| [line, "\n"]).collect()
}

/// Runs `trow serve --check` on those volumes, and returns its output or error.
pub fn check(machine: &Path) -> Result<String, String> {
    let mut command = Command::new(binary::trow());
    command.env("TROW_CLUSTER_PEER_ADVERTISE", "trow-0.trow-peers:5001");
    command.args(["serve", "--check", "--config"]).arg(machine.join("config/trow.toml"));
    finished(command.arg("--data-dir").arg(machine.join("data")).current_dir(machine).output().unwrap())
}
