//! `cooldown` and `cooldown/approvals`: lists the images in cooldown, and exempts them from it.

use trow_api_admin::audit::record::kind;
use trow_api_admin::endpoints::cooldown::{ApproveImage, ListCooldowns, RevokeApproval};
use trow_api_admin::types::cooldown::{ApprovalResponse, CooldownApproval, CooldownList};
use trow_api_oci::cooldown::{Approval, Releases, key, parse_key};
use trow_api_oci::records::{self, Record as _, Update};
use trow_api_spec::{InvalidImage, UpstreamImage};
use trow_cache::cooldown::Cooldowns;
use trow_raft_consensus::{Metadata, blocking};
use trow_raft_types::command::TRUST_LEVEL;
use trow_raft_types::{RecordAudit, Reference, clock};

use super::error::AdminError;
use super::metadata::{Committed, propagate, read_or_stale};
use super::request::Request;
use super::router::Scope;

/// The maximum length of an approval's reason, in characters.
const REASON_MAX: usize = 500;

pub(crate) fn routes(routes: &mut Scope<'_, Cooldowns>) {
    routes.add(list);
    routes.add(approve);
    routes.add(revoke);
}

async fn list(r: Request<ListCooldowns, Cooldowns>) -> Result<CooldownList, AdminError> {
    let ((view, stale), cooldowns) = (read_or_stale(&r.metadata).await, r.state.clone());
    blocking(move || {
        let mut approvals = Vec::new();
        Approval::scan(&view, |key, stored| {
            let Some((name, Reference::Digest(digest))) = parse_key(key) else { return };
            let Approval { by, at, reason, .. } = stored.value;
            approvals.push(CooldownApproval {
                repository: name.to_string(),
                digest,
                by,
                at: clock::timestamp(at),
                reason,
            });
        })?;
        Ok(CooldownList { images: cooldowns.list(&view)?, approvals, stale })
    })
    .await
}

async fn approve(r: Request<ApproveImage, Cooldowns>) -> Result<Committed<ApprovalResponse>, AdminError> {
    let reason = r.json().await?.reason.trim().to_owned();
    if !(1..=REASON_MAX).contains(&reason.chars().count()) {
        return Err(AdminError::BadRequest(format!("specify a reason of 1 to {REASON_MAX} characters")));
    }
    let approval = Approval { by: r.actor().to_owned(), at: clock::now(), reason, ..Approval::default() };
    change(&r.metadata, r.actor(), &r.parameters()?.image, Some(approval)).await
}

async fn revoke(r: Request<RevokeApproval, Cooldowns>) -> Result<Committed<ApprovalResponse>, AdminError> {
    change(&r.metadata, r.actor(), &r.parameters()?.image, None).await
}

/// Stores an approval, or removes it.
async fn change(
    metadata: &Metadata,
    actor: &str,
    image: &str,
    approval: Option<Approval>,
) -> Result<Committed<ApprovalResponse>, AdminError> {
    let image: UpstreamImage =
        image.parse().map_err(|why: InvalidImage| AdminError::BadRequest(why.to_string()))?;
    let Reference::Digest(digest) = image.reference else {
        return Err(AdminError::BadRequest(format!(
            "{image} has no digest, and a tag can move: use {}@sha256:… from `trow cooldown list`",
            image.name
        )));
    };
    if image.name.repo().is_cached() {
        let why = format!(
            "{image} is a name in this registry: use the upstream's name, as `trow cooldown list` shows it"
        );
        return Err(AdminError::BadRequest(why));
    }
    metadata.check_level(TRUST_LEVEL)?;
    let (repo, key) = (image.name.as_stored(), key(image.name.as_stored(), &image.reference));
    let (is_known, log_id) = records::update(metadata, actor, |view| {
        let base = view.record(Approval::KIND, &key)?.map(|row| row.revision);
        let (change, action) = match (&approval, base) {
            (Some(_), None) if view.record_summary(Approval::KIND)?.count >= Approval::KIND.limit => {
                let why =
                    format!("the limit of {} approvals is reached: revoke some first", Approval::KIND.limit);
                return Err(AdminError::Conflict(why));
            }
            (Some(approval), _) => (approval.put(&key, base.unwrap_or_default()), "approved"),
            (None, Some(base)) => (Approval::KIND.change(&key, base, None), "revoked"),
            (None, None) => {
                return Err(AdminError::NotFound(format!(
                    "{image} is not approved: see `trow cooldown list`"
                )));
            }
        };
        let audit = RecordAudit {
            repository: repo.to_string(),
            digest: digest.to_string(),
            reason: approval.as_ref().map(|approval| approval.reason.clone()).unwrap_or_default(),
            ..RecordAudit::new(kind::COOLDOWN, &image.to_string(), action)
        };
        let releases = Releases { view, name: &image.name, now: clock::now() };
        let revocation = approval.is_none().then(|| releases.revoke(digest)).transpose()?;
        Ok(Update {
            changes: [change].into_iter().chain(revocation.unwrap_or_default()).collect(),
            audit: Some(audit),
            result: releases.inherited(digest)?.first.is_some(),
        })
    })
    .await?;
    let is_approved = approval.is_some();
    let unknown = (is_approved && !is_known)
        .then(|| format!("{image} is not cached: check the repository and the digest"));
    let warnings = unknown.into_iter().chain(propagate(metadata, log_id).await).collect();
    Ok(Committed {
        body: ApprovalResponse { image: image.to_string(), is_approved, warnings, log_id },
        index: log_id,
    })
}
