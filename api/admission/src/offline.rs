//! Evaluates an image policy without any lookups, for `trow policy test --file`.
//!
//! Names are resolved as in a review. Facts are supplied by the user. If there are none, the result lists the
//! facts that would need to be checked.

use trow_api_policy::image_policy::{
    Decision, Fact, Facts, Labels, Policy, ReleaseAge, ReplicationStatus, RequiredFacts, ScanFacts,
    ScanOutcome, Verdict,
};
use trow_api_policy::signature::AttestationType;
use trow_api_spec::{ImageName, Prefixes};
use trow_raft_types::Digest;

use crate::evaluator::{decide_by_names, decide_with_facts, describe_requirements, with_written_name};
use crate::image_names::ImageNameResolver;

/// The facts assumed for every image. Unspecified facts are false.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AssumedFacts {
    /// The image exists.
    pub exists: bool,
    /// The tag resolves to a digest, which matches the digest in the reference if there is one.
    pub resolves: bool,
    /// All the image's blobs are replicated to their owners.
    pub replicated: bool,
    /// The names of the keys and identities that signed the image.
    pub signed_by: Vec<String>,
    /// The types of the attestations that the image has from a required signer.
    pub attestations: Vec<AttestationType>,
    /// The image is older than its `minimumReleaseAge`.
    pub release_age: bool,
    /// The image has a recent scan result without findings.
    pub vulnerabilities: bool,
}

impl AssumedFacts {
    fn facts(&self, image: &ImageName, needs: &RequiredFacts) -> Facts {
        let missing = || {
            ReplicationStatus::UnderReplicated(
                "the image is not replicated: wait for replication to finish".to_owned(),
            )
        };
        let digest = self.resolves.then(|| image.digest.unwrap_or_else(|| Digest::sha256(b"")));
        let outcome = match self.vulnerabilities {
            true => ScanOutcome::Scanned { reports: Vec::new(), gaps: Vec::new(), unscanned: None },
            false => ScanOutcome::NotScanned("the image has not been scanned for vulnerabilities".to_owned()),
        };
        let unseen = ReleaseAge::unseen(image.digest.unwrap_or_else(|| Digest::sha256(b"")));
        let age = ReleaseAge { is_approved: self.release_age, ..unseen };
        Facts {
            exists: Fact::Known(self.exists),
            replicated: Fact::Known(if self.replicated { ReplicationStatus::Complete } else { missing() }),
            digest: Fact::Known(digest),
            signed_by: Fact::Known(self.signed_by.clone()),
            attestations: needs
                .attestations
                .iter()
                .map(|it| (it.clone(), Fact::Known(self.attestations.contains(&it.kind))))
                .collect(),
            release_age: Fact::Known(Some(age)),
            scan: ScanFacts { outcome: Fact::Known(outcome), ..ScanFacts::default() },
        }
    }
}

/// Evaluates images by name, without lookups.
#[derive(Clone, Debug)]
pub struct OfflineEvaluator {
    policy: Policy,
    names: ImageNameResolver,
    mirror: Vec<String>,
    assumed: Option<AssumedFacts>,
}

impl OfflineEvaluator {
    /// Creates an evaluator for `policy` with the registry's hostnames and prefixes. Member addresses are unknown.
    pub fn new(policy: Policy, hostnames: &[String], prefixes: &Prefixes) -> OfflineEvaluator {
        let mirror = policy.mutate().mirror.iter().map(ToString::to_string).collect();
        OfflineEvaluator { policy, names: ImageNameResolver::new(hostnames, prefixes), mirror, assumed: None }
    }

    /// Sets the facts to assume for every image.
    #[must_use]
    pub fn assuming(self, assumed: AssumedFacts) -> OfflineEvaluator {
        OfflineEvaluator { assumed: Some(assumed), ..self }
    }

    /// Returns whether decisions in `namespace` depend on its labels.
    pub fn needs_labels(&self, namespace: &str) -> bool {
        self.policy.needs_labels(namespace)
    }

