//! `minimumReleaseAge`: an upstream image is in cooldown until it is old enough or approved.

use std::time::Duration;

use trow_api_spec::ImageName;
use trow_raft_types::Digest;

use super::decision::Mode;
use super::denial::Denial;
use super::facts::Fact;
use super::namespace::NamespacePolicy;
use super::{Policy, rules::Rule};
use crate::duration::{self, brief};
use crate::yaml::Value;
use crate::yaml::reader::{Fields, Reader};

/// The longest minimum. A cached manifest that nobody pulls expires after 30 days, which would restart its cooldown.
pub const RELEASE_AGE_MAX: Duration = Duration::from_secs(21 * 24 * 3600);

/// The age of a digest in an upstream repository.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReleaseAge {
    /// The digest.
    pub digest: Digest,
    /// The time since it was first cached or published. `None` if neither is recorded.
    pub age: Option<Duration>,
    /// Whether an administrator has exempted it from the cooldown.
    pub is_approved: bool,
    /// If the upstream has withdrawn it from the requested tag, the longest cooldown that it is known to have completed.
    pub withdrawn_after: Option<Duration>,
}

impl ReleaseAge {
    /// Returns the rest of the cooldown, or `None` if the digest is not in cooldown.
    pub fn remaining(&self, minimum: Duration) -> Option<Duration> {
        let left = minimum.saturating_sub(self.age.unwrap_or_default());
        (!self.is_approved && !left.is_zero()).then_some(left)
    }

    /// Returns whether the digest has completed its cooldown without being withdrawn, or is approved.
    pub fn satisfies(&self, minimum: Duration) -> bool {
        self.remaining(minimum).is_none() && !self.is_withdrawn(minimum)
    }

    fn is_withdrawn(&self, minimum: Duration) -> bool {
        !self.is_approved && self.withdrawn_after.is_some_and(|completed| completed < minimum)
    }

    /// Returns why the digest in `repository` cannot be used and what to do, or `None` if it can be used.
    pub fn explain(&self, repository: &str, minimum: Duration) -> Option<String> {
        let digest = self.digest;
        let approve = format!("run `trow cooldown approve {repository}@{digest} --reason TEXT`");
        if self.is_withdrawn(minimum) {
            return Some(format!(
                "the upstream removed {digest} from this tag, possibly during its cooldown; use another release, or \
                 {approve}"
            ));
        }
        let left = brief(self.remaining(minimum)?);
        let age =
            self.age.map_or_else(|| "new to this registry".to_owned(), |age| format!("{} old", brief(age)));
        Some(format!("{digest} is {age}; wait {left}, or {approve}"))
    }
}

/// Returns the denial for an image that is in cooldown, or whose age is unknown.
pub(super) fn check(
    image: &ImageName,
    minimum: Duration,
    age: &Fact<Option<ReleaseAge>>,
) -> Option<(Denial, String)> {
    match age.known() {
        Ok(Some(age)) => age
            .explain(&format!("{}/{}", image.host, image.path), minimum)
            .map(|why| (Denial::InCooldown, why)),
        Ok(None) => {
            Some((Denial::ImageNotFound, "image not found, so its age is unknown: check the name".to_owned()))
        }
        Err(why) => Some((Denial::LookupFailed, format!("failed to check the image's age: {why}"))),
    }
}

/// Parses the field `minimumReleaseAge` of a section, if it has one.
pub(super) fn parse(reader: &mut Reader, section: &Fields<'_>) -> Option<Duration> {
    let place = reader.not_empty(section, "minimumReleaseAge", "is empty: specify a duration such as 3d")?;
    let parsed = match &place.node.value {
        Value::Number(0.0) => Ok(Duration::ZERO),
        Value::Text(text) => duration::parse(text).map_err(|why| why.to_string()),
        _ => Err("expected a duration with a unit, such as 3d".to_owned()),
    };
    let too_long =
        || format!("must be at most {}, because unused cached images expire", brief(RELEASE_AGE_MAX));
    let parsed = parsed.and_then(|age| if age > RELEASE_AGE_MAX { Err(too_long()) } else { Ok(age) });
    parsed.map_err(|why| reader.error(&place.field, place.node.at, why)).ok()
}

impl NamespacePolicy {
    /// Returns the minimum for an image that `rule` or the default applies to.
    pub(super) fn release_age_for(&self, rule: Option<&Rule>) -> Duration {
        rule.and_then(|rule| rule.requirements.release_age).unwrap_or(self.release_age)
    }
}

impl Policy {
    /// Returns the longest `minimumReleaseAge` in the policy, which is zero if the policy has none.
    pub fn longest_release_age(&self) -> Duration {
        self.longest_release_age
    }

    /// Returns each minimum that applies to an upstream image in some namespace, in any mode.
    pub fn release_ages(&self, image: &ImageName) -> impl Iterator<Item = Duration> {
        let sections = std::iter::once(&self.top).chain(&self.overrides);
        sections.map(|section| section.release_age_for(section.rule_for(image)))
    }

    /// Returns the longest of [`Self::release_ages`].
    pub fn release_age_anywhere(&self, image: &ImageName) -> Duration {
        self.release_ages(image).max().unwrap_or_default()
    }

