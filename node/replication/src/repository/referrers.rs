//! Lists referrers, and tells a source without that API from one that has stopped serving it.

use trow_raft_state::StateError;
use trow_raft_types::replication::SourceList;
use trow_raft_types::{Digest, Reference};

use super::Repo;
use crate::error::CopyError;

impl Repo {
    /// Returns the digests of a manifest's referrers at the source, or `None` if it has no referrers API. Unless the
    /// manifest `is_served`, the source may have deleted it, which also explains a 404.
    pub(crate) async fn referrers(
        &self,
        subject: &Digest,
        is_served: bool,
    ) -> Result<Option<Vec<Digest>>, CopyError> {
        let clients = self.rule.remote()?;
        let mut found = clients.background.referrers(&self.source, subject).await?;
        if found.is_none() && self.has_referrers_api()? {
            if is_served || self.resolve(&Reference::Digest(*subject)).await?.is_some() {
                return Err(self.no_referrers_api());
            }
        } else if found.is_none() && !clients.without_referrers.lock().contains(&self.source) {
            found = clients.background.referrers(&self.source, subject).await?;
            clients.without_referrers.lock().extend(found.is_none().then(|| self.source.clone()));
        }
        Ok(found.map(|all| all.into_iter().map(|(digest, _)| digest).collect()))
    }

    /// Like [`Repo::referrers`], and records if the source has that API. Only an empty list shows that it does not
    /// use 404 for a manifest without referrers.
    pub(crate) async fn find_referrers(
        &self,
        subject: &Digest,
        is_served: bool,
    ) -> Result<Vec<Digest>, CopyError> {
        let found = self.referrers(subject, is_served).await?;
        if found.as_ref().is_some_and(Vec::is_empty)
            && !self.view().rule_repo(self.rule.id, &self.local)?.has_referrers_api
        {
            self.record_served(SourceList::Referrers).await?;
        }
        Ok(found.unwrap_or_default())
    }

    /// Returns whether the remote has served the referrers API for any repository.
    pub(crate) fn remote_has_referrers_api(&self) -> Result<bool, StateError> {
        let view = self.view();
        let mut siblings = self.rule.policy.rules.iter().filter(|rule| rule.remote == self.rule.rule.remote);
        siblings.try_fold(false, |has, rule| {
            let row = view.rule(&rule.name)?;
            Ok(has || row.is_some_and(|row| row.has_referrers_api && row.remote() == rule.remote))
        })
    }

    /// Returns whether the source has served the referrers API to this rule, or to another with the same source.
    pub(crate) fn has_referrers_api(&self) -> Result<bool, StateError> {
        let (view, own) = (self.view(), &self.rule.rule);
        for rule in self.rule.policy.rules.iter().filter(|rule| rule.has_same_source(own, &self.local)) {
            if let Some(row) = view.rule(&rule.name)?
                && view.rule_repo(row.id, &self.local)?.has_referrers_api
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    pub(crate) fn no_referrers_api(&self) -> CopyError {
        CopyError::Rejected(format!(
            "the remote {} has served the referrers API for {}, but no longer does, so signatures could be missed: check \
             the proxy in front of it",
            self.rule.rule.remote, self.source
        ))
    }
}
