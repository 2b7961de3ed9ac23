//! `trow cache`: manages the pull-through cache.

pub(crate) mod check;

use std::collections::{HashMap, HashSet};

use clap::{Args, Subcommand};
use trow_api_admin::client::IntoCall;
use trow_api_admin::endpoint::Json;
use trow_api_admin::endpoints::cache::{ListCachedImages, PinImage, PurgeCache, UnpinImage};
use trow_api_admin::text::{human_bytes, human_duration, pluralize};
use trow_api_admin::types::cache::{CachePurgeResponse, CachedImage, CachedImageList, PinResponse};
use trow_api_spec::{Host, UpstreamImage};

use super::client::{Client, block_on};
use super::common::Common;
use super::failure::Failure;
use super::output::{Output, print_json, print_line};
use super::table::Table;

/// How many characters of a digest the table shows.
const DIGEST_SHOWN: usize = 19;

/// `trow cache`.
#[derive(Debug, Subcommand)]
pub enum Cache {
    /// List cached images, the nodes that store them, and pins
    List {
        /// Filter by upstream registry
        #[arg(long, value_name = "HOST")]
        host: Option<Host>,
        #[command(flatten)]
        common: Common,
    },
    /// List the upstream images in use that could not be pulled during an outage; exits with 1 if there are any
    Check {
        #[command(flatten)]
        common: Common,
    },
    /// Protect an image from eviction; this does not fetch it
    Pin {
        /// Image reference, such as nginx, quay.io/org/app:1.2 or registry.k8s.io/pause@sha256:…
        image: UpstreamImage,
        #[command(flatten)]
        common: Common,
    },
    /// Allow a pinned image to be evicted again
    Unpin {
        /// Image reference, exactly as it was pinned
        image: UpstreamImage,
        #[command(flatten)]
        common: Common,
    },
    /// Remove images from the cache, except pinned ones
    Purge {
        #[command(flatten)]
        images: Selection,
        #[command(flatten)]
        common: Common,
    },
}

/// Which images to purge: one of the three.
#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub struct Selection {
    /// Purge this image and all tags that point to it
    image: Option<UpstreamImage>,
    /// Purge all images from this upstream registry
    #[arg(long, value_name = "HOST")]
    host: Option<Host>,
    /// Purge the whole cache
    #[arg(long)]
    all: bool,
}

impl Cache {
    pub(crate) fn run(self) -> Result<(), Failure> {
        match self {
            Cache::List { host, common } => list(host.as_ref(), &common),
            Cache::Check { common } => check::run(&common),
            Cache::Pin { image, common } => pin(PinImage { image: image.to_string() }, &common),
            Cache::Unpin { image, common } => pin(UnpinImage { image: image.to_string() }, &common),
            Cache::Purge { images, common } => purge(&images, &common),
        }
    }
}

fn list(host: Option<&Host>, common: &Common) -> Result<(), Failure> {
    let client = common.server.client()?;
    let all = block_on(async {
        let mut all = CachedImageList::default();
        loop {
            let host = host.map(ToString::to_string);
            let page =
                client.call(ListCachedImages { host, after: all.next.take(), ..Default::default() }).await?;
            all.images.extend(page.images);
            all.pins.extend(page.pins);
            all.next = page.next;
            if all.next.is_none() {
                return Ok(all);
            }
        }
    })?;
    match common.output {
        Output::Json => print_json(&all),
        Output::Table => print_line(&format_list(&all)),
    }
}

fn pin(call: impl IntoCall<Response = Json<PinResponse>>, common: &Common) -> Result<(), Failure> {
    let done = common.call(call)?;
    match common.output {
        Output::Json => print_json(&done),
        Output::Table if done.pinned => print_line(&format!("{} is pinned", done.image)),
        Output::Table => print_line(&format!("{} is no longer pinned", done.image)),
    }
}

fn purge(images: &Selection, common: &Common) -> Result<(), Failure> {
    let client = common.server.client()?;
    let done = block_on(purge_all(&client, images))?;
    match common.output {
        Output::Json => print_json(&done),
        Output::Table => {
            let left = match done.pinned {
                0 => String::new(),
                left => format!("; {} kept because of pins", pluralize(left, "manifest")),
            };
            print_line(&format!("{} purged{left}", pluralize(done.dropped, "manifest")))
        }
    }
}

/// Repeats the request until the purge is complete, since each one purges a limited number of manifests.
async fn purge_all(client: &Client, images: &Selection) -> Result<CachePurgeResponse, Failure> {
    let mut all = CachePurgeResponse::default();
    loop {
        let request = PurgeCache {
            image: images.image.as_ref().map(ToString::to_string),
            host: images.host.as_ref().map(ToString::to_string),
            all: images.all,
            after: all.next.take(),
        };
        let part = client.call(request).await?;
        all.dropped += part.dropped;
        all.pinned += part.pinned;
        all.log_id = part.log_id.or(all.log_id);
        all.next = part.next;
        if all.next.is_none() {
            return Ok(all);
        }
    }
}

