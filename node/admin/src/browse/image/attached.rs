//! Finds an image's attachments: referrers, cosign tags and BuildKit attestations in the index.

use trow_api_admin::types::browse::ImageAttachment;
use trow_raft_state::StateError;
use trow_raft_types::Digest;

use crate::blob::rfc3339;
use crate::browse::manifests::{Manifest, ManifestReader, total_size};

const ATTACHED_MAX: usize = 50;

pub(super) fn read(
    manifests: &mut ManifestReader<'_>,
    digest: &Digest,
    image: &Manifest,
) -> Result<Vec<ImageAttachment>, StateError> {
    let (view, repo, mut found) = (manifests.view, manifests.repo, Vec::new());
    let prefix = trow_api_spec::image::attachment::Subject::of(digest).to_string();
    // The tag equal to the bare prefix is the referrers index, for registries without the referrers API.
    for tag in
        view.tags(repo, Some(&prefix), ATTACHED_MAX)?.iter().filter(|tag| tag.as_str().starts_with(&prefix))
    {
        found.extend(view.tag(repo, tag)?.map(|row| row.digest));
    }
    found.extend(
        image.children().into_iter().flatten().filter(|one| one.is_attestation()).map(|one| one.digest),
    );
    view.referrers(repo, digest, None, &mut |referrer, _| {
        found.push(referrer);
        Ok(found.len() < ATTACHED_MAX)
    })?;
    let mut attached: Vec<ImageAttachment> = Vec::new();
    for digest in found.into_iter().take(ATTACHED_MAX) {
        let is_new = attached.iter().all(|other| other.digest != digest);
        let Some(manifest) = manifests.read(&digest)?.filter(|_| is_new) else { continue };
        attached.push(ImageAttachment {
            digest,
            kind: manifest.kind(),
            bytes: total_size(manifest.layers().iter()),
            at: rfc3339(manifest.row.pushed_at),
            by: manifest.row.by,
        });
    }
    Ok(attached)
}
