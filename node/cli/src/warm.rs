//! `trow warm`: prefetches images into the pull-through cache, or onto every node.

mod running;

use std::collections::BTreeMap;
use std::str::FromStr;
use std::time::Duration;

use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use serde::Serialize;
use trow_api_admin::client::Call;
use trow_api_admin::endpoints::cache::WarmCache;
use trow_api_admin::text::{human_bytes, pluralize};
use trow_api_admin::types::platform::Platform;
use trow_api_admin::types::warm::{WarmEvent, WarmRequest};
use trow_api_spec::{InvalidImage, UpstreamImage};

use super::client::{Client, Server, block_on};
use super::failure::Failure;
use super::output::{Output, print_json, print_line};
use super::table::Table;

const EXAMPLES: &str = "\
Examples:

  trow warm nginx:1.29 quay.io/org/app:v1
  trow warm --platform linux/amd64 --platform linux/arm64 registry.k8s.io/pause:3.10
  trow warm --all-nodes team/app:v2 nginx:1.29
  trow warm --running

If an image fails, the others are still cached and the exit code is 1. Use `trow cache list` to see cached images \
and `trow cache pin` to protect them from eviction.";

/// `trow warm`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Warm {
    /// Image reference, such as nginx, quay.io/org/app:1.2 or registry.k8s.io/pause@sha256:…
    #[arg(required_unless_present = "running", value_name = "IMAGE")]
    images: Vec<Image>,
    /// Fetch the images that `trow cache check` lists, for the platforms that need them
    #[arg(long, conflicts_with_all = ["images", "platform", "all_platforms", "all_nodes"])]
    running: bool,
    /// Platform to fetch from a multi-platform image (repeatable) [default: the server's platform]
    #[arg(long, value_name = "OS/ARCH", conflicts_with = "all_platforms")]
    platform: Vec<Platform>,
    /// Fetch all platforms
    #[arg(long)]
    all_platforms: bool,
    /// Put the images on every Trow node ahead of a rollout; also accepts pushed images, such as team/app:v2
    #[arg(long)]
    all_nodes: bool,
    /// Output format
    #[arg(long, short, default_value = "table")]
    output: Output,
    #[command(flatten)]
    server: Server,
}

/// A valid image reference.
#[derive(Clone, Debug)]
struct Image {
    /// The reference as written. Only the server knows whether it names a pushed image.
    written: String,
    upstream: UpstreamImage,
}

impl FromStr for Image {
    type Err = InvalidImage;

    fn from_str(text: &str) -> Result<Image, InvalidImage> {
        Ok(Image { written: text.to_owned(), upstream: text.parse()? })
    }
}

/// The result for one image.
#[derive(Debug, Default, Serialize)]
struct Row {
    image: String,
    digest: Option<String>,
    blobs: u64,
    bytes: u64,
    /// The reason that the image may be older than the upstream one.
    stale: Option<String>,
    error: Option<String>,
}

#[derive(Debug, Serialize)]
struct WarmReport<'a> {
    images: &'a [Row],
}

struct Progress {
    bar: ProgressBar,
    /// The received and total bytes of each image.
    images: BTreeMap<String, (u64, u64)>,
}

impl Progress {
    fn new() -> Self {
        let bar = ProgressBar::new(0);
        let form = "{msg} {wide_bar} {binary_bytes} of {binary_total_bytes}, {binary_bytes_per_sec}";
        if let Ok(style) = ProgressStyle::with_template(form) {
            bar.set_style(style);
        }
        bar.enable_steady_tick(Duration::from_millis(200));
        Progress { bar, images: BTreeMap::new() }
    }

    fn note(&mut self, event: &WarmEvent) {
        match event {
            WarmEvent::Found { image, bytes, .. } => self.images.entry(image.clone()).or_default().1 = *bytes,
            WarmEvent::Progress { image, bytes } => self.images.entry(image.clone()).or_default().0 = *bytes,
            WarmEvent::Done { image, bytes, .. } => drop(self.images.insert(image.clone(), (*bytes, *bytes))),
            WarmEvent::Failed { image, .. } => drop(self.images.remove(image)),
        }
        self.bar.set_length(self.images.values().map(|image| image.1).fold(0, u64::saturating_add));
        self.bar.set_position(self.images.values().map(|image| image.0).fold(0, u64::saturating_add));
        self.bar.set_message(pluralize(self.images.len() as u64, "image"));
    }
}

