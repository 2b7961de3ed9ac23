//! Describes the state that a salvage does not carry over, and what to do about it.

use std::collections::BTreeSet;

use serde::Serialize;
use trow_api_admin::types::target::Target;
use trow_api_oci::auth::robot::{DisabledSecret, PrunedSecret};
use trow_api_oci::auth::scoped_robot::ScopedRobot;
use trow_api_oci::auth::sso_user::SsoUser;
use trow_api_oci::cooldown::{self, Approval};
use trow_api_oci::records::Record as _;
use trow_raft_state::unsalvaged::{self, Unsalvaged};
use trow_raft_state::{StateError, View};

/// One kind of state.
#[derive(Debug, Serialize)]
pub struct Omitted {
    /// A stable name for programs.
    pub kind: String,
    /// The description, and what to do.
    pub text: &'static str,
    /// The objects that the text refers to.
    pub names: Vec<String>,
}

/// Lists the state that is not salvaged, as far as it may have changed after the log index `after`.
///
/// # Errors
/// The metadata cannot be read.
pub fn list(view: &View, after: u64) -> Result<Vec<Omitted>, StateError> {
    let mut all = Vec::new();
    for kind in unsalvaged::kinds(view, after)? {
        let mut add = |kind: &str, text, names| all.push(Omitted { kind: kind.to_owned(), text, names });
        match kind {
            Unsalvaged::SsoUsers => {
                let blocked = blocked_users(view, after)?;
                if !blocked.is_empty() {
                    let text = "Blocks. These users can log in again. Disable them at the provider, or run `trow sso block` \
                                for each one that `trow sso users` lists";
                    add("blocked_users", text, blocked);
                }
                let text = "Single sign-on users and their personal access tokens. Users log in and create them again";
                add("sso_users", text, Vec::new());
            }
            Unsalvaged::RobotAccounts => {
                let text = "Robot accounts. Create them again, or rotate their secrets if they still exist";
                add("robot_accounts", text, robot_accounts(view, after)?);
            }
            Unsalvaged::DisabledSecrets => {
                let text = "Disabled secrets. They may work again, so repeat `trow robot disable` for these robot \
                            accounts before you give them new secrets";
                let mut names = BTreeSet::new();
                DisabledSecret::scan(view, |_, secret| {
                    names.extend((secret.revision > after).then_some(secret.value.robot))
                })?;
                PrunedSecret::scan(view, |_, secret| {
                    names.extend((secret.revision > after).then_some(secret.value.robot))
                })?;
                add("disabled_secrets", text, Vec::from_iter(names));
            }
            Unsalvaged::Sources => {
                let text = "The sources of declared objects. Apply your declarations again, and list what already \
                            exists in `policies.confirm.adopt`";
                add("sources", text, Vec::new());
            }
            Unsalvaged::Deletions if after == 0 => {
                let text = "Deleted images and the tag history. Those deletions cannot be undone any more, and a restored \
                            cluster lacks the ones since its backup";
                add("deletions", text, Vec::new());
            }
            Unsalvaged::Deletions => {
                let deleted = unsalvaged::deletions(view, after)?.into_iter();
                let names = deleted.map(|(repo, it)| Target { repo, reference: Some(it) }.to_string());
                let text = "Deletions and the tag history. Deleted images are back in the cluster, so delete them again";
                add("deletions", text, names.collect());
            }
            Unsalvaged::ReplicationProgress => {
                add(
                    "replication",
                    "The progress of replication rules, and their record of deletions",
                    Vec::new(),
                );
            }
            Unsalvaged::ReleaseAges => {
                let text = "Release ages. Cooldowns start again, so `minimumReleaseAge` may deny upstream images that it \
                            has admitted: use `mode: warn` until they have passed";
                add("release_ages", text, Vec::new());
            }
            Unsalvaged::Approvals => {
                add(
                    "approvals",
                    "Cooldown approvals. Repeat them with `trow cooldown approve`",
                    approvals(view, after)?,
                );
            }
            Unsalvaged::ScanResults => {
                add(
                    "scan_results",
                    "Scan results and SBOMs. Images count as unscanned until their next scan",
                    Vec::new(),
                );
            }
            Unsalvaged::CachedImages => {
                add("cached_images", "Cached upstream images. They are fetched again", Vec::new())
            }
            Unsalvaged::CachePins => {
                let pins = view
                    .pins()?
                    .into_iter()
                    .map(|(repo, it)| Target { repo, reference: Some(it) }.to_string());
                add("cache_pins", "Cache pins. Add them again with `trow cache pin`", pins.collect());
            }
            Unsalvaged::PullTimes => {
                add(
                    "pull_times",
                    "Pull times. For retention, the import counts as a pull of each image",
                    Vec::new(),
                );
            }
            Unsalvaged::PolicyHistory => add("policy_history", "The history of the policies", Vec::new()),
            Unsalvaged::RejectedEvents => {
                add("rejected_events", "Events that a sink has rejected", Vec::new())
            }
            Unsalvaged::Keys => {
                let text =
                    "Keys. Clients must log in again, and an admission webhook needs the new CA bundle";
                add("keys", text, Vec::new());
            }
            Unsalvaged::Unknown(name) => add("unknown", "Records of a later version of Trow", vec![name]),
        }
    }
    Ok(all)
}

/// Returns the entry for the changes that remove something, which the metadata does not show.
pub fn revocations() -> Omitted {
    let text = "Revocations and purges, which leave no trace here. In a recovered or restored cluster, revoked tokens and \
                approvals, deleted robot accounts and trust roots, and purged images may be back. Find them in this node's \
                audit log, which `trow audit` includes while the node is a member, and repeat them";
    Omitted { kind: "revocations".to_owned(), text, names: Vec::new() }
}

fn blocked_users(view: &View, after: u64) -> Result<Vec<String>, StateError> {
    let mut names = Vec::new();
    SsoUser::scan(view, |_, user| {
        names.extend((user.value.blocked && user.revision > after).then_some(user.value.name))
    })?;
    Ok(names)
}

fn robot_accounts(view: &View, after: u64) -> Result<Vec<String>, StateError> {
    let changed = view.robots()?.into_iter().filter(|(_, row)| row.revision > after);
    let mut names: Vec<String> = changed.map(|(name, _)| name).collect();
    ScopedRobot::scan(view, |name, account| {
        names.extend((account.revision > after).then(|| name.to_owned()))
    })?;
    Ok(names)
}

fn approvals(view: &View, after: u64) -> Result<Vec<String>, StateError> {
    let mut names = Vec::new();
    Approval::scan(view, |key, approval| {
        let image = cooldown::parse_key(key).filter(|_| approval.revision > after);
        names.extend(image.map(|(name, digest)| format!("{name}@{digest}")));
    })?;
    Ok(names)
}