fn format_list(all: &CachedImageList) -> String {
    let mut table =
        Table::new(["REPOSITORY", "TAG", "DIGEST", "SIZE", "CACHED", "NODES", "PINNED", "IDLE", "RECORDED"])
            .times(&["RECORDED"])
            .droppable(&["RECORDED", "NODES", "SIZE", "IDLE"]);
    for image in &with_platforms(&all.images) {
        let size = |bytes| if image.blobs == 0 { "-".to_owned() } else { human_bytes(bytes) };
        table.row([
            image.repository.clone(),
            if image.tags.is_empty() { "-".to_owned() } else { image.tags.join(",") },
            image.digest.chars().take(DIGEST_SHOWN).collect(),
            size(image.size),
            size(image.cached_bytes),
            nodes(image),
            if image.pinned { "yes" } else { "no" }.to_owned(),
            human_duration(image.unused_ms),
            image.pushed_at.clone().unwrap_or_else(|| "-".to_owned()),
        ]);
    }
    let mut text = match all.images.is_empty() {
        true => "the cache is empty".to_owned(),
        false => table.to_string(),
    };
    if !all.pins.is_empty() {
        text.push_str(&format!("\n\npins  {}", all.pins.join("\n      ")));
    }
    text
}

/// Adds the sizes of an index's cached platforms to its row. They keep a row only if they have a tag or pin of their own.
fn with_platforms(manifests: &[CachedImage]) -> Vec<CachedImage> {
    let by_name: HashMap<_, _> = manifests.iter().map(|one| ((&one.repository, &one.digest), one)).collect();
    let (mut images, mut merged) = (Vec::new(), HashSet::new());
    for one in manifests {
        let mut image = one.clone();
        for child in one.children.iter().filter_map(|digest| by_name.get(&(&one.repository, digest))) {
            image.blobs += child.blobs;
            image.size = image.size.saturating_add(child.size);
            image.cached_bytes = image.cached_bytes.saturating_add(child.cached_bytes);
            for part in &child.nodes {
                match image.nodes.iter_mut().find(|node| node.node == part.node) {
                    Some(node) => node.bytes = node.bytes.saturating_add(part.bytes),
                    None => image.nodes.push(part.clone()),
                }
            }
            if child.tags.is_empty() && child.children.is_empty() && (one.pinned || !child.pinned) {
                merged.insert((&child.repository, &child.digest));
            }
        }
        images.push(image);
    }
    images.retain(|image| !merged.contains(&(&image.repository, &image.digest)));
    images
}

/// Lists the nodes that cache the image, with a size for those that have only part of it.
fn nodes(image: &CachedImage) -> String {
    let nodes = image.nodes.iter().map(|node| {
        let name = node.node.as_deref().unwrap_or("(unknown)");
        if node.bytes == image.size {
            name.to_owned()
        } else {
            format!("{name} ({})", human_bytes(node.bytes))
        }
    });
    let nodes: Vec<String> = nodes.collect();
    if nodes.is_empty() { "-".to_owned() } else { nodes.join(", ") }
}

#[cfg(test)]
mod tests {
    use trow_api_admin::types::cache::NodeCachedBytes;

    use super::*;

    #[test]
    fn a_list_shows_who_has_how_much_and_what_is_pinned() {
        let digest = format!("sha256:{}", "ab".repeat(32));
        let held = |node: &str, bytes| NodeCachedBytes { node: Some(node.to_owned()), bytes };
        let layers = CachedImage {
            repository: "docker.io/library/nginx".to_owned(),
            tags: vec!["1".to_owned(), "1.27".to_owned()],
            digest: digest.clone(),
            media_type: "m".to_owned(),
            children: vec![],
            blobs: 2,
            size: 2048,
            cached_bytes: 2048,
            nodes: vec![held("n1", 2048), held("n3", 512)],
            pinned: true,
            pushed_at: Some("2026-01-02T03:04:05Z".to_owned()),
            unused_ms: 61_000,
        };
        let index = CachedImage {
            tags: vec![],
            blobs: 0,
            size: 0,
            cached_bytes: 0,
            nodes: vec![],
            pinned: false,
            pushed_at: None,
            ..layers.clone()
        };
        let all = CachedImageList {
            stale: false,
            images: vec![layers, index],
            pins: vec!["docker.io/library/nginx:1".to_owned(), "quay.io/a:2".to_owned()],
            next: None,
        };
        assert_eq!(
            format_list(&all),
            "\
REPOSITORY               TAG     DIGEST               SIZE     CACHED   NODES           PINNED  IDLE       RECORDED
docker.io/library/nginx  1,1.27  sha256:abababababab  2.0 KiB  2.0 KiB  n1, n3 (512 B)  yes     1 min 1 s  2026-01-02T03:04:05Z
docker.io/library/nginx  -       sha256:abababababab  -        -        -               no      1 min 1 s  -

pins  docker.io/library/nginx:1
      quay.io/a:2"
        );
        assert_eq!(format_list(&CachedImageList::default()), "the cache is empty");

        let platform =
            CachedImage { tags: vec![], pinned: false, digest: "child".to_owned(), ..all.images[0].clone() };
        let index = CachedImage {
            tags: vec!["1".to_owned()],
            children: vec![platform.digest.clone()],
            ..all.images[1].clone()
        };
        let [image] = &with_platforms(&[platform, index])[..] else {
            panic!("an index and its platform are one image")
        };
        assert_eq!((&image.tags[0][..], image.size, image.nodes.len()), ("1", 2048, 2));
    }
}
