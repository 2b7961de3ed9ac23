//! Checks an image's signatures or attestations against the trusted signers.
//!
//! One valid signature is sufficient, even if other reads fail. The result is "not signed" only if every candidate was
//! read, and none of them might be valid under a newer trust root.

use std::borrow::Cow;
use std::collections::{BTreeSet, HashMap};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};
use trow_api_policy::signature::identity::Claims;
use trow_api_policy::signature::sigstore::{Keyless, KeylessError, TrustRoot};
use trow_api_policy::signature::{Identity, Signer};
use trow_raft_types::Digest;

use super::candidates::{Candidate, Visitor, Wanted, visit_all};
use super::reader::{ReadFailure, SignatureReader};
use super::signers::TrustedSigner;

/// How long a search continues after its first valid signature, which is all that a rule needs. The other signers are
/// worth storing, but not a timeout.
const OTHERS_WAIT: Duration = Duration::from_millis(250);

/// Returns the positions of the `signers` that signed what is `wanted`.
///
/// # Errors
/// Fails if no signature was found, and some candidates could not be read or verified.
pub(super) async fn signed_by(
    reader: &SignatureReader,
    image: Digest,
    wanted: &Wanted,
    signers: &Arc<[TrustedSigner]>,
) -> Result<BTreeSet<usize>, ReadFailure> {
    let search = Arc::new(Mutex::new(Search { signers: signers.clone(), ..Search::default() }));
    let has_found = search.lock().has_found.clone();
    let read = tokio::select! {
        read = visit_all(reader, image, wanted, search.clone()) => read,
        () = async { has_found.notified().await; tokio::time::sleep(OTHERS_WAIT).await } => Ok(()),
    };
    let Search { found, doubt, .. } = std::mem::take(&mut *search.lock());
    if found.is_empty() {
        doubt.map_or(read, Err)?;
    }
    Ok(found)
}

#[derive(Default)]
struct Search {
    signers: Arc<[TrustedSigner]>,
    roots: ParsedRoots,
    found: BTreeSet<usize>,
    /// Why a signature that claims to be from a trusted identity could not be verified.
    doubt: Option<String>,
    has_found: Arc<Notify>,
}

impl Visitor for Search {
    fn visit(&mut self, candidate: &Candidate) -> ControlFlow<()> {
        let keyless = std::cell::LazyCell::new(|| candidate.keyless());
        for (at, trusted) in self.signers.iter().enumerate() {
            let is_signer = match &trusted.signer {
                _ if self.found.contains(&at) => continue,
                Signer::Key(key) => key.verifies(&candidate.signed.message, &candidate.signed.signature),
                Signer::Identity(identity) => {
                    let Some(keyless) = keyless.as_ref().ok().filter(|it| identity.matches(it.claims()))
                    else {
                        continue;
                    };
                    let result = self.roots.verify(keyless, &identity.trust_root, trusted.root.as_deref());
                    if let Err(Problem { why, is_unknown: true }) = &result {
                        self.doubt = Some(why.clone());
                    }
                    result.is_ok()
                }
            };
            self.found.extend(is_signer.then_some(at));
        }
        if !self.found.is_empty() {
            self.has_found.notify_one();
        }
        if self.found.len() == self.signers.len() {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    }
}

/// The reason why a keyless signature does not count.
struct Problem {
    why: String,
    /// Whether the signature may be valid nevertheless.
    is_unknown: bool,
}

/// The trust roots that a search has needed so far, by name.
#[derive(Default)]
struct ParsedRoots(HashMap<String, Result<TrustRoot, String>>);

impl ParsedRoots {
    /// Verifies a signature against the trust root with this name and content.
    fn verify(&mut self, keyless: &Keyless, name: &str, json: Option<&str>) -> Result<(), Problem> {
        let parse = || match json {
            Some(json) => {
                TrustRoot::parse(json).map_err(|why| format!("trust root {name} is unusable: {why}"))
            }
            None => Err(trow_api_oci::trust_roots::missing_root(name)),
        };
        let root = self.0.entry(name.to_owned()).or_insert_with(parse);
        let root = root.as_ref().map_err(|why| Problem { why: why.clone(), is_unknown: true })?;
        keyless.verify(root).map_err(|error| match error {
            KeylessError::Invalid(why) => Problem { why, is_unknown: false },
            KeylessError::UnknownAuthority(what) => Problem {
                why: format!(
                    "trust root {name} does not know the signature's {what}: check the identity's trustRoot, or update \
                     the root with `trow trust-root refresh` or `import`"
                ),
                is_unknown: true,
            },
            KeylessError::Clock(_) => Problem { why: format!("{error}: check the clock"), is_unknown: true },
        })
    }
}

/// A keyless signature or attestation of an image, whether or not the policy accepts it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeylessSignature {
    /// The predicate type of an attestation.
    pub attestation: Option<String>,
    /// What its certificate says about the signer. This is proven only if `trust_root` is `Ok`.
    pub claims: Claims,
    /// The name of the trust root that verifies it, or the reason why none does.
    pub trust_root: Result<String, String>,
    /// The policy's identities that made it.
    pub identities: Vec<String>,
    /// If it is valid but not by one of the rule's identities, why each does not match.
    pub mismatches: Vec<String>,
}

