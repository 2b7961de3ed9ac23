//! The signers of a search with their trust roots, and the names under which their results are stored.
//!
//! A stored name is `SIGNER`, followed by `@ROOT#HASH` for an identity and by ` HASH` of an attestation's type. A
//! changed trust root therefore invalidates its results on all nodes. For a pushed image, the name ends with the hash of
//! its [`Attachments`], so that a deleted signature stops counting.

use std::borrow::Cow;

use trow_api_oci::trust_roots;
use trow_api_policy::signature::{AttestationType, Signer};
use trow_api_spec::Repository;
use trow_api_spec::image::attachment::cosign_tags;
use trow_raft_state::{StateError, View};
use trow_raft_types::{Digest, RepoKind, RepoName};

/// Identifies the manifests that are attached to a pushed image.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Attachments(String);

impl Attachments {
    /// An upstream image has the same value at all times, because its results must outlast an outage of the upstream.
    pub(super) fn of(
        view: &View,
        repository: &Repository,
        image: &Digest,
    ) -> Result<Attachments, StateError> {
        match repository {
            Repository::Local(repo) => Attachments::in_repo(view, repo, image),
            Repository::Upstream(_) => Ok(Attachments::default()),
        }
    }

    /// Returns a stored name without its last part, if it is a result for these attachments.
    pub(super) fn strip_from<'n>(&self, stored_name: &'n str) -> Option<&'n str> {
        stored_name.strip_suffix(&self.0)
    }

    fn in_repo(view: &View, repo: &RepoName, image: &Digest) -> Result<Attachments, StateError> {
        let mut all = String::new();
        for tag in cosign_tags(image) {
            all.extend(view.tag(repo, &tag)?.map(|row| format!("{tag}={},", row.digest)));
        }
        view.referrers(repo, image, None, &mut |referrer, _| {
            all += &referrer.to_string();
            Ok(true)
        })?;
        Ok(Attachments(format!(" +{}", hash(&all))))
    }
}

/// A key or an identity that a search accepts.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct TrustedSigner {
    pub(super) name: String,
    pub(super) signer: Signer,
    /// An identity's `trusted_root.json`, if its trust root exists.
    pub(super) root: Option<Cow<'static, str>>,
    pub(super) stored_name: String,
}

impl TrustedSigner {
    /// Resolves a signer of the image, or of an `attestation` about it.
    pub(super) fn new(
        view: &View,
        name: &str,
        signer: &Signer,
        attestation: Option<&AttestationType>,
        attachments: &Attachments,
    ) -> Result<TrustedSigner, StateError> {
        let (mut root, mut stored_name) = (None, name.to_owned());
        if let Signer::Identity(identity) = signer {
            root = trust_roots::find(view, &identity.trust_root)?;
            stored_name += &format!("@{}#{}", identity.trust_root, hash(root.as_deref().unwrap_or_default()));
        }
        if let Some(kind) = attestation {
            stored_name += &format!(" {}", hash(&kind.to_string()));
        }
        stored_name += &attachments.0;
        Ok(TrustedSigner { name: name.to_owned(), signer: signer.clone(), root, stored_name })
    }
}

fn hash(text: &str) -> String {
    Digest::sha256(text.as_bytes()).hex()[..32].to_owned()
}

/// Returns the keys and identities that are known to have signed an image, or `None` if there are none.
///
/// # Errors
/// Fails if the metadata store cannot be read.
pub fn verified_signers(
    view: &View,
    repo: &RepoName,
    image: &Digest,
) -> Result<Option<Vec<String>>, StateError> {
    let Some(stored) = view.verdict(image)? else { return Ok(None) };
    let is_pushed = repo.kind() == RepoKind::Local;
    let attachments =
        if is_pushed { Attachments::in_repo(view, repo, image)? } else { Attachments::default() };
    let current = stored.iter().filter_map(|name| attachments.strip_from(name));
    let mut names = Vec::new();
    for stored in current.filter(|name| !name.contains(' ')) {
        match stored.split_once('@').and_then(|(name, root)| Some((name, root.split_once('#')?))) {
            Some((name, (root, stored_hash))) => {
                let is_current =
                    trust_roots::find(view, root)?.is_some_and(|json| hash(&json) == stored_hash);
                names.extend(is_current.then(|| name.to_owned()));
            }
            None => names.push(stored.to_owned()),
        }
    }
    Ok((!names.is_empty()).then_some(names))
}
