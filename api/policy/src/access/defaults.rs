//! The access policy of a cluster that has set none, and the one that an upgrade stores in place of earlier defaults.

use super::AnonymousLimits;

const PULL_ALL: &str = r#"{ who: [anyone], can: [pull], repos: ["**"] }"#;
const PULL_UPSTREAM: &str = "{ who: [anyone], can: [pull], repos: [f/**] }";
const PULL_LOGGED_IN: &str = r#"{ who: ["system:authenticated"], can: [pull], repos: ["**"] }"#;
const PULL_MIRROR: &str = r#"{ who: ["system:mirror"], can: [pull], repos: ["**"], except: [f/**] }"#;

/// Returns the policy that applies until one is set. Anonymous clients get only public upstream images, unless they
/// can push.
pub fn text(limits: AnonymousLimits) -> String {
    policy("", &[PULL_UPSTREAM, PULL_LOGGED_IN, PULL_MIRROR], limits)
}

/// Returns the policy that applies until one is set, below the feature level with safe defaults.
pub fn earlier_text(limits: AnonymousLimits) -> String {
    policy("", &[PULL_ALL], limits)
}

/// Returns the policy that grants from that level what [`earlier_text`] granted before it.
pub fn kept_text(limits: AnonymousLimits) -> String {
    let heading = "# An upgrade stored this policy, which keeps the earlier default permissions.\n";
    match limits.pull {
        true => policy(heading, &[PULL_ALL, PULL_LOGGED_IN, PULL_MIRROR], limits),
        // Every Pod shares the mirror's account, and those without a login could pull nothing.
        false => policy(heading, &[PULL_LOGGED_IN], limits),
    }
}

fn policy(heading: &str, pulls: &[&str], limits: AnonymousLimits) -> String {
    let pushers = if limits.push { "anyone" } else { "users" };
    let pulls: String = pulls.iter().map(|rule| format!("  - {rule}\n")).collect();
    format!("{heading}version: 1\nrules:\n{pulls}  - {{ who: [{pushers}], can: [push], repos: [\"**\"] }}\n")
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::{AccessPolicy, AccessRules, Caller, RobotCaller, Verb};
    use super::*;

    const CLOSED: AnonymousLimits = AnonymousLimits { pull: true, push: false };

    fn robot() -> Caller {
        Caller::Robot(Arc::new(RobotCaller {
            name: "robot+ci".to_owned(),
            groups: Vec::new(),
            expires_at: None,
        }))
    }

    /// Returns whether the caller can pull a pushed, a public upstream and a private upstream image, and push.
    fn allowed(rules: AccessRules, caller: Caller) -> [bool; 4] {
        let permissions = Arc::new(rules).permissions(caller);
        let [pushed, upstream] = ["shop/web", "f/docker.io/acme/app"].map(|name| name.parse().unwrap());
        [
            permissions.may(Verb::Pull, &pushed),
            permissions.may(Verb::Pull, &upstream),
            permissions.may_pull_private(&upstream),
            permissions.may(Verb::Push, &pushed),
        ]
    }

    #[test]
    fn by_default_only_public_upstream_images_need_no_login() {
        for (caller, expected) in [
            (Caller::Anonymous, [false, true, false, false]),
            (Caller::Mirror, [true, true, false, false]),
            (robot(), [true, true, true, false]),
            (Caller::User("ann".into()), [true; 4]),
        ] {
            assert_eq!(allowed(AccessRules::from_settings(CLOSED), caller.clone()), expected, "{caller:?}");
        }
    }

    #[test]
    fn the_policy_of_an_upgrade_grants_what_the_earlier_defaults_did() {
        for (pull, push) in [(true, true), (true, false), (false, false)] {
            let limits = AnonymousLimits { pull, push };
            let kept =
                || AccessRules::new(AccessPolicy::parse(&kept_text(limits)).unwrap(), 1, Vec::new(), limits);
            for caller in [Caller::Anonymous, robot(), Caller::User("ann".into())] {
                let before = allowed(AccessRules::from_earlier_settings(limits), caller.clone());
                assert_eq!(allowed(kept(), caller.clone()), before, "{caller:?} {limits:?}");
            }
            let hosts_before = allowed(AccessRules::from_earlier_settings(limits), Caller::Anonymous);
            assert_eq!(allowed(kept(), Caller::Mirror), hosts_before, "{limits:?}");
        }
    }

    #[test]
    fn a_rule_for_anyone_opens_no_private_upstream_image() {
        let rules = |who: &str| {
            let text = format!("version: 1\nrules: [{{who: [{who}], can: [pull], repos: [f/**]}}]");
            AccessRules::new(AccessPolicy::parse(&text).unwrap(), 1, Vec::new(), CLOSED)
        };
        assert_eq!(allowed(rules("anyone"), robot()), [false, true, false, false]);
        assert!(allowed(rules("anyone").with_earlier_defaults(), robot())[2]);
        assert!(allowed(rules("anyone, robot+ci"), robot())[2]);
        assert!(allowed(rules("'system:authenticated'"), robot())[2]);
        assert_eq!(allowed(rules("'system:authenticated'"), Caller::Mirror), [false; 4]);
    }

    #[test]
    fn a_rule_for_anyone_gives_the_mirror_only_what_an_anonymous_client_gets() {
        let policy =
            AccessPolicy::parse("version: 1\nrules: [{who: [anyone], can: [push], repos: ['**']}]").unwrap();
        for limits in [CLOSED, AnonymousLimits { pull: false, push: false }] {
            let rules = || AccessRules::new(policy.clone(), 1, Vec::new(), limits);
            assert_eq!(allowed(rules(), Caller::Mirror), allowed(rules(), Caller::Anonymous), "{limits:?}");
            assert_eq!(
                allowed(AccessRules::from_settings(limits), Caller::Mirror),
                [true, true, false, false]
            );
        }
    }

    #[test]
    fn a_rule_for_anyone_lets_accounts_inspect_all_but_private_upstream_images() {
        let policy =
            AccessPolicy::parse("version: 1\nrules: [{who: [anyone], can: [pull], repos: ['**']}]").unwrap();
        let private = super::super::PrivateRepos::default();
        private.set(|repo| repo.as_str().ends_with("/private"));
        let rules = Arc::new(AccessRules::new(policy, 1, Vec::new(), CLOSED).with_private_repos(private));
        let repos =
            ["shop/private", "f/up.test/public", "f/up.test/private"].map(|name| name.parse().unwrap());
        assert_eq!(
            repos.each_ref().map(|repo| rules.permissions(robot()).may_inspect(repo)),
            [true, true, false]
        );
        assert!(!rules.permissions(Caller::Anonymous).may_inspect(&repos[0]));
    }

    #[test]
    fn a_shared_subject_gets_no_permission_that_belongs_to_a_person() {
        for rule in [
            "{who: ['system:mirror'], can: [push], repos: [a]}",
            "{who: ['system:mirror'], cluster: [view]}",
            "{who: ['system:authenticated'], cluster: [admin]}",
            "{who: ['system:authenticated'], can: [manage], repos: [a/**]}",
        ] {
            assert!(AccessPolicy::parse(&format!("version: 1\nrules: [{rule}]")).is_err(), "{rule}");
        }
    }
}
