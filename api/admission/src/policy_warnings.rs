//! Warns about a policy's effect on this registry, mainly about rules that name it and have no effect.
//!
//! An image pulled through this registry is evaluated under its upstream name, so a rule that allows its local
//! name never applies. The policy alone cannot detect this, because it knows neither this registry's names nor
//! its repositories. Rules with a wildcard
//! in the registry host are not checked.

use std::collections::BTreeSet;

use trow_api_policy::image_policy::{DecidedBy, Policy, Verdict};
use trow_api_policy::protection::ProtectionCheck;
use trow_api_spec::{Host, ImageName, Repository, UpstreamName};
use trow_raft_state::{StateError, View};

use crate::image_names::ImageNameResolver;

/// Maximum number of warnings returned.
const WARNINGS_MAX: usize = 100;
/// Maximum number of example images that are checked for a login, and of registries that the warning names.
const SAMPLES_MAX: usize = 2000;
const HOSTS_MAX: usize = 5;

/// Returns a warning for each `allow` rule that matches upstream images by their local names. `other_hosts` are additional hostnames of this registry that
/// are not in the configuration.
pub(super) fn warnings(names: &ImageNameResolver, policy: &Policy, other_hosts: &[String]) -> Vec<String> {
    let warnings = policy.allow_rules().filter_map(|listed| {
        let sample = example_image(&listed.pattern)?;
        let image = names.resolve(&sample, other_hosts).ok()?;
        let passes_through = matches!(image.repository, Some(Repository::Upstream(_))) && image.name.host != sample.host;
        passes_through.then(|| {
            format!(
                "{listed} has no effect: cached images are evaluated by their upstream name, so start the pattern \
                 with {}/",
                image.name.host
            )
        })
    });
    warnings.take(WARNINGS_MAX).collect()
}

/// Returns a warning for each restricting rule for this registry's own images that matches no repository.
pub(super) fn unmatched(
    names: &ImageNameResolver,
    policy: &Policy,
    other_hosts: &[String],
    view: &View,
) -> Result<Vec<String>, StateError> {
    let is_local = |sample| {
        names
            .resolve(&sample, other_hosts)
            .is_ok_and(|image| matches!(image.repository, Some(Repository::Local(_))))
    };
    let mut rules = policy
        .restricting_rules()
        .filter(|rule| example_image(&rule.pattern).is_some_and(is_local))
        .peekable();
    if rules.peek().is_none() {
        return Ok(Vec::new());
    }
    let mut check = ProtectionCheck::new(view)?;
    for rule in rules {
        let path = rule.pattern.split_once('/').and_then(|(_, path)| path.split([':', '@']).next());
        // A pattern such as `HOST/**` may be meant for upstream images.
        let path = path.filter(|path| !path.starts_with('*')).map(str::to_owned);
        check.repos(&rule.to_string(), path.as_slice());
    }
    Ok(check.finish())
}

/// The upstream images that cannot be pulled through this registry anonymously.
pub trait PrivateUpstreams: Send + Sync {
    /// Returns the registries and paths that may have such images. They can contain `*`.
    fn patterns(&self) -> Vec<String>;

    /// Returns whether pulling from the repository requires a login.
    fn requires_login(&self, name: &UpstreamName) -> bool;
}

/// Returns a warning and its remedy if `mutate.mirror` renames images that then require a login to this registry.
pub(super) fn mirror_login(
    policy: &Policy,
    private: &dyn PrivateUpstreams,
) -> Option<(String, &'static str)> {
    let mirror = policy.mutate().mirror.as_ref()?;
    let patterns = private.patterns().into_iter().map(|pattern| format!("{}/x/x", pattern.replace('*', "x")));
    let patterns: Vec<String> = patterns.chain(["docker.io/x/x".to_owned()]).collect();
    // A rule with a wildcard in its host may match a private registry.
    let of_rule = |pattern: &str| match pattern.split_once('/') {
        Some((host, path)) if host.contains('*') => {
            let hosts = patterns.iter().filter_map(|it| it.split('/').next());
            hosts.map(|host| format!("{host}/{path}")).collect()
        }
        _ => vec![pattern.to_owned()],
    };
    let samples =
        patterns.iter().cloned().chain(policy.allow_rules().flat_map(|rule| of_rule(&rule.pattern)));
    let is_rewritten = |image: &ImageName| {
        policy.sections().any(|section| {
            let (decision, _) = section.decide_by_name(image);
            section.mutates(image)
                && !matches!(decision.rule, DecidedBy::Deny(_))
                && (decision.verdict == Verdict::Allow || decision.rule != DecidedBy::Default)
        })
    };
    let mut hosts = BTreeSet::new();
    for image in samples.take(SAMPLES_MAX).filter_map(|sample| example_image(&sample)) {
        let name = UpstreamName::new(image.host.clone(), &image.path);
        if image.host != *mirror
            && !hosts.contains(&image.host)
            && name.is_some_and(|name| private.requires_login(&name))
            && is_rewritten(&image)
        {
            hosts.insert(image.host);
        }
    }
    let more = if hosts.len() > HOSTS_MAX { " and other registries" } else { "" };
    let hosts: Vec<&str> = hosts.iter().take(HOSTS_MAX).map(Host::as_str).collect();
    let text = format!(
        "mutate.mirror renames images from {}{more} that {mirror} serves only after a login, and a Pod's pull secret \
         for the upstream registry does not apply there",
        hosts.join(", ")
    );
    let remedy = "make sure that the Kubernetes nodes log in to Trow, or set `mutate: false` in a rule for these \
                  images";
    (!hosts.is_empty()).then_some((text, remedy))
}

