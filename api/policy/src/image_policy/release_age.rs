//! `minimumReleaseAge`: an upstream image is in cooldown until the upstream has returned it at that age.

use std::time::Duration;

use trow_api_spec::ImageName;
use trow_raft_types::Digest;

use super::decision::Mode;
use super::denial::Denial;
use super::facts::Fact;
use super::namespace::NamespacePolicy;
use super::scope::{EffectivePolicy, Scope};
use super::{Policy, rules::Rule};
use crate::duration::{self, brief};
use crate::yaml::Value;
use crate::yaml::reader::{Fields, Reader};

/// The longest minimum.
pub const RELEASE_AGE_MAX: Duration = Duration::from_secs(21 * 24 * 3600);
/// After this many releases in a row were replaced during their cooldown, a denial no longer advises waiting.
const REPLACED_MAX: usize = 2;

/// What a minimum release age needs to know about a digest in an upstream repository.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReleaseAge {
    /// The digest.
    pub digest: Digest,
    /// The time since it was first seen or published. `None` if neither is recorded.
    pub age: Option<Duration>,
    /// The age at which the upstream last returned it.
    pub confirmed: Duration,
    /// Whether an administrator has exempted it from the cooldown.
    pub is_approved: bool,
    /// Whether the namespace, or for a pull the tag, has already used it and therefore keeps it.
    pub is_kept: bool,
    /// Whether the upstream can still confirm it.
    pub presence: Presence,
    /// The reason why Docker Hub's date for it is unknown, if that lookup failed.
    pub date_error: Option<String>,
}

/// The upstream's last response about a digest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Presence {
    /// The upstream returned it.
    Current {
        /// The number of its predecessors in a row that were replaced during their cooldown.
        replaced: usize,
    },
    /// The upstream no longer returns it for any tag that had it.
    Removed {
        /// The digest that the requested tag will serve instead, and the rest of its cooldown.
        successor: Option<(Digest, Duration)>,
    },
    /// The request failed for this reason.
    Unknown(String),
}

impl ReleaseAge {
    /// Returns the facts about a digest that has never been seen.
    pub fn unseen(digest: Digest) -> ReleaseAge {
        ReleaseAge {
            digest,
            age: None,
            confirmed: Duration::ZERO,
            is_approved: false,
            is_kept: false,
            presence: Presence::Current { replaced: 0 },
            date_error: None,
        }
    }

    /// Returns whether the digest may be used under `minimum`. Pulls and admission both decide by this.
    pub fn satisfies(&self, minimum: Duration) -> bool {
        self.confirmed >= minimum || self.is_approved || self.is_kept
    }

    /// Returns the time until a response of the upstream can confirm the digest.
    pub fn remaining(&self, minimum: Duration) -> Duration {
        minimum.saturating_sub(self.age.unwrap_or_default())
    }

    /// Returns whether the digest only lacks that response.
    pub fn is_due(&self, minimum: Duration) -> bool {
        self.confirmed < minimum && self.remaining(minimum).is_zero()
    }

    /// Describes a digest that a tag is held back from.
    pub fn notice(&self, minimum: Duration) -> String {
        match self.remaining(minimum) {
            Duration::ZERO => format!("{} is available once the upstream confirms it", self.digest),
            left => format!("{} is available in {}", self.digest, brief(left)),
        }
    }

    /// Returns why the digest in `repository` cannot be used and what to do, or `None` if it can be used.
    pub fn explain(&self, repository: &str, minimum: Duration) -> Option<String> {
        if self.satisfies(minimum) {
            return None;
        }
        let (digest, left) = (self.digest, self.remaining(minimum));
        let approve = format!("run `trow cooldown approve {repository}@{digest} --reason TEXT`");
        let removed = format!("the upstream removed {digest} before Trow saw it reach this age");
        let age = match (self.age, &self.date_error) {
            (None, _) => format!("{digest} is new to this registry"),
            (Some(age), None) => format!("{digest} is {} old", brief(age)),
            (Some(age), Some(why)) => format!(
                "{digest} was first seen {} ago, and the lookup of its date on Docker Hub failed ({why})",
                brief(age)
            ),
        };
        Some(match &self.presence {
            Presence::Removed { successor: Some((newer, left)) } => {
                format!("{removed}; wait {} until the tag advances to {newer}", brief(*left))
            }
            Presence::Removed { successor: None } => {
                format!(
                    "{removed}; unless the upstream restores it, use another release, or if you trust this one, {approve}"
                )
            }
            Presence::Unknown(why) => format!(
                "{age}, and the upstream must confirm that it still has it: {why}; restore access to the upstream, or \
                 {approve}"
            ),
            Presence::Current { .. } if left.is_zero() => {
                format!(
                    "{age}, but no response of the upstream at this age is recorded yet; try again, or {approve}"
                )
            }
            Presence::Current { replaced } if *replaced >= REPLACED_MAX => format!(
                "{age}, and the tag's last {replaced} releases were replaced during their cooldown; give the image a \
                 shorter minimum, or {approve}"
            ),
            Presence::Current { .. } => format!("{age}; wait {}, or {approve}", brief(left)),
        })
    }
}

