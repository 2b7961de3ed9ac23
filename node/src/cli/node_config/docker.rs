//! Docker: two keys in `daemon.json`, and the mirrors' CA in the locations that each version uses.
//!
//! Docker supports mirrors only for docker.io. The other keys in the file are kept.

use serde_json::{Value, json};

use super::arguments::Mirror;
use super::config_file::{ConfigFile, Existing, Settings};
use super::containers::cas;

pub(super) const DIRECTORY: &str = "/etc/docker";
/// Docker's configuration file, which may contain unrelated settings.
pub(super) const FILE: &str = "daemon.json";
/// Where Docker 28 and newer look for the CA of every mirror of docker.io when they build images or use containerd's
/// image store. In other cases, and in older versions, Docker looks under the mirror's own name.
const SHARED_CA: &str = "certs.d/docker.io/trow-ca.crt";

pub(super) const MANUAL_STEPS: [&str; 3] = [
    "Docker reads this after `systemctl reload docker`",
    "Docker uses mirrors only for images of docker.io; mirrors with a path need Docker 24.0.8, 25 or newer, and an \
     older version does not start with them",
    "Docker 28 and newer may not check the certificate of docker.io itself if a mirror is plain HTTP or on loopback: \
     use mirrors with https:// if you do not trust the network to docker.io",
];

pub(super) fn files(settings: &Settings) -> Result<Vec<ConfigFile>, String> {
    if settings.authorization.is_some() {
        return Err("--user requires containerd: Docker does not support credentials for mirrors".to_owned());
    }
    if !settings.hostnames.is_empty() {
        return Err("--hostname requires containerd or CRI-O: Docker needs a host name that resolves in DNS"
            .to_owned());
    }
    if !settings.upstreams.iter().all(|upstream| upstream.is_docker()) {
        return Err("--upstream: Docker supports mirrors only for docker.io".to_owned());
    }
    let is_invalid = |mirror: &&Mirror| !mirror.tls && !mirror.is_ipv6() && !mirror.is_registry_host();
    if let Some(mirror) = settings.mirrors.iter().find(is_invalid) {
        return Err(format!(
            "--mirror {mirror}: Docker does not start with this host name in insecure-registries, so nothing was \
             written: use a DNS name of letters, digits and '-', or an IP address"
        ));
    }
    // With its classic image stores, Docker does not otherwise send the registry's name.
    let mirrors: Vec<String> =
        settings.mirrors.iter().map(|mirror| format!("{mirror}/f/docker.io")).collect();
    let plain = settings.mirrors.iter().filter(|mirror| !mirror.tls);
    let plain: Vec<&str> = plain.map(|mirror| mirror.address.as_str()).collect();
    let mut document = json!({ "registry-mirrors": mirrors });
    if !plain.is_empty() {
        document["insecure-registries"] = json!(plain);
    }
    let cas: Vec<ConfigFile> = cas(&settings.mirrors, settings).collect();
    let of_all = cas.first().map(|ca| ConfigFile::new(SHARED_CA, ca.content.clone(), Existing::Replace));
    let settings = ConfigFile::new(FILE, pretty(&document), Existing::Merge);
    Ok(cas.into_iter().chain(of_all).chain([settings]).collect())
}

/// Merges `ours` into an existing file. Mirrors are replaced, and insecure registries are combined.
///
/// # Errors
/// Fails if either is not a JSON object.
pub(super) fn merged(there: &str, ours: &str) -> Result<String, String> {
    let read = |text: &str| match serde_json::from_str(text) {
        Ok(Value::Object(object)) => Ok(object),
        Ok(_) => Err("not a JSON object".to_owned()),
        Err(error) => Err(error.to_string()),
    };
    let there = Some(there.trim_start_matches('\u{feff}').trim()).filter(|text| !text.is_empty());
    let (mut all, ours) = (read(there.unwrap_or("{}"))?, read(ours)?);
    for (key, value) in ours {
        match (all.get_mut(&key), value) {
            (Some(Value::Array(known)), Value::Array(more)) if key == "insecure-registries" => {
                for item in more {
                    if !known.contains(&item) {
                        known.push(item);
                    }
                }
            }
            (_, value) => drop(all.insert(key, value)),
        }
    }
    Ok(pretty(&Value::Object(all)))
}

fn pretty(document: &Value) -> String {
    format!("{document:#}\n")
}
