//! `trow warm --running`: fetches what `trow cache check` lists, and then checks again.

use std::collections::BTreeMap;
use std::time::Duration;

use trow_api_admin::endpoints::cache::CheckCache;
use trow_api_admin::types::warm::WarmRequest;

use super::{report, warm};
use crate::cache::check;
use crate::client::{Client, block_on};
use crate::failure::Failure;
use crate::output::{Output, print_line};

/// The maximum number of images in one request.
const BATCH: usize = 500;
/// How often the check is repeated, and the pause in between. The nodes store an image just after they have sent it.
const CHECKS_MAX: usize = 16;
const PAUSE: Duration = Duration::from_millis(500);

pub(super) fn run(client: &Client, output: Output) -> Result<(), Failure> {
    let check = || block_on(async { Ok(client.call(CheckCache {}).await?) });
    let mut result = check()?;
    let mut by_platforms: BTreeMap<Vec<String>, Vec<String>> = BTreeMap::new();
    for image in &result.images {
        by_platforms.entry(image.platforms.clone()).or_default().push(image.image.clone());
    }
    let mut rows = Vec::new();
    for (platforms, images) in by_platforms {
        for images in images.chunks(BATCH) {
            let request = WarmRequest {
                images: images.to_vec(),
                platforms: platforms.clone(),
                ..WarmRequest::default()
            };
            rows.extend(warm(client, &request)?);
        }
    }
    report(&rows, output)?;
    for _ in 0..CHECKS_MAX {
        if !result.images.is_empty() {
            std::thread::sleep(PAUSE);
            result = check()?;
        }
    }
    match check::failure(&result, "see `trow cache check`, and check that the disks have enough free space") {
        Some(failure) => Err(failure),
        None if output == Output::Table => print_line(&result.summary()),
        None => Ok(()),
    }
}
