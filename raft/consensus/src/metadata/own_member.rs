//! Reconciles this node's member record with its configuration after startup.
//!
//! The node's supported feature level, name, zone, addresses or disk size may have changed since it joined.
//! This never creates a missing record, and never changes the member's state or generation.

use std::time::Duration;

use trow_raft_state::{StateError, View};
use trow_raft_types::command::{SYSTEM, max_level};
use trow_raft_types::{Command, Member, NodeId, Outcome};

use super::{Metadata, level};

/// The timeout for reading the member record.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Retries until the record matches the configuration in `wanted`. If that is `None`, updates only the level.
pub(super) async fn reconcile(metadata: Metadata, wanted: Option<Member>) {
    let mut warned = Warned::default();
    while !try_reconcile(&metadata, wanted.as_ref(), &mut warned).await {
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Retries until the record has `weight`, keeping the current values of its other fields.
pub(super) async fn set_weight(metadata: &Metadata, weight: u32) {
    let mut warned = Warned::default();
    loop {
        let row = metadata.local().member(metadata.id()).ok().flatten();
        if let Some(row) = row
            && try_reconcile(metadata, Some(&Member { weight, ..row }), &mut warned).await
        {
            return;
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// The warnings already logged, so that retries do not repeat them.
#[derive(Default)]
struct Warned {
    name: bool,
    rejection: bool,
}

impl Warned {
    /// Returns a warning the first time that the node cannot use its configured name.
    fn name_conflict(&mut self, wanted: Option<&Member>, now: &Member) -> Option<String> {
        let wanted = wanted.filter(|wanted| wanted.name != now.name)?;
        let first = !std::mem::replace(&mut self.name, true);
        first.then(|| {
            format!(
                "another member is named {}, so this node keeps the name {}: choose another --name",
                wanted.name, now.name
            )
        })
    }
}

async fn try_reconcile(metadata: &Metadata, wanted: Option<&Member>, warned: &mut Warned) -> bool {
    let Ok(view) = metadata.read(READ_TIMEOUT).await else { return false };
    // A node that is not a member yet writes its record when it joins.
    let Ok(Some((before, now))) = current_and_desired(&view, metadata.id(), wanted) else {
        return false;
    };
    if let Some(warning) = warned.name_conflict(wanted, &now) {
        tracing::warn!("{warning}");
    }
    if before == now {
        return true;
    }
    drop(view);
    if now.max_level > before.max_level && !level::restart_level_delay(metadata).await {
        return false;
    }
    let command = Command::ChangeMember { member: now.clone() };
    match metadata.propose(SYSTEM, command).await.map(|applied| applied.outcome) {
        Ok(Outcome::Done) => {
            tracing::info!(before = ?Configured(&before), now = ?Configured(&now), "published new node configuration")
        }
        Ok(Outcome::Rejected(why)) if !std::mem::replace(&mut warned.rejection, true) => {
            tracing::warn!(before = ?Configured(&before), now = ?Configured(&now), %why, "cluster rejected new node configuration, will retry")
        }
        Ok(Outcome::Rejected(why)) => {
            tracing::debug!(%why, "new node configuration rejected again")
        }
        Err(error) => {
            tracing::debug!(cause = %error, "new node configuration not published yet")
        }
    }
    false
}

/// Returns the current and the desired member record.
fn current_and_desired(
    view: &View,
    id: NodeId,
    wanted: Option<&Member>,
) -> Result<Option<(Member, Member)>, StateError> {
    let Some(before) = view.member(id)? else { return Ok(None) };
    let mut now = Member { max_level: max_level(), ..before.clone() };
    if let Some(wanted) = wanted {
        let mut others = view.members()?.into_iter().filter(|member| member.id != id);
        // The other member keeps its name.
        if !others.any(|other| other.name == wanted.name) {
            now.name.clone_from(&wanted.name);
        }
        now.zone.clone_from(&wanted.zone);
        now.client.clone_from(&wanted.client);
        now.peer.clone_from(&wanted.peer);
        now.weight = weight(before.weight, wanted.weight);
    }
    Ok(Some((before, now)))
}

/// Returns the new weight if it differs by more than 10%, otherwise the old one. Every change moves blobs.
fn weight(before: u32, now: u32) -> u32 {
    let difference = u64::from(before.abs_diff(now));
    if difference * 10 > u64::from(before) { now.max(1) } else { before }
}

/// Formats the configurable fields of a member record for logging.
struct Configured<'a>(&'a Member);

impl std::fmt::Debug for Configured<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Member { name, zone, weight, client, peer, max_level, .. } = self.0;
        write!(f, "{name}, zone {zone:?}, weight {weight}, {client}, {peer}, level {max_level}")
    }
}

#[cfg(test)]
mod tests {
    use trow_raft_types::command::LEVEL;
    use trow_raft_types::{Generation, MemberState};

    use super::{Member, NodeId, Warned, weight};

    fn called(name: &str) -> Member {
        Member {
            id: NodeId(1),
            name: name.to_owned(),
            zone: String::new(),
            state: MemberState::Active,
            generation: Generation(0),
            max_level: LEVEL,
            weight: 1,
            client: String::new(),
            peer: String::new(),
        }
    }

    #[test]
    fn a_name_that_another_member_has_is_said_once() {
        let mut warned = Warned::default();
        assert_eq!(warned.name_conflict(None, &called("a")), None);
        assert_eq!(warned.name_conflict(Some(&called("a")), &called("a")), None, "it has its name");
        let warning = warned.name_conflict(Some(&called("b")), &called("a"));
        assert_eq!(
            warning.as_deref(),
            Some("another member is named b, so this node keeps the name a: choose another --name")
        );
        assert_eq!(warned.name_conflict(Some(&called("b")), &called("a")), None, "once is enough");
    }

    #[test]
    fn a_weight_changes_by_more_than_a_tenth_or_not_at_all() {
        for (before, now, then) in
            [(100, 110, 100), (100, 111, 111), (100, 90, 100), (100, 89, 89), (1, 1, 1), (1, 2, 2), (9, 0, 1)]
        {
            assert_eq!(weight(before, now), then, "{before} → {now}");
        }
    }
}
