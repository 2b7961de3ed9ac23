//! Image names and commands to copy. They must work without editing.

use std::collections::BTreeSet;

use maud::{Markup, html};
use trow_api_admin::types::browse::{IMAGE, ImageLayer, ImageSummary};
use trow_api_policy::access::Verb;
use trow_api_spec::{UpstreamImage, UpstreamName};
use trow_raft_types::{Reference, RepoName};

use super::{ImageName, download};
use crate::{PageRequest, markup};

/// The maximum number of files that get a command of their own.
const FILES_MAX: usize = 4;

/// Renders the name and the usual pull command of an image or artifact, and the other commands on request.
pub(super) fn pull(visit: &PageRequest, name: &ImageName, image: &ImageSummary) -> Markup {
    if let Some(upstream) = UpstreamName::from_imported(&name.repo) {
        return pull_imported(visit, UpstreamImage { name: upstream, reference: name.reference.clone() });
    }
    let (full, commands) = (format!("{}/{}", visit.host(), name.full()), commands(visit, name, image));
    // The commands for one client belong together.
    let (usual, others) =
        commands.split_at(commands.iter().take_while(|(client, _)| *client == commands[0].0).count());
    let is_tag = matches!(name.reference, Reference::Tag(_));
    html! {
        div #pull {
            (markup::copy("Name", &full))
            @for (client, command) in usual { (markup::copy(client, command)) }
            @if image.kind == IMAGE { (docker_needs_tls(visit)) }
            @if is_tag || !others.is_empty() {
                details {
                    summary { "More ways to pull" }
                    @if is_tag { (markup::copy("By digest", &format!("{full}@{}", image.digest))) }
                    @for (client, command) in others { (markup::copy(client, command)) }
                }
            }
        }
    }
}

/// Returns the pull commands with the names of their clients, the usual client first.
fn commands(visit: &PageRequest, name: &ImageName, image: &ImageSummary) -> Vec<(&'static str, String)> {
    let (host, kind, repo) = (visit.host(), image.kind.as_str(), &name.repo);
    let full = format!("{host}/{}", name.full());
    let plain = |flag: &'static str| if visit.is_plain_http() { flag } else { "" };
    let http = plain("--plain-http ");
    let mut all = match &name.reference {
        _ if kind == IMAGE => {
            let podman = format!("podman pull {}{full}", plain("--tls-verify=false "));
            return vec![("Docker", format!("docker pull {full}")), ("Podman", podman)];
        }
        Reference::Tag(tag) if kind.contains("cncf.helm") => {
            // A tag cannot contain `+`, so Helm replaces it with `_`.
            let version = tag.as_str().replace('_', "+");
            return vec![("Helm", format!("helm pull {http}oci://{host}/{repo} --version {version}"))];
        }
        _ if kind.contains("cncf.model") => {
            vec![("modctl", format!("modctl pull {http}--extract-from-remote --extract-dir model {full}"))]
        }
        _ if kind.contains("docker.ai.") => vec![("Docker", format!("docker model pull {full}"))],
        _ => Vec::new(),
    };
    let layers: Vec<&ImageLayer> =
        image.platforms.iter().flat_map(|one| &one.inside).flat_map(|inside| &inside.layers).collect();
    // `oras pull` silently skips a layer without a title.
    if !layers.is_empty() && layers.iter().all(|layer| layer.has_title) {
        all.push(("ORAS", format!("oras pull {http}{full}")));
    } else if (1..=FILES_MAX).contains(&layers.len()) && have_distinct_names(&layers) {
        for layer in layers {
            let file = download::file_name(layer);
            all.push((
                "ORAS",
                format!("oras blob fetch {http}--output {file} {host}/{repo}@{}", layer.digest),
            ));
        }
    } else {
        all.push((
            "ORAS",
            format!("oras copy {}--to-oci-layout {full} artifact", plain("--from-plain-http ")),
        ));
    }
    all
}

/// Returns whether no file would overwrite another. Files in different directories can have the same name.
fn have_distinct_names(layers: &[&ImageLayer]) -> bool {
    layers.iter().map(|layer| download::file_name(layer)).collect::<BTreeSet<_>>().len() == layers.len()
}

/// Renders the names by which an imported upstream image is pulled.
fn pull_imported(visit: &PageRequest, image: UpstreamImage) -> Markup {
    let mark = if matches!(image.reference, Reference::Tag(_)) { ':' } else { '@' };
    let direct = format!("{}/{}{mark}{}", visit.host(), image.name.as_stored(), image.reference);
    html! {
        p.soft { "This image was imported under its upstream name. Clients that use Trow as a mirror pull it by that name." }
        (markup::copy("Name", &image.to_string()))
        (markup::copy("No mirror", &direct))
    }
}

/// Renders the commands for a first push. Returns `None` if the user has no obvious repository to push to.
pub(super) fn first_push(visit: &PageRequest) -> Option<Markup> {
    let permissions = visit.permissions();
    let mut places = permissions
        .pull_prefixes()
        .into_iter()
        .filter_map(|prefix| format!("{prefix}alpine").parse::<RepoName>().ok());
    let repo = places.find(|repo| permissions.may(Verb::Create, repo))?;
    let (host, full) = (visit.host(), format!("{}/{repo}:3", visit.host()));
    Some(html! {
        @if visit.is_logged_in() { (markup::copy("Log in", &format!("docker login {host}"))) }
        (markup::copy("Pull", "docker pull alpine:3"))
        (markup::copy("Tag", &format!("docker tag alpine:3 {full}")))
        (markup::copy("Push", &format!("docker push {full}")))
        (docker_needs_tls(visit))
    })
}

fn docker_needs_tls(visit: &PageRequest) -> Markup {
    let is_loopback = ["localhost:", "127.", "[::1]"].iter().any(|start| visit.host().starts_with(start));
    html! {
        @if visit.is_plain_http() && !is_loopback {
            p.soft { "This registry uses plain HTTP, so add its host to Docker's " code { "insecure-registries" } "." }
        }
    }
}