/// Returns the denial for an image that is in cooldown, or whose age is unknown.
pub(super) fn check(
    image: &ImageName,
    minimum: Duration,
    age: &Fact<Option<ReleaseAge>>,
) -> Option<(Denial, String)> {
    match age.known() {
        Ok(Some(age)) => {
            let is_unknown = matches!(age.presence, Presence::Unknown(_)) && age.remaining(minimum).is_zero();
            let denial = if is_unknown { Denial::LookupFailed } else { Denial::InCooldown };
            age.explain(&format!("{}/{}", image.host, image.path), minimum).map(|why| (denial, why))
        }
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
    if let (Value::Text(text), Ok(_)) = (&place.node.value, &parsed)
        && duration::is_ambiguous(text)
    {
        let why = format!(
            "{}: the m in {text:?} means minutes: write `min` if that is intended, or days, as in 7d",
            place.field
        );
        reader.warnings.push(why);
    }
    let too_long = || format!("must be at most {}", brief(RELEASE_AGE_MAX));
    let parsed = parsed.and_then(|age| if age > RELEASE_AGE_MAX { Err(too_long()) } else { Ok(age) });
    parsed.map_err(|why| reader.error(&place.field, place.node.at, why)).ok()
}

impl NamespacePolicy {
    /// Returns the minimum for an image that `rule` or the default applies to.
    pub(super) fn release_age_for(&self, rule: Option<&Rule>) -> Duration {
        rule.and_then(|rule| rule.requirements.release_age).unwrap_or(self.release_age)
    }
}

impl EffectivePolicy<'_> {
    /// Returns the minimum for an upstream image, in any mode.
    pub fn release_age(self, image: &ImageName) -> Duration {
        self.settings.release_age_for(self.settings.rule_for(image))
    }

    /// Returns the minimum for an upstream image, or zero if it is not enforced.
    pub fn enforced_release_age(self, image: &ImageName) -> Duration {
        if self.settings.mode == Mode::Enforce { self.release_age(image) } else { Duration::ZERO }
    }
}

impl Scope<'_> {
    /// Returns the longest minimum that may be enforced for an upstream image.
    pub fn enforced_release_age(&self, image: &ImageName) -> Duration {
        self.possible().map(|policy| policy.enforced_release_age(image)).max().unwrap_or_default()
    }
}

impl Policy {
    /// Returns the longest `minimumReleaseAge` in the policy, which is zero if the policy has none.
    pub fn longest_release_age(&self) -> Duration {
        self.release_ages.last().copied().unwrap_or_default()
    }

    /// Returns each `minimumReleaseAge` in the policy.
    pub fn all_release_ages(&self) -> impl Iterator<Item = Duration> {
        self.release_ages.iter().copied()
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
            age: Some(HOUR * hours),
            confirmed: HOUR * hours,
            ..ReleaseAge::unseen(Digest::sha256(b""))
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
        let unrecorded = ReleaseAge::unseen(Digest::sha256(b""));
        for (age, denial) in [
            (Fact::Known(Some(unrecorded.clone())), Some(Denial::InCooldown)),
            (Fact::Known(Some(ReleaseAge { is_approved: true, ..unrecorded })), None),
            (Fact::Known(None), Some(Denial::ImageNotFound)),
            (Fact::Unknown("timed out".to_owned()), Some(Denial::LookupFailed)),
        ] {
            assert_eq!(decide("dev", "nginx", age).denial, denial);
        }
    }

    #[test]
    fn a_release_satisfies_only_the_minimums_at_which_the_upstream_returned_it() {
        let withdrawn =
            ReleaseAge { confirmed: HOUR * 72, presence: Presence::Removed { successor: None }, ..aged(500) };
        let decision = |namespace, age| decide(namespace, "nginx:1", Fact::Known(Some(age)));
        assert_eq!(decision("dev", withdrawn.clone()).denial, None);
        assert!(decision("prod", withdrawn.clone()).message(None).contains("the upstream removed sha256:"));
        assert_eq!(decision("prod", ReleaseAge { is_approved: true, ..withdrawn.clone() }).denial, None);
        assert_eq!(decision("prod", ReleaseAge { is_kept: true, ..withdrawn }).denial, None);
    }

    #[test]
    fn a_denial_says_wait_only_if_waiting_helps() {
        let newer = Digest::sha256(b"newer");
        for (hours, presence, helps, denial) in [
            (4, Presence::Current { replaced: 1 }, true, Denial::InCooldown),
            (4, Presence::Current { replaced: 2 }, false, Denial::InCooldown),
            (4, Presence::Removed { successor: None }, false, Denial::InCooldown),
            (4, Presence::Removed { successor: Some((newer, HOUR)) }, true, Denial::InCooldown),
            (4, Presence::Unknown("timed out".to_owned()), false, Denial::InCooldown),
            (99, Presence::Unknown("timed out".to_owned()), false, Denial::LookupFailed),
            (99, Presence::Current { replaced: 0 }, false, Denial::InCooldown),
        ] {
            let age = ReleaseAge { confirmed: HOUR, presence, ..aged(hours) };
            let decision = decide("dev", "nginx:1", Fact::Known(Some(age)));
            assert_eq!(
                (decision.why.contains("wait"), decision.denial),
                (helps, Some(denial)),
                "{}",
                decision.why
            );
            assert!(!decision.why.contains(&format!("@{newer}")), "{}", decision.why);
        }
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
    fn a_minimum_in_m_causes_a_warning() {
        for (value, warnings) in [("1m", 1), ("1min", 0), ("1h30m", 0)] {
            let policy = Policy::parse(&POLICY.replace("12h", value)).unwrap();
            assert_eq!(
                policy.warnings().iter().filter(|it| it.contains("means minutes")).count(),
                warnings,
                "{value}"
            );
        }
    }

    #[test]
    fn an_enforced_minimum_pins_digests_without_a_mutate_section() {
        let text = POLICY.replace("tagToDigest: true", "");
        let policy = Policy::parse(&text).unwrap();
        assert_eq!(policy.warnings(), [""; 0]);
        assert!(policy.pins_digests());
        assert!(!Policy::parse("version: 1\nmode: warn\nminimumReleaseAge: 3d").unwrap().pins_digests());
        assert!(!Policy::parse("version: 1\nminimumReleaseAge: 0s").unwrap().pins_digests());
    }
}