impl Warm {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let client = self.server.client()?;
        if self.running {
            return running::run(&client, self.output);
        }
        let name =
            |image: &Image| if self.all_nodes { image.written.clone() } else { image.upstream.to_string() };
        let request = WarmRequest {
            images: self.images.iter().map(name).collect(),
            all_nodes: self.all_nodes,
            platforms: self.platform.iter().map(ToString::to_string).collect(),
            all_platforms: self.all_platforms,
        };
        report(&warm(&client, &request)?, self.output)
    }
}

/// Sends the request, and returns the result for each image.
fn warm(client: &Client, request: &WarmRequest) -> Result<Vec<Row>, Failure> {
    let mut progress = Progress::new();
    let mut rows: Vec<Row> =
        request.images.iter().map(|image| Row { image: image.clone(), ..Row::default() }).collect();
    let on_event = |event: WarmEvent| {
        progress.note(&event);
        record(&mut rows, event);
    };
    let ended = block_on(async { Ok(client.lines(Call::json(WarmCache {}, request), on_event).await?) });
    progress.bar.finish_and_clear();
    ended?;
    // The response ends early if the server stops.
    for row in rows.iter_mut().filter(|row| row.digest.is_none() && row.error.is_none()) {
        row.error = Some("the server closed the connection".to_owned());
    }
    Ok(rows)
}

/// Prints the results, and fails if an image has failed.
fn report(rows: &[Row], output: Output) -> Result<(), Failure> {
    match output {
        Output::Json => print_json(&WarmReport { images: rows })?,
        Output::Table if rows.is_empty() => {}
        Output::Table => print_line(&table(rows).to_string())?,
    }
    let failed: Vec<&str> =
        rows.iter().filter(|row| row.error.is_some()).map(|row| row.image.as_str()).collect();
    if failed.is_empty() {
        return Ok(());
    }
    let count = pluralize(rows.len() as u64, "image");
    Err(Failure::Failed(format!("{} of {count} failed: {}", failed.len(), failed.join(", "))))
}

/// Records the final result of an image in its row.
fn record(rows: &mut [Row], event: WarmEvent) {
    let (name, done) = match event {
        WarmEvent::Done { image, digest, blobs, bytes, stale } => {
            (image, Row { digest: Some(digest), blobs, bytes, stale, ..Row::default() })
        }
        WarmEvent::Failed { image, error } => (image, Row { error: Some(error), ..Row::default() }),
        WarmEvent::Found { .. } | WarmEvent::Progress { .. } => return,
    };
    // An image that was specified twice has two rows and two results.
    let open = |row: &&mut Row| row.image == name && row.digest.is_none() && row.error.is_none();
    if let Some(row) = rows.iter_mut().find(open) {
        *row = Row { image: name, ..done };
    }
}

fn table(rows: &[Row]) -> Table {
    // The last column also has the failures.
    let mut table =
        Table::new(["IMAGE", "BLOBS", "SIZE", "DIGEST"]).digests(&["DIGEST"]).droppable(&["BLOBS"]);
    for row in rows {
        let failed = row.error.as_ref().map(|error| format!("FAILED: {error}"));
        let stale = row.stale.as_ref().map(|why| format!(" (stale: {why})")).unwrap_or_default();
        let done = row.digest.clone().unwrap_or_default() + &stale;
        let figures = |text: String| if failed.is_some() { "-".to_owned() } else { text };
        table.row([
            row.image.clone(),
            figures(row.blobs.to_string()),
            figures(human_bytes(row.bytes)),
            failed.clone().unwrap_or(done),
        ]);
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_narrow_terminal_shows_why_an_image_failed_or_is_stale() {
        let rows = [
            Row { error: Some("not found".to_owned()), ..Row::default() },
            Row { stale: Some("returned 503".to_owned()), ..Row::default() },
        ];
        let text = table(&rows).fitted(10, std::time::SystemTime::now());
        assert!(text.contains("FAILED: not found") && text.contains("(stale: returned 503)"), "{text}");
    }
}
