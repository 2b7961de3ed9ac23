//! `trow node-config`: generates the files that make container runtimes pull through this registry.
//!
//! It restarts nothing, and contacts no server except the Kubernetes API when `--follow --daemonset` exits.
//! Without `--write`, it prints the files that it would write.

mod arguments;
mod config_file;
mod containerd;
mod containers;
mod docker;
mod follow;
mod write;

use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use futures::StreamExt as _;
use serde::Serialize;
use trow_api_oci::auth::mirror;
use trow_api_spec::Host;
use trow_cli::client::block_on;
use trow_cli::failure::Failure;
use trow_cli::output::{Output, note, print, print_json, print_line};
use trow_kubernetes::{DaemonSetName, MIRROR_SECRET, OwnDaemonSet};
use trow_tls::{pem, trusted_certificates};

use arguments::{Mirror, Upstream};
use config_file::{ConfigFile, Settings};
use follow::{ContainerdConfig, Follow};
use write::{Unmanaged, WrittenFile};

/// The default upstream registries, which most clusters pull from.
const UPSTREAMS: [&str; 7] =
    ["docker.io", "quay.io", "ghcr.io", "registry.k8s.io", "gcr.io", "mcr.microsoft.com", "public.ecr.aws"];

const EXAMPLES: &str = "\
Examples, to run on each machine that pulls images:

  trow node-config containerd --mirror http://10.0.0.11:5000,http://10.0.0.12:5000 \\
      --write /etc/containerd/certs.d
  trow node-config crio --mirror https://trow.example.com --ca ca.crt --write /etc/containers
  trow node-config docker --mirror http://10.0.0.11:5000 --write /etc/docker --force

The command prints any remaining manual steps. See docs/guides/registry-mirror.md for more.";

/// `trow node-config`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct NodeConfig {
    /// Container runtime to configure
    runtime: Runtime,
    /// URL of Trow as seen from this host, without a path; repeat it to add fallbacks
    #[arg(long, value_name = "URL", value_delimiter = ',', default_value = "http://127.0.0.1:5000")]
    mirror: Vec<Mirror>,
    /// Upstream registry to mirror; use http://HOST without TLS, or _default for all others (containerd only) [default:
    /// docker.io, quay.io, ghcr.io, registry.k8s.io, gcr.io, mcr.microsoft.com, public.ecr.aws]
    #[arg(long, value_name = "HOST", value_delimiter = ',')]
    upstream: Vec<Upstream>,
    /// Upstream registry that containerd pulls only through Trow, without falling back to it; implies --upstream for it
    #[arg(long, value_name = "HOST", value_delimiter = ',')]
    strict: Vec<Upstream>,
    /// Host name for images pushed to Trow; it is routed to --mirror and needs no DNS record
    #[arg(long = "hostname", alias = "own", value_name = "HOST", value_delimiter = ',')]
    own: Vec<Host>,
    /// PEM file with the CA of the mirrors' certificates
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
    /// Username that containerd uses for the mirrors
    #[arg(long, value_name = "NAME", requires = "password_file")]
    user: Option<String>,
    /// File containing the user's password
    #[arg(long, value_name = "FILE", requires = "user")]
    password_file: Option<PathBuf>,
    /// Write the files to this directory instead of printing them, usually /etc/containerd/certs.d, /etc/containers or
    /// /etc/docker
    #[arg(long, value_name = "DIR")]
    write: Option<PathBuf>,
    /// Overwrite files that this command did not create; other settings in daemon.json are kept
    #[arg(long, requires = "write")]
    force: bool,
    /// Skip files that this command did not create, and write the others
    #[arg(long = "keep-unmanaged", alias = "keep-foreign", requires = "write", conflicts_with = "force")]
    keep_foreign: bool,
    /// Keep running and rewrite the files when they change; unmanaged files are skipped
    #[arg(long, requires = "write", conflicts_with = "force")]
    follow: bool,
    /// DaemonSet that runs this command; the files are removed on exit if it has been deleted
    #[arg(long, value_name = "NAMESPACE/NAME", requires = "follow")]
    daemonset: Option<DaemonSetName>,
    /// Path of containerd's config.toml, used to warn if config_path is not set correctly
    #[arg(long, value_name = "FILE", requires = "follow")]
    containerd_config: Option<PathBuf>,
    /// Path of the --write directory on the host, if this command runs in a container; used with --containerd-config
    #[arg(long, value_name = "DIR", env = "TROW_HOST_DIR")]
    host_dir: Option<PathBuf>,
    /// Output format
    #[arg(long, short, default_value = "table")]
    output: Output,
}

/// The program that pulls images.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Runtime {
    /// A hosts.toml for each upstream
    Containerd,
    /// registries.conf, also used by podman and skopeo
    #[value(alias = "podman")]
    Crio,
    /// daemon.json, for docker.io only
    Docker,
}