    /// Returns the minimum for which pulls of an upstream tag are held back. Pulls have no namespace.
    pub fn release_age_for_pulls(&self, image: &ImageName) -> Duration {
        match self.top.mode {
            Mode::Enforce => self.top.release_age_for(self.top.rule_for(image)),
            Mode::Warn | Mode::Audit => Duration::ZERO,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Facts, Labels, Verdict};
    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);
    const POLICY: &str = "version: 1
default: allow
minimumReleaseAge: 3d
allow:
  - image: docker.io/acme/nightly
    minimumReleaseAge: 12h
  - image: ghcr.io/acme/**
    minimumReleaseAge: 0s
namespaces:
  - match: [prod]
    minimumReleaseAge: 7d
mutate: {tagToDigest: true}
";

    fn decide(namespace: &str, image: &str, age: Fact<Option<ReleaseAge>>) -> super::super::Decision {
        let facts = Facts { release_age: age, ..Facts::default() };
        Policy::parse(POLICY)
            .unwrap()
            .in_namespace(namespace, &Labels::new())
            .decide(&image.parse().unwrap(), &facts)
    }

    fn aged(hours: u32) -> ReleaseAge {
        ReleaseAge {
            digest: Digest::sha256(b""),
            age: Some(HOUR * hours),
            is_approved: false,
            withdrawn_after: None,
        }
    }

    #[test]
    fn a_rule_overrides_the_namespace_which_overrides_the_top_level() {
        for (namespace, image, first_allowed) in [
            ("dev", "nginx", 72),
            ("prod", "nginx", 168),
            ("dev", "acme/nightly", 12),
            ("prod", "acme/nightly", 12),
        ] {
            let denial = |hours| decide(namespace, image, Fact::Known(Some(aged(hours)))).denial;
            assert_eq!(denial(first_allowed - 1), Some(Denial::InCooldown), "{image} in {namespace}");
            assert_eq!(denial(first_allowed), None, "{image} in {namespace}");
        }
        assert_eq!(decide("prod", "ghcr.io/acme/app", Fact::NotChecked).verdict, Verdict::Allow);
    }

    #[test]
    fn a_denial_says_how_long_to_wait_and_how_to_approve() {
        let digest = Digest::sha256(b"");
        assert_eq!(
            decide("dev", "nginx:1", Fact::Known(Some(aged(4)))).message(None),
            format!(
                "image \"docker.io/library/nginx:1\" denied by minimumReleaseAge \"3d\": {digest} is 4h old; wait \
                 2d 20h, or run `trow cooldown approve docker.io/library/nginx@{digest} --reason TEXT`"
            )
        );
    }

    #[test]
    fn only_an_approval_allows_an_image_without_a_recorded_age() {
        let unrecorded = ReleaseAge { age: None, ..aged(0) };
        for (age, denial) in [
            (Fact::Known(Some(unrecorded)), Some(Denial::InCooldown)),
            (Fact::Known(Some(ReleaseAge { is_approved: true, ..unrecorded })), None),
            (Fact::Known(None), Some(Denial::ImageNotFound)),
            (Fact::Unknown("timed out".to_owned()), Some(Denial::LookupFailed)),
        ] {
            assert_eq!(decide("dev", "nginx", age).denial, denial);
        }
    }

    #[test]
    fn a_withdrawn_release_satisfies_only_the_minimums_that_it_completed() {
        let withdrawn = ReleaseAge { withdrawn_after: Some(HOUR * 72), ..aged(500) };
        let decision = |namespace, age| decide(namespace, "nginx:1", Fact::Known(Some(age)));
        assert_eq!(decision("dev", withdrawn).denial, None);
        assert!(decision("prod", withdrawn).message(None).contains("the upstream removed sha256:"));
        assert_eq!(decision("prod", ReleaseAge { is_approved: true, ..withdrawn }).denial, None);
    }

    #[test]
    fn pulls_ignore_namespaces_and_are_held_back_only_when_enforcing() {
        let (policy, nginx) = (Policy::parse(POLICY).unwrap(), "nginx".parse().unwrap());
        assert_eq!(
            (policy.release_age_for_pulls(&nginx), policy.release_age_anywhere(&nginx)),
            (HOUR * 72, HOUR * 168)
        );
        let audit = Policy::parse(&format!("{POLICY}mode: audit")).unwrap();
        assert_eq!(
            (audit.release_age_for_pulls(&nginx), audit.release_age_anywhere(&nginx)),
            (Duration::ZERO, HOUR * 168)
        );
    }

    #[test]
    fn a_minimum_needs_a_unit_and_has_a_maximum() {
        let parse = |value| Policy::parse(&format!("version: 1\ndefault: allow\nminimumReleaseAge: {value}"));
        for (value, says) in
            [("3", "with a unit"), ("22d", "at most 21d"), ("", "is empty"), ("soon", "expected")]
        {
            assert!(parse(value).unwrap_err()[0].why.contains(says), "{value}");
        }
        for value in ["21d", "30m", "0s"] {
            assert_eq!(parse(value).unwrap().level(), trow_raft_types::command::TRUST_LEVEL);
        }
    }

    #[test]
    fn a_minimum_without_tag_to_digest_causes_a_warning() {
        assert_eq!(Policy::parse(POLICY).unwrap().warnings(), [""; 0]);
        let policy = Policy::parse(&POLICY.replace("tagToDigest: true", "")).unwrap();
        assert!(policy.warnings()[0].contains("mutate.tagToDigest"), "{:?}", policy.warnings());
    }
}