/// Returns an example image that matches `pattern`, ignoring the pattern's tag. Returns `None` if the registry
/// host contains a wildcard.
fn example_image(pattern: &str) -> Option<ImageName> {
    let (host, path) = pattern.split_once('/')?;
    if host.contains('*') {
        return None;
    }
    let path = path.split_once('@').map_or(path, |(path, _)| path);
    let (parents, last) = path.rsplit_once('/').unwrap_or(("", path));
    let last = last.split_once(':').map_or(last, |(last, _)| last);
    let path = if parents.is_empty() { last.to_owned() } else { format!("{parents}/{last}") };
    format!("{host}/{}", path.replace("**", "x").replace('*', "x")).parse().ok()
}

#[cfg(test)]
mod tests {
    use trow_api_spec::Prefixes;

    use super::*;

    struct Private;

    impl PrivateUpstreams for Private {
        fn patterns(&self) -> Vec<String> {
            ["a.io", "b.io/team", "public.io"].map(str::to_owned).into()
        }

        fn requires_login(&self, name: &UpstreamName) -> bool {
            ["a.io/", "b.io/team/"].iter().any(|prefix| name.to_string().starts_with(prefix))
        }
    }

    #[test]
    fn the_mirror_warning_names_the_private_registries_whose_images_are_renamed() {
        for (rules, expected) in [
            ("default: allow", Some("a.io, b.io")),
            ("default: allow\nrequireDigest: true", Some("a.io, b.io")),
            ("default: allow\nallow: [{image: a.io/**, mutate: false}]", Some("b.io")),
            ("default: allow\ndeny: [{image: a.io/**}, {image: b.io/team/**}]", None),
            ("allow: [{image: a.io/shop/web}, {image: b.io/other/**}]", Some("a.io")),
            ("allow: [{image: '*.io/shop/web'}]", Some("a.io")),
            ("allow: [{image: public.io/**}]", None),
            ("namespaces: [{match: [a], default: allow}]", Some("a.io, b.io")),
            ("namespaces: [{match: [a], default: allow, mutate: false}]", None),
        ] {
            let policy =
                Policy::parse(&format!("version: 1\nmutate: {{mirror: trow.test}}\n{rules}")).unwrap();
            let text = mirror_login(&policy, &Private).map(|(text, _)| text);
            let hosts = text.as_ref().and_then(|text| text.split_once(" from ")?.1.split_once(" that "));
            assert_eq!(hosts.map(|(hosts, _)| hosts), expected, "{rules}");
        }
    }

    #[test]
    fn a_rule_that_allows_what_passes_through_us_by_our_name_is_told() {
        let policy = Policy::parse(
            "version: 1\nallow:\n- image: trow.test/f/ghcr.io/acme/**\n- image: trow.test/hub/nginx:1.*\n- image: \
             trow.test/**\n- image: trow.test/f/**\n- image: trow.test/acme/*\n- image: ghcr.io/acme/**\ndeny:\n- image: \
             trow.test/f/quay.io/**\nnamespaces:\n- match: [a]\n  allow: [{image: trow.test/f/quay.io/a}]\n- match: \
             [b]\n  mode: warn\n",
        )
        .unwrap();
        let prefixes = Prefixes::from([("hub".parse().unwrap(), "docker.io".parse().unwrap())]);
        let said = warnings(&ImageNameResolver::new(&["trow.test".to_owned()], &prefixes), &policy, &[]);
        let begins: Vec<&str> =
            said.iter().filter_map(|said| said.split_once(' ')).map(|(at, _)| at).collect();
        assert_eq!(begins, ["allow[0]", "allow[1]", "namespaces[0].allow[0]"], "{said:?}");
        assert!(said[1].ends_with("start the pattern with docker.io/"), "{}", said[1]);
        assert!(warnings(&ImageNameResolver::new(&[], &prefixes), &policy, &[]).is_empty());
    }
}