impl Runtime {
    /// Returns the runtime's configuration directory.
    fn directory(self) -> &'static Path {
        Path::new(match self {
            Runtime::Containerd => containerd::DIRECTORY,
            Runtime::Crio => containers::DIRECTORY,
            Runtime::Docker => docker::DIRECTORY,
        })
    }

    fn files(self, settings: &Settings) -> Result<Vec<ConfigFile>, String> {
        match self {
            Runtime::Containerd => Ok(containerd::files(settings)),
            Runtime::Crio => containers::files(settings),
            Runtime::Docker => docker::files(settings),
        }
    }

    /// Returns the remaining manual steps and caveats.
    fn manual_steps(self, settings: &Settings) -> Vec<&'static str> {
        match self {
            Runtime::Containerd => {
                let strict = (!settings.strict.is_empty()).then_some(containerd::STRICT_WARNING);
                containerd::MANUAL_STEPS.into_iter().chain(strict).collect()
            }
            Runtime::Crio => {
                let credentials =
                    (!settings.hostnames.is_empty()).then_some(containers::HOSTNAME_CREDENTIALS);
                containers::MANUAL_STEPS.into_iter().chain(credentials).collect()
            }
            Runtime::Docker => docker::MANUAL_STEPS.to_vec(),
        }
    }
}

/// The JSON output.
#[derive(Debug, Serialize)]
struct ConfigReport<'a> {
    files: Vec<FileReport>,
    to_do: &'a [&'a str],
}

#[derive(Debug, Serialize)]
struct FileReport {
    path: PathBuf,
    content: String,
    /// Whether the file changed; only with `--write`.
    #[serde(skip_serializing_if = "Option::is_none")]
    written: Option<bool>,
}

impl NodeConfig {
    pub(super) fn run(self) -> Result<(), Failure> {
        let settings = self.settings()?;
        let files = self.runtime.files(&settings).map_err(|why| {
            if let (Some(dir), Some(daemonset)) = (&self.write, &self.daemonset) {
                follow::remove_broken(dir, daemonset);
            }
            Failure::Usage(why)
        })?;
        let to_do = &self.runtime.manual_steps(&settings);
        match self.write {
            Some(dir) if self.follow => {
                let containerd_config =
                    self.containerd_config.map(|file| ContainerdConfig::new(file, &dir, self.host_dir));
                block_on(async {
                    let daemonset = match self.daemonset {
                        Some(daemonset) => Some(OwnDaemonSet::of_pod(daemonset).await.map_err(|error| {
                            let needs = "requires a Pod with a mounted service account token";
                            Failure::Usage(format!("--daemonset: {needs}: {error:#}"))
                        })?),
                        None => None,
                    };
                    // A readable configuration is checked, and gets a warning only if it needs a change.
                    if !containerd_config.as_ref().is_some_and(ContainerdConfig::exists) {
                        to_do.iter().for_each(|what| note(what));
                    }
                    let follow = Follow { dir, files, containerd_config, daemonset };
                    let name =
                        std::env::var(MIRROR_SECRET).ok().filter(|_| self.runtime == Runtime::Containerd);
                    let secrets = name
                        .zip(follow.daemonset.as_ref())
                        .map(|(name, own)| own.secrets(name.rsplit('/').next().unwrap_or_default()));
                    let with_secret = move |secret: Option<String>| {
                        let authorization =
                            secret.map(|secret| config_file::authorization(mirror::USER, &secret));
                        containerd::files(&Settings { authorization, ..settings.clone() })
                    };
                    follow.run(secrets.map(|secrets| secrets.map(with_secret).boxed())).await
                })
            }
            None => {
                let at = self.runtime.directory();
                let files = files.into_iter().map(|file| (at.join(file.path), file.content, None));
                show(self.output, files.collect(), to_do)
            }
            Some(dir) => {
                let foreign = match (self.force, self.keep_foreign) {
                    (true, _) => Unmanaged::Overwrite,
                    (_, true) => Unmanaged::Keep,
                    _ => Unmanaged::Fail,
                };
                let written = write::all(&dir, files, foreign).map_err(Failure::Failed)?;
                for path in &written.unmanaged {
                    note(&format_args!("skipped {}, which this command did not create", path.display()));
                }
                let files = written
                    .files
                    .into_iter()
                    .map(|WrittenFile { path, content, changed }| (path, content, Some(changed)));
                show(self.output, files.collect(), to_do)
            }
        }
    }

