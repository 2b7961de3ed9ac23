//! The status warnings about permissions that an upgrade to safe defaults keeps or ends.

use std::collections::BTreeSet;
use std::sync::Arc;

use trow_api_admin::types::finding::Finding;
use trow_api_admin::types::status::ClusterStatus;
use trow_api_admin::warnings::WarningSource;
use trow_api_oci::Auth;
use trow_api_oci::auth::realm;
use trow_api_oci::auth::sso_user::SsoUser;
use trow_api_oci::records::Record as _;
use trow_api_policy::access::{AccessRules, Caller, Permissions, RobotCaller};
use trow_api_spec::UpstreamName;
use trow_api_spec::image::imported;
use trow_cache::upstream::Registries;
use trow_raft_state::{StateError, View};
use trow_raft_types::name::IMPORTED_PREFIX;
use trow_raft_types::{RepoName, Visibility};

/// The number of names that a warning lists.
const NAMES_MAX: usize = 20;
const BEFORE_THE_RISE: &str = "when the feature level rises";

/// Warns about the access that an upgrade leaves open, and about the pulls and pushes that it is going to end.
pub struct AccessWarnings {
    /// The accounts and the rules.
    pub auth: Auth,
    /// Knows which upstream repositories are private.
    pub registries: Registries,
}

impl WarningSource for AccessWarnings {
    fn warnings(&self, view: &View, _: &ClusterStatus) -> Result<Vec<Finding>, StateError> {
        let (rules, settings) = (self.auth.parts().rules.get()?, &self.auth.parts().settings);
        let has_earlier_defaults = view.access_versions()?.has_earlier_defaults;
        let is_open = rules.is_default() && rules.permissions(Caller::Anonymous).may_pull_pushed();
        let open = (is_open && !settings.anonymous_push).then(|| {
            let text = "anonymous clients can still list and pull every pushed image, as before the upgrade";
            // Before that, no rule can name the other accounts or the mirror, which would lose their pulls.
            let action = match has_earlier_defaults {
                true => "tighten the access policy once the feature level has risen, which `trow cluster upgrade --finish` does now",
                false => "save the policy with `trow access get`, let anyone only pull from f/**, and set it again",
            };
            Finding::warning("access_open", text, action)
        });
        if !has_earlier_defaults {
            return Ok(Vec::from_iter(open));
        }
        let logins = realm::doubtful_host().map(|host| {
            let text = format!(
                "clients of {host} get no token URL on plain HTTP {BEFORE_THE_RISE}, which can stop Docker"
            );
            Finding::warning("access_ending", text, "set auth.realm to the URL of /v2/token as they see it")
        });
        let pushes = (rules.limits().push && !settings.anonymous_push).then(|| {
            let text = format!("anonymous clients can push, which ends {BEFORE_THE_RISE}");
            Finding::warning(
                "access_ending",
                text,
                "let those clients log in, or set auth.anonymous_push = true",
            )
        });
        Ok([open, pushes, logins, self.lost_pulls(view, &rules)?].into_iter().flatten().collect())
    }
}

impl AccessWarnings {
    /// Names the accounts that pull private upstream images only through a rule for `anyone`.
    fn lost_pulls(&self, view: &View, rules: &Arc<AccessRules>) -> Result<Option<Finding>, StateError> {
        // The policy that replaces the default grants these pulls.
        let repos = if rules.is_default() { BTreeSet::new() } else { self.private_for_anyone(view, rules)? };
        let Some(example) = repos.first() else { return Ok(None) };
        let loses = |account: &Permissions| repos.iter().any(|repo| account.will_lose_private(repo));
        let accounts = self.accounts(view, rules)?;
        let mut names =
            Vec::from_iter(accounts.iter().filter(|it| loses(it)).map(|it| it.caller().name().to_owned()));
        // Trow does not know the holders of OIDC tokens before they pull.
        let providers = rules.issuers().iter().filter(|provider| provider.login.is_none());
        names.splice(
            0..0,
            providers.map(|provider| format!("workloads of {} without a rule for them", provider.name)),
        );
        if names.is_empty() {
            return Ok(None);
        }
        let more = names.split_off(names.len().min(NAMES_MAX)).len();
        let more = if more > 0 { format!(" and {more} more") } else { String::new() };
        let text = format!(
            "{BEFORE_THE_RISE}, a rule for anyone no longer covers private upstream images such as {example}, which \
             these accounts lose: {}{more}",
            names.join(", ")
        );
        let action = "add a rule that grants them pull, with `trow access set` or in the declaration";
        Ok(Some(Finding::warning("access_ending", text, action)))
    }

    /// Returns the upstream names of the repositories with private images that a rule for `anyone` covers.
    fn private_for_anyone(&self, view: &View, rules: &AccessRules) -> Result<BTreeSet<RepoName>, StateError> {
        let cached = view.cached_repos(None, usize::MAX)?.into_iter();
        let is_private = |repo: &RepoName| {
            UpstreamName::from_stored(repo).is_some_and(|name| self.registries.is_private(&name))
        };
        let mut repos: BTreeSet<RepoName> = cached.filter(is_private).collect();
        let mut last: Option<RepoName> = None;
        while let Some(repo) = view.next_repo(IMPORTED_PREFIX, last.as_ref().map(RepoName::as_str))? {
            if let Some(name) = UpstreamName::from_imported(&repo)
                && (self.registries.is_private(&name) || has_private_tag(view, &repo)?)
            {
                repos.insert(name.as_stored().clone());
            }
            last = Some(repo);
        }
        repos.retain(|repo| rules.lets_anyone_pull(repo));
        Ok(repos)
    }

    fn accounts(&self, view: &View, rules: &Arc<AccessRules>) -> Result<Vec<Permissions>, StateError> {
        let accounts = self.auth.accounts()?;
        let users = accounts.users.into_iter().map(|name| Caller::User(name.into()));
        let robot = |(name, groups)| Caller::Robot(Arc::new(RobotCaller { name, groups, expires_at: None }));
        let callers = accounts.robots.into_iter().map(robot).chain(users);
        let mut all = Vec::from_iter(callers.map(|caller| rules.permissions(caller)));
        SsoUser::scan(view, |_, user| {
            all.extend((!user.value.blocked).then(|| user.value.permissions(rules)))
        })?;
        Ok(all)
    }
}

/// Returns whether any tag of an imported repository requires a login in a registry with accounts.
fn has_private_tag(view: &View, repo: &RepoName) -> Result<bool, StateError> {
    for tag in view.tags(repo, None, usize::MAX)? {
        if let Some(row) = view.tag(repo, &tag)?
            && imported::visibility(view, repo, &row.digest)? != Some(Visibility::Public)
        {
            return Ok(true);
        }
    }
    Ok(false)
}
