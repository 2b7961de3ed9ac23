//! CRI-O, podman and skopeo: one drop-in file for `registries.conf`.
//!
//! The upstream registry remains the last fallback. These programs do not tell a mirror which registry a
//! request is for, so the mirror's path identifies it.

use std::fmt::Write as _;
use std::path::PathBuf;

use trow_api_spec::Host;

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

pub(super) fn files(settings: &Settings) -> Result<Vec<ConfigFile>, String> {
    if settings.authorization.is_some() {
        return Err("--user requires containerd: for CRI-O and podman, run `podman login --authfile FILE MIRROR` and \
            set global_auth_file in crio.conf"
            .to_owned());
    }
    let mut text = settings.heading.clone();
    for upstream in &settings.upstreams {
        let Upstream::Named { host, plain } = upstream else {
            return Err(
                "--upstream _default requires containerd: CRI-O and podman only mirror registries that are listed \
                 explicitly"
                    .to_owned(),
            );
        };
        let _ = write!(text, "\n[[registry]]\nprefix = \"{host}\"\nlocation = \"{host}\"\n");
        if *plain {
            text.push_str("insecure = true\n");
        }
        // A path cannot contain a colon.
        let path = host.to_string().replace(':', "__");
        for mirror in &settings.mirrors {
            let _ = write!(text, "\n[[registry.mirror]]\nlocation = \"{}/f/{path}\"\n", mirror.address);
            if !mirror.tls {
                text.push_str("insecure = true\n");
            }
        }
    }
    for host in &settings.hostnames {
        own(&mut text, host, &settings.mirrors);
    }
    let conf = ConfigFile::new(format!("registries.conf.d/{CONF}"), text, Existing::ReplaceOwn);
    Ok(cas(settings).chain([conf]).collect())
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
pub(super) fn cas(settings: &Settings) -> impl Iterator<Item = ConfigFile> {
    let ca_of = |address: &str, pem: &String| {
        ConfigFile::new(
            PathBuf::from("certs.d").join(address).join("trow-ca.crt"),
            pem.clone(),
            Existing::Replace,
        )
    };
    let tls = settings.mirrors.iter().filter(|mirror| mirror.tls);
    tls.filter_map(move |mirror| Some(ca_of(&mirror.address, settings.ca.as_ref()?)))
}