    /// Evaluates an image in a namespace with the given labels. Returns the decision and descriptions of the
    /// unchecked facts that must be true for the image to be allowed.
    pub fn decide(&self, text: &str, namespace: &str, labels: &Labels) -> (Decision, Vec<String>) {
        let policy = self.policy.in_namespace(namespace, labels);
        let (written, image) = match self.names.parse(text, &self.mirror) {
            Ok(resolved) => resolved,
            Err(why) => return (policy.decide_invalid_reference(&why), Vec::new()),
        };
        let (decision, required) = decide_by_names(policy, &image);
        let Some(assumed) = &self.assumed else {
            return (with_written_name(decision, &written), describe_requirements(&required));
        };
        let mut judged = required
            .iter()
            .map(|(name, needs)| decide_with_facts(policy, &image, name, &mut assumed.facts(name, needs)));
        let denied = judged.find(|judged| judged.verdict == Verdict::Deny);
        (with_written_name(denied.unwrap_or(decision), &written), Vec::new())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const POLICY: &str = "version: 1
allow:
  - image: quay.io/**
  - image: docker.io/library/*
    requireDigest: true
  - image: trow.test/**
    require: [exists, replicated]
  - image: ghcr.io/**
    require: [resolves]
    signedBy: [a, b]
deny:
  - image: \"quay.io:443/bad\"
mutate: {mirror: mirror.test}
keys:
  a: |
    -----BEGIN PUBLIC KEY-----
    MCowBQYDK2VwAyEA7VkqYFO+Z3LWGZhcd16jxOBqH/h0T/xzicLXG5BSrCM=
    -----END PUBLIC KEY-----
  b: |
    -----BEGIN PUBLIC KEY-----
    MCowBQYDK2VwAyEA7VkqYFO+Z3LWGZhcd16jxOBqH/h0T/xzicLXG5BSrCM=
    -----END PUBLIC KEY-----
";

    fn offline() -> OfflineEvaluator {
        let prefixes = Prefixes::from([("hub".parse().unwrap(), "docker.io".parse().unwrap())]);
        OfflineEvaluator::new(Policy::parse(POLICY).unwrap(), &["trow.test".to_owned()], &prefixes)
    }

    #[track_caller]
    fn check(offline: &OfflineEvaluator, image: &str, verdict: Verdict, needs: &[&str]) -> Decision {
        let (decision, words) = offline.decide(image, "default", &Labels::new());
        assert_eq!(
            (decision.verdict, words),
            (verdict, needs.iter().map(|n| (*n).to_owned()).collect()),
            "{image}"
        );
        decision
    }

    #[test]
    fn a_name_alone_is_judged_as_a_review_judges_it() {
        let (allow, deny) = (Verdict::Allow, Verdict::Deny);
        for (image, verdict, needs) in [
            ("quay.io/a", allow, &[][..]),
            ("quay.io:443/a", allow, &[]),
            ("quay.io:443/bad", deny, &[]),
            ("quay.io:444/a", deny, &[]),
            ("quay.io/A", deny, &[]),
            ("ghcr.io/a@sha256:0", deny, &[]),
            ("ghcr.io/a:1", allow, &["resolves", "signed by a or b"]),
            ("trow.test/a", allow, &["exists", "replicated"]),
            // What comes through this registry is what it is there.
            ("trow.test/f/quay.io/a", allow, &[]),
            ("trow.test:5000/hub/nginx", deny, &[]),
            ("mirror.test/f/quay.io/a", allow, &[]),
            ("other.test/f/quay.io/a", deny, &[]),
            // A rule is for the name that it has.
            ("trow.test:5000/a", deny, &[]),
        ] {
            check(&offline(), image, verdict, needs);
        }
        let why = check(&offline(), "trow.test/hub/nginx", deny, &[]).why;
        assert!(why.ends_with(" (written trow.test/hub/nginx:latest)"), "{why}");
    }

    #[test]
    fn what_is_assumed_is_so_and_nothing_else() {
        let with = |assumed: AssumedFacts| offline().assuming(assumed);
        let (none, by) =
            (AssumedFacts::default(), |names: &[&str]| names.iter().map(|n| (*n).to_owned()).collect());
        for (assumed, image, verdict, says) in [
            (none.clone(), "quay.io/a", Verdict::Allow, ""),
            (none.clone(), "trow.test/a", Verdict::Deny, "image not found"),
            (
                AssumedFacts { exists: true, ..none.clone() },
                "trow.test/a",
                Verdict::Deny,
                "the image is not replicated",
            ),
            (
                AssumedFacts { exists: true, replicated: true, ..none.clone() },
                "trow.test/a",
                Verdict::Allow,
                "",
            ),
            (AssumedFacts { signed_by: by(&["b"]), ..none.clone() }, "ghcr.io/a:1", Verdict::Deny, "tag 1"),
            (
                AssumedFacts { resolves: true, ..none.clone() },
                "ghcr.io/a:1",
                Verdict::Deny,
                "the image is not signed by a or b",
            ),
            (
                AssumedFacts { resolves: true, signed_by: by(&["b"]), ..none },
                "ghcr.io/a:1",
                Verdict::Allow,
                "",
            ),
        ] {
            let decision = check(&with(assumed.clone()), image, verdict, &[]);
            assert!(decision.why.starts_with(says), "{assumed:?}: {}", decision.why);
        }
    }
}
