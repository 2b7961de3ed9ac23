//! `trow cooldown`: lists and approves upstream images that are younger than the minimum release age.

use clap::Subcommand;
use trow_api_admin::client::Call;
use trow_api_admin::endpoints::cooldown::{ApproveImage, ListCooldowns, RevokeApproval};
use trow_api_admin::types::cooldown::{ApprovalRequest, ApprovalResponse, CooldownList, period};
use trow_api_spec::UpstreamImage;

use super::common::Common;
use super::failure::Failure;
use super::output::note;
use super::table::Table;

/// `trow cooldown`.
#[derive(Debug, Subcommand)]
pub enum Cooldown {
    /// List the images in cooldown, what their tags serve meanwhile, and the approvals
    List {
        #[command(flatten)]
        common: Common,
    },
    /// Exempt one digest from the minimum release age; all other policy requirements still apply
    Approve {
        /// Upstream repository and digest, such as nginx@sha256:…
        #[arg(value_name = "REPO@DIGEST")]
        image: UpstreamImage,
        /// Reason for the approval, which the audit log records
        #[arg(long, value_name = "TEXT")]
        reason: String,
        #[command(flatten)]
        common: Common,
    },
    /// Revoke an approval; namespaces and tags that use the digest no longer keep it
    Revoke {
        /// Upstream repository and digest
        #[arg(value_name = "REPO@DIGEST")]
        image: UpstreamImage,
        #[command(flatten)]
        common: Common,
    },
}

impl Cooldown {
    pub(crate) fn run(self) -> Result<(), Failure> {
        match self {
            Cooldown::List { common } => {
                let list = common.call(ListCooldowns {})?;
                if list.stale {
                    note(&"the list may be outdated, because no quorum confirmed it");
                }
                common.print(&list, format_list)
            }
            Cooldown::Approve { image, reason, common } => {
                let call = Call::json(ApproveImage { image: image.to_string() }, &ApprovalRequest { reason });
                report(&common.call(call)?, &common)
            }
            Cooldown::Revoke { image, common } => {
                report(&common.call(RevokeApproval { image: image.to_string() })?, &common)
            }
        }
    }
}

fn report(done: &ApprovalResponse, common: &Common) -> Result<(), Failure> {
    done.warnings.iter().for_each(|warning| note(warning));
    common.print(done, |done| {
        format!("{} is {}approved", done.image, if done.is_approved { "" } else { "no longer " })
    })
}

fn format_list(list: &CooldownList) -> String {
    let mut images = Table::new(["REPOSITORY", "TAG", "AGE", "MINIMUM", "REMAINING", "PULLS", "DIGEST"])
        .droppable(&["PULLS", "MINIMUM"]);
    for image in &list.images {
        images.row([
            image.repository.clone(),
            image.tag.clone().unwrap_or_else(|| "-".to_owned()),
            period(image.age_ms),
            period(Some(image.minimum_ms)),
            image.remaining(),
            image.pulls(),
            image.digest.to_string(),
        ]);
    }
    let mut text =
        if list.images.is_empty() { "no image is in cooldown".to_owned() } else { images.to_string() };
    let mut undated = list.images.iter().filter_map(|image| Some((image, image.date_error.as_ref()?)));
    if let Some((image, why)) = undated.next() {
        text.push_str(&format!(
            "\n\nThe date lookup on Docker Hub failed for {} image(s), so they may be older. {}: {why}",
            undated.count() + 1,
            image.repository
        ));
    }
    if !list.approvals.is_empty() {
        let mut approvals = Table::new(["APPROVED", "BY", "AT", "REASON"]).times(&["AT"]);
        for one in &list.approvals {
            approvals.row([
                format!("{}@{}", one.repository, one.digest),
                one.by.clone(),
                one.at.clone(),
                one.reason.clone(),
            ]);
        }
        text.push_str(&format!("\n\n{approvals}"));
    }
    text
}
