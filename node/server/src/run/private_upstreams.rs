//! Tells the image policy's warnings and the cache check which upstream images require a login.

use trow_api_admission::PrivateUpstreams;
use trow_api_oci::current_rules::CurrentRules;
use trow_api_spec::UpstreamName;
use trow_cache::upstream::Registries;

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
