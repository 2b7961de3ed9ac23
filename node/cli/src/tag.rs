//! `trow tag`: adds a tag, shows its history and rolls it back.

mod add;

use clap::Subcommand;
use trow_api_admin::endpoints::images::{GetTagHistory, RestoreTag};
use trow_api_admin::types::images::TagHistoryEntry;

use super::common::Common;
use super::digest_prefix::DigestPrefix;
use super::escape::escape;
use super::failure::Failure;
use super::image_name::ImageName;
use super::table::Table;

/// `trow tag`.
#[derive(Debug, Subcommand)]
pub enum Tag {
    /// Tag an image, or promote it to another repository with its signatures and other attachments
    Add(add::Add),
    /// Show the digests that a tag has pointed to, even if it was deleted
    History {
        /// Tag, as REPO:TAG
        image: ImageName,
        #[command(flatten)]
        common: Common,
    },
    /// Roll a tag back to its previous digest
    Restore {
        /// Tag, as REPO:TAG
        image: ImageName,
        /// Digest from the tag's history to restore instead
        #[arg(long, value_name = "DIGEST")]
        to: Option<DigestPrefix>,
        #[command(flatten)]
        common: Common,
    },
}

impl Tag {
    pub(crate) fn run(self) -> Result<(), Failure> {
        match self {
            Tag::Add(add) => add.run(),
            Tag::History { image, common } => {
                let places: Vec<TagHistoryEntry> =
                    common.call(GetTagHistory { image: image.resolve(&common)? })?;
                common.print(&places, |places| history(places).to_string())
            }
            Tag::Restore { image, to, common } => {
                let image = image.resolve(&common)?;
                let complete = |prefix: DigestPrefix| {
                    let places: Vec<TagHistoryEntry> = common.call(GetTagHistory { image: image.clone() })?;
                    prefix.select(places.iter().map(|place| place.digest), &format!("the history of {image}"))
                };
                let to = to.map(|prefix| prefix.whole().map_or_else(|| complete(prefix), Ok)).transpose()?;
                let place = common.call(RestoreTag { image: image.clone(), to })?;
                common.print(&place, |place| format!("restored {image} to {}", place.digest))
            }
        }
    }
}

fn history(places: &[TagHistoryEntry]) -> Table {
    let mut table =
        Table::new(["SINCE", "ACTOR", "DIGEST", "STATE"]).times(&["SINCE", "STATE"]).digests(&["DIGEST"]);
    for place in places {
        let ended = place.ended_at.as_ref().zip(place.ended_by.as_ref());
        let ended = ended.map(|(at, by)| format!(" {at} by {}", escape(by))).unwrap_or_default();
        let gone = if place.restorable { "" } else { "; the manifest no longer exists" };
        let (since, by) = (place.at.clone().unwrap_or_default(), escape(&place.by).into_owned());
        table.row([since, by, place.digest.to_string(), format!("{}{ended}{gone}", place.state)]);
    }
    table
}
