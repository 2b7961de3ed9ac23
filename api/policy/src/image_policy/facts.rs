//! Facts about an image that a decision may need in addition to its name.

use std::time::Duration;

use trow_raft_types::Digest;

use super::release_age::ReleaseAge;
use super::signers::Attestation;
use super::vulnerabilities::{ScanFacts, ScanRequirement};

/// The facts that must be looked up for a decision. Most decisions need none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RequiredFacts {
    /// Whether the image exists.
    pub exists: bool,
    /// Whether all of its blobs are fully replicated.
    pub replicated: bool,
    /// The digest that its tag points to.
    pub digest: bool,
    /// The names of the keys and identities whose signatures to check. One valid signature is enough.
    pub signed_by: Vec<String>,
    /// The attestations to check.
    pub attestations: Vec<Attestation>,
    /// Its age, which must be at least this.
    pub release_age: Option<Duration>,
    /// Its scan result.
    pub scan: Option<ScanRequirement>,
}

impl RequiredFacts {
    /// Returns whether the image's name is sufficient for a decision.
    pub fn is_empty(&self) -> bool {
        *self == RequiredFacts::default()
    }

    /// Returns whether the image or an attestation about it must be signed.
    pub fn needs_signature(&self) -> bool {
        !self.signed_by.is_empty() || !self.attestations.is_empty()
    }

    /// Returns whether the decision holds only for the digest that was checked.
    pub fn depends_on_content(&self) -> bool {
        self.needs_signature() || self.release_age.is_some() || self.scan.is_some()
    }

    /// Returns a description of each requirement, in the terms of the policy.
    pub fn descriptions(&self) -> Vec<String> {
        let required = [(self.exists, "exists"), (self.replicated, "replicated"), (self.digest, "resolves")];
        let required = required.into_iter().filter(|(needed, _)| *needed).map(|(_, word)| word.to_owned());
        let signed =
            (!self.signed_by.is_empty()).then(|| format!("signed by {}", self.signed_by.join(" or ")));
        let attested = self
            .attestations
            .iter()
            .map(|it| format!("{} attested by {}", it.kind, it.signed_by.join(" or ")));
        let age = self.release_age.map(|minimum| format!("at least {} old", crate::duration::brief(minimum)));
        required
            .chain(signed)
            .chain(attested)
            .chain(age)
            .chain(self.scan.map(|_| "vulnerabilities".to_owned()))
            .collect()
    }
}

/// A fact about an image.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Fact<T> {
    /// Not looked up.
    #[default]
    NotChecked,
    /// The lookup succeeded.
    Known(T),
    /// The lookup failed, with a user-facing reason.
    Unknown(String),
}

impl<T> Fact<T> {
    /// Returns the value, or the reason that it is unknown.
    pub(super) fn known(&self) -> Result<&T, &str> {
        match self {
            Fact::Known(value) => Ok(value),
            Fact::Unknown(why) => Err(why),
            Fact::NotChecked => Err("not checked"),
        }
    }
}

/// The replication status of an image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplicationStatus {
    /// The image is fully replicated.
    Complete,
    /// Replicas are missing. The user-facing message says which, and what to do.
    UnderReplicated(String),
}

/// The facts that have been looked up about an image.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Facts {
    /// Whether the image exists.
    pub exists: Fact<bool>,
    /// Whether all of its blobs are fully replicated.
    pub replicated: Fact<ReplicationStatus>,
    /// The digest that its tag points to, or `None` if the tag does not exist.
    pub digest: Fact<Option<Digest>>,
    /// The names of the requested keys and identities that signed the image.
    pub signed_by: Fact<Vec<String>>,
    /// Whether it has each of the requested attestations.
    pub attestations: Vec<(Attestation, Fact<bool>)>,
    /// Its age, or `None` if it does not exist.
    pub release_age: Fact<Option<ReleaseAge>>,
    /// Its scan result, and the context in which that is evaluated.
    pub scan: ScanFacts,
}
