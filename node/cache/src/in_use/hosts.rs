//! Decides whether Trow would let the Kubernetes nodes pull an image.

use std::collections::BTreeSet;

use trow_api_oci::auth::robot_accounts;
use trow_api_oci::imports;
use trow_api_policy::access::{Caller, Permissions, Verb};
use trow_api_spec::UpstreamName;
use trow_raft_state::{StateError, View};
use trow_raft_types::{Digest, Visibility};

use super::InUseParts;
use crate::cache::Cache;

/// The permissions of the Kubernetes nodes.
pub(super) struct Hosts {
    cache: Cache,
    anonymous: Permissions,
    /// The permissions of their account, or why it has none.
    own: Result<Permissions, String>,
    public_imports_until: u64,
}

/// How an image can be pulled.
pub(super) struct HostAccess {
    pub needs_login: bool,
    /// Why the Kubernetes nodes cannot pull it.
    pub denial: Option<String>,
}

impl Hosts {
    /// Reads the current permissions.
    pub(super) fn new(view: &View, parts: &InUseParts) -> Result<Hosts, StateError> {
        let (rules, versions) = (parts.rules.get()?, view.access_versions()?);
        let caller = match &parts.host_account {
            Some(name) => {
                let is_user =
                    |name: &str| parts.users.as_ref().is_some_and(|users| users.names().contains(name));
                let caller = robot_accounts(view)?
                    .caller(name)
                    .filter(|caller| !matches!(caller, Caller::User(_)) || is_user(name));
                caller.ok_or_else(|| format!("{name} does not exist or has expired"))
            }
            None => Ok(Caller::Anonymous),
        };
        // The mirror gets its credential together with the safe defaults.
        let caller = caller.map(|caller| match caller {
            Caller::Mirror if versions.has_earlier_defaults => Caller::Anonymous,
            caller => caller,
        });
        let is_open = versions.has_earlier_defaults && rules.limits().push;
        Ok(Hosts {
            cache: parts.cache.clone(),
            anonymous: rules.permissions(Caller::Anonymous),
            own: caller.map(|caller| rules.permissions(caller)),
            public_imports_until: if is_open { u64::MAX } else { versions.public_imports_until },
        })
    }

    /// Evaluates the pull of an image that consists of `manifests`.
    pub(super) fn access(
        &self,
        view: &View,
        name: &UpstreamName,
        manifests: &BTreeSet<Digest>,
    ) -> Result<HostAccess, StateError> {
        let (repo, mut is_private) = (name.as_stored(), false);
        for digest in manifests {
            is_private |= match name.imported() {
                Some(own) if view.manifest(&own, digest)?.is_some() => {
                    let until = self.public_imports_until;
                    imports::visibility(view, &self.cache, name, (Some(&own), digest), until)?
                        != Visibility::Public
                }
                _ => self.cache.is_private(name, digest),
            };
        }
        let may_pull =
            |who: &Permissions| who.may(Verb::Pull, repo) && (!is_private || who.may_pull_private(repo));
        let denial = match &self.own {
            Ok(own) if may_pull(own) => None,
            Ok(own) if matches!(own.caller(), Caller::Anonymous) => {
                Some("requires a login; if the Kubernetes nodes have one, set cache.check_as".to_owned())
            }
            Ok(own) if is_private => {
                Some(format!("is private, and no access rule grants it to {}", own.caller().name()))
            }
            Ok(own) => Some(format!("no access rule grants it to {}", own.caller().name())),
            Err(why) => Some(why.clone()),
        };
        Ok(HostAccess { needs_login: !may_pull(&self.anonymous), denial })
    }
}