    fn settings(&self) -> Result<Settings, Failure> {
        if self.follow && self.runtime == Runtime::Docker {
            return Err(Failure::Usage("--follow requires containerd or CRI-O".to_owned()));
        }
        if !self.strict.is_empty() && self.runtime != Runtime::Containerd {
            return Err(Failure::Usage("--strict requires containerd".to_owned()));
        }
        let mut upstreams: Vec<Upstream> = match self.upstream.is_empty() {
            true => {
                UPSTREAMS.iter().map(|host| host.parse()).collect::<Result<_, _>>().map_err(Failure::Usage)?
            }
            false => self.upstream.clone(),
        };
        for strict in &self.strict {
            if !upstreams.iter().any(|upstream| upstream.host() == strict.host()) {
                upstreams.push(strict.clone());
            }
        }
        // Only the certificates are written, in a form that every runtime parses. The file may also have a key.
        let ca = self.ca.as_deref().map(trusted_certificates::read).transpose();
        let ca = ca.map_err(|why| Failure::Usage(format!("--ca {why}")))?.as_deref().map(pem::encode);
        let authorization = match (&self.user, &self.password_file) {
            (Some(user), Some(file)) => {
                let password = std::fs::read_to_string(file).map_err(|error| {
                    Failure::Usage(format!("--password-file {}: {error}", file.display()))
                })?;
                Some(config_file::authorization(user, password.trim_start_matches('\u{feff}').trim()))
            }
            _ => None,
        };
        let upstreams =
            for_runtime(self.runtime, one_per_host(deduplicate(upstreams)), self.upstream.is_empty());
        let own = deduplicate(self.own.clone());
        let is_own =
            |upstream: &&Upstream| matches!(upstream, Upstream::Named { host, .. } if own.contains(host));
        if let Some(upstream @ Upstream::Named { host, .. }) = upstreams.iter().find(is_own) {
            let flag = if self.strict.contains(upstream) { "--strict" } else { "--upstream" };
            return Err(Failure::Usage(format!("{host} cannot be passed to both --hostname and {flag}")));
        }
        let keeper = self.daemonset.as_ref().map(ToString::to_string);
        let heading = config_file::heading(keeper.as_deref());
        // containerd ignores a file that lists a mirror twice.
        let mirrors = deduplicate(self.mirror.clone());
        Ok(Settings {
            mirrors,
            upstreams,
            strict: self.strict.clone(),
            hostnames: own,
            ca,
            authorization,
            heading,
        })
    }
}

/// Removes duplicates, keeping the first occurrence.
fn deduplicate<T: PartialEq>(registries: Vec<T>) -> Vec<T> {
    let mut seen = Vec::new();
    for registry in registries {
        if !seen.contains(&registry) {
            seen.push(registry);
        }
    }
    seen
}

/// Keeps the later entry of a registry that is listed both with and without `http://`. CRI-O rejects both together.
fn one_per_host(mut upstreams: Vec<Upstream>) -> Vec<Upstream> {
    for upstream in upstreams.clone().into_iter().rev() {
        let Upstream::Named { host, plain } = &upstream else { continue };
        let twin = Upstream::Named { host: host.clone(), plain: !plain };
        if upstreams.contains(&upstream) && upstreams.contains(&twin) {
            note(&format_args!(
                "warning: --upstream lists {host} with and without http://, so the last one is used"
            ));
            upstreams.retain(|other| *other != twin);
        }
    }
    upstreams
}

/// Reduces the default list to docker.io for Docker, which mirrors nothing else. Explicit upstreams are kept,
/// and cause an error later.
fn for_runtime(runtime: Runtime, mut upstreams: Vec<Upstream>, by_default: bool) -> Vec<Upstream> {
    if runtime == Runtime::Docker && by_default {
        upstreams.retain(Upstream::is_docker);
    }
    upstreams
}

/// Prints the files. For a single file, standard output is exactly its content, so that it can be redirected.
fn show(output: Output, files: Vec<(PathBuf, String, Option<bool>)>, to_do: &[&str]) -> Result<(), Failure> {
    if output == Output::Json {
        let file = |(path, content, written)| FileReport { path, content, written };
        return print_json(&ConfigReport { files: files.into_iter().map(file).collect(), to_do });
    }
    match files.as_slice() {
        [(path, content, None)] => {
            note(&format_args!("save this as {}", path.display()));
            print(content.as_bytes())?;
        }
        files => {
            for (index, (path, content, written)) in files.iter().enumerate() {
                let path = path.display();
                match written {
                    None => {
                        let gap = if index == 0 { "" } else { "\n" };
                        print(format!("{gap}# {path}\n{content}").as_bytes())?;
                    }
                    Some(true) => print_line(&format!("wrote      {path}"))?,
                    Some(false) => print_line(&format!("unchanged  {path}"))?,
                }
            }
        }
    }
    to_do.iter().for_each(|what| note(what));
    Ok(())
}

#[cfg(test)]
mod tests;
