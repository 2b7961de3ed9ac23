//! Tells the access rules and the image policy's warnings which upstream images require a login.

use trow_api_admission::PrivateUpstreams;
use trow_api_oci::current_rules::CurrentRules;
use trow_api_spec::UpstreamName;
use trow_cache::cache::PublicContent;
use trow_cache::upstream::Registries;
use trow_raft_consensus::Metadata;

/// Defines the private repositories for the `rules`. Each imported image has its own visibility, so any may be private.
pub(super) fn define_for(rules: &CurrentRules, registries: Registries, metadata: Metadata) {
    let public = PublicContent::new(registries, (&metadata).into());
    rules.private_repos().set(move |repo| {
        let has_imports = |name: &UpstreamName| {
            name.imported().is_some_and(|repo| metadata.local().repo_exists(&repo).unwrap_or(true))
        };
        UpstreamName::from_stored(repo).is_none_or(|name| public.has_private(&name) || has_imports(&name))
    });
}

/// The settings that determine whether an upstream image can be pulled anonymously.
pub(super) struct UpstreamAccess {
    pub registries: Registries,
    pub rules: CurrentRules,
    /// `auth.anonymous_pull`.
    pub anonymous_pull: bool,
}

impl PrivateUpstreams for UpstreamAccess {
    fn patterns(&self) -> Vec<String> {
        self.registries.credential_history().known().places.into_iter().collect()
    }

    fn requires_login(&self, name: &UpstreamName) -> bool {
        self.registries.rules(name).allowed.is_ok()
            && (!self.anonymous_pull
                || self.registries.is_private(name)
                || self.rules.get().is_ok_and(|rules| !rules.lets_anyone_pull(name.as_stored())))
    }
}
