//! CRI-O, podman and skopeo: one drop-in file for `registries.conf`.
//!
//! The upstream registry remains the last fallback. These programs do not tell a mirror which registry a
//! request is for, so the mirror's path identifies it.

use std::fmt::Write as _;
use std::path::PathBuf;

use trow_api_spec::Host;
use trow_api_spec::reference::is_registry_host;

use super::arguments::{Mirror, Upstream};
use super::config_file::{ConfigFile, Existing, Settings};

pub(super) const DIRECTORY: &str = "/etc/containers";

/// The name of the file, in `registries.conf.d`.
pub(super) const CONF: &str = "50-trow.conf";

pub(super) const MANUAL_STEPS: [&str; 2] = [
    "podman and skopeo read these files each time; CRI-O reads them after `systemctl reload crio`",
    "if registries.conf or another file in /etc/containers/registries.conf.d configures the same registry, the file \
     whose name sorts last takes precedence",
];

/// The caveat for `--hostname`. The runtime discards credentials when it rewrites the host of an image.
pub(super) const HOSTNAME_CREDENTIALS: &str = "for --hostname, CRI-O sends neither pull secrets (imagePullSecrets) nor \
    the kubelet's credentials: to pull private images, put credentials for the mirror's address in global_auth_file, \
    or name images by a host that resolves in DNS";

pub(super) fn files(settings: &Settings) -> Result<Vec<ConfigFile>, String> {
    if settings.authorization.is_some() {
        return Err("--user requires containerd: for CRI-O and podman, run `podman login --authfile FILE MIRROR` and \
            set global_auth_file in crio.conf"
            .to_owned());
    }
    let mirrors: Vec<Mirror> = settings.mirrors.iter().map(location).collect::<Result<_, _>>()?;
    let mut text = settings.heading.clone();
    for upstream in &settings.upstreams {
        let Upstream::Named { host, plain } = upstream else {
            return Err(
                "--upstream _default requires containerd: CRI-O and podman only mirror registries that are listed \
                 explicitly"
                    .to_owned(),
            );
        };
        // The runtime rejects all of its configuration if one location is listed as both secure and insecure.
        let conflicts = |last: &Mirror| last.address == host.as_str() && last.tls == *plain;
        if !settings.hostnames.is_empty() && mirrors.last().is_some_and(conflicts) {
            return Err(format!(
                "--upstream {host} is also a --mirror with another scheme: remove one of them"
            ));
        }
        let _ = write!(text, "\n[[registry]]\nprefix = \"{host}\"\nlocation = \"{host}\"\n");
        if *plain {
            text.push_str("insecure = true\n");
        }
        // A path cannot contain a colon.
        let path = host.to_string().replace(':', "__");
        for mirror in &mirrors {
            let _ = write!(text, "\n[[registry.mirror]]\nlocation = \"{}/f/{path}\"\n", mirror.address);
            if !mirror.tls {
                text.push_str("insecure = true\n");
            }
        }
    }
    for host in &settings.hostnames {
        own(&mut text, host, &mirrors);
    }
    let conf = ConfigFile::new(format!("registries.conf.d/{CONF}"), text, Existing::ReplaceOwn);
    Ok(cas(&mirrors, settings).chain([conf]).collect())
}

/// Returns the mirror as the start of an image name. With an invalid one, every pull from the upstream would fail.
fn location(mirror: &Mirror) -> Result<Mirror, String> {
    if !mirror.is_registry_host() {
        let what = if mirror.is_ipv6() { "an IPv6 address" } else { "this host name" };
        return Err(format!(
            "--mirror {mirror}: CRI-O, podman and skopeo do not accept {what} as a mirror, so nothing was written: use \
             a DNS name of letters, digits and '-', or an IPv4 address"
        ));
    }
    // A first component without a dot or a port would be taken for a namespace on Docker Hub.
    let is_host = is_registry_host(&mirror.address);
    let port = if mirror.tls { 443 } else { 80 };
    let address = if is_host { mirror.address.clone() } else { format!("{}:{port}", mirror.address) };
    Ok(Mirror { address, tls: mirror.tls })
}

/// Adds a host whose images exist only in Trow. The last mirror acts as the registry, after the others.
fn own(text: &mut String, host: &Host, mirrors: &[Mirror]) {
    let Some((last, others)) = mirrors.split_last() else { return };
    let insecure = |mirror: &Mirror| if mirror.tls { "" } else { "insecure = true\n" };
    let _ = write!(
        text,
        "\n[[registry]]\nprefix = \"{host}\"\nlocation = \"{}\"\n{}",
        last.address,
        insecure(last)
    );
    for mirror in others {
        let _ =
            write!(text, "\n[[registry.mirror]]\nlocation = \"{}\"\n{}", mirror.address, insecure(mirror));
    }
}

/// Returns a CA file for each TLS mirror. Docker uses the same locations.
pub(super) fn cas(mirrors: &[Mirror], settings: &Settings) -> impl Iterator<Item = ConfigFile> {
    let ca_of = |address: &str, pem: &String| {
        ConfigFile::new(
            PathBuf::from("certs.d").join(address).join("trow-ca.crt"),
            pem.clone(),
            Existing::Replace,
        )
    };
    let tls = mirrors.iter().filter(|mirror| mirror.tls);
    tls.filter_map(move |mirror| Some(ca_of(&mirror.address, settings.ca.as_ref()?)))
}