/// Lists the keyless signatures and attestations of an image. Also returns why the list may be incomplete.
pub(super) async fn survey(
    reader: &SignatureReader,
    image: Digest,
    (identities, required): (Vec<(String, Identity)>, Vec<String>),
    roots: Vec<(String, Option<Cow<'static, str>>)>,
    deadline: Instant,
) -> (Vec<KeylessSignature>, Option<ReadFailure>) {
    let survey = Arc::new(Mutex::new(Survey { identities, required, roots, ..Survey::default() }));
    let read = timeout_at(deadline, async {
        let signatures = visit_all(reader, image, &Wanted::Signatures, survey.clone()).await;
        signatures.and(visit_all(reader, image, &Wanted::AllAttestations, survey.clone()).await)
    });
    let incomplete = read.await.unwrap_or_else(|_| Err("timed out; try again".to_owned())).err();
    let found = std::mem::take(&mut survey.lock().found);
    (found, incomplete)
}

#[derive(Default)]
struct Survey {
    identities: Vec<(String, Identity)>,
    /// The names of the signers that the image's rule lists.
    required: Vec<String>,
    /// The trust roots to try, starting with those of the policy.
    roots: Vec<(String, Option<Cow<'static, str>>)>,
    parsed: ParsedRoots,
    found: Vec<KeylessSignature>,
}

impl Visitor for Survey {
    fn visit(&mut self, candidate: &Candidate) -> ControlFlow<()> {
        let Ok(keyless) = candidate.keyless() else { return ControlFlow::Continue(()) };
        let (mut valid_under, mut first_problem) = (Vec::new(), None);
        for (name, json) in &self.roots {
            match self.parsed.verify(&keyless, name, json.as_deref()) {
                Ok(()) => valid_under.push(name),
                Err(problem) => drop(first_problem.get_or_insert(problem.why)),
            }
        }
        let made_it = |identity: &Identity| {
            valid_under.contains(&&identity.trust_root) && identity.matches(keyless.claims())
        };
        let required =
            Vec::from_iter(self.identities.iter().filter(|(name, _)| self.required.contains(name)));
        let mut mismatches = Vec::new();
        if !valid_under.is_empty() && !required.iter().any(|(_, identity)| made_it(identity)) {
            mismatches.extend(required.into_iter().map(|(name, identity)| {
                format!("{name}: {}", identity.mismatch(keyless.claims()).unwrap_or("trustRoot differs"))
            }));
        }
        let signature = KeylessSignature {
            mismatches,
            attestation: candidate.attestation.clone(),
            claims: keyless.claims().clone(),
            trust_root: valid_under
                .first()
                .map(|name| (*name).clone())
                .ok_or(first_problem.unwrap_or_default()),
            identities: self
                .identities
                .iter()
                .filter(|(_, it)| made_it(it))
                .map(|(name, _)| name.clone())
                .collect(),
        };
        if !self.found.contains(&signature) {
            self.found.push(signature);
        }
        ControlFlow::Continue(())
    }
}
