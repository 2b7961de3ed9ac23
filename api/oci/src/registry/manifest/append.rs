//! Recognizes pushes that only add signatures or other attachments to a tag.
//!
//! cosign stores all signatures of an image in one manifest, and moves its tag to add one. Such a move is allowed
//! even if the tag is immutable, provided that every earlier signature can still be verified afterwards.

use serde_json::Value;
use trow_api_policy::signature::signed::{SIGNATURE_BYTES_MAX, SIGNATURE_MANIFEST_MAX};
use trow_api_policy::signature::simple_signing;
use trow_api_spec::image::attachment::{Subject, has_only_cosign_layers};
use trow_raft_state::{StateError, View};
use trow_raft_types::command::NewManifest;
use trow_raft_types::{Digest, RepoName, Tag};

/// cosign fails for an image with more signatures or attestations than this.
pub const ENTRIES_MAX: usize = 100;

/// Returns whether moving `tag` from the manifest `old` to `new` only adds attachments.
pub(super) fn only_adds(
    view: &View,
    repo: &RepoName,
    tag: &Tag,
    old: &Digest,
    new: &NewManifest,
) -> Result<bool, StateError> {
    let Some(subject) = Subject::of_tag(tag, old) else { return Ok(false) };
    let Some(old) = view.body(old)? else { return Ok(false) };
    let has_foreign_layers = new.foreign_layers.iter().flatten().next().is_some();
    if has_foreign_layers || !appends(&old, &new.bytes) {
        return Ok(false);
    }
    // An index of referrers has children instead of layers.
    for child in &new.children {
        if !view.manifest(repo, child)?.and_then(|row| row.subject).is_some_and(|of| subject.matches(&of)) {
            return Ok(false);
        }
    }
    Ok(new.blobs.is_empty() || has_only_cosign_layers(&new.bytes))
}

/// Returns whether the manifest `new` only adds entries to `old`, and its signatures can still be verified.
pub fn appends(old: &[u8], new: &[u8]) -> bool {
    // This also rejects JSON that parsers can read differently.
    let Ok(listed) = simple_signing::signatures(new) else { return false };
    let payload_bytes: u64 = listed.signatures.iter().map(|(payload, _)| payload.size).sum();
    !listed.truncated
        && payload_bytes <= SIGNATURE_BYTES_MAX
        && new.len() as u64 <= SIGNATURE_MANIFEST_MAX
        && extends(old, new, if has_only_cosign_layers(new) { "layers" } else { "manifests" })
}

/// Returns whether the manifest `new` is `old` with more entries at the end of `list`.
fn extends(old: &[u8], new: &[u8], list: &str) -> bool {
    let split = |manifest: &[u8]| {
        let mut rest: Value = serde_json::from_slice(manifest).ok()?;
        let Value::Array(entries) = rest.as_object_mut()?.remove(list)? else { return None };
        // cosign's config lists the digests of the layers.
        if let Some(config) = rest.get_mut("config") {
            *config = is_plain(config).then(|| config["mediaType"].clone())?;
        }
        // Without this field, the push could change the media type with which other tags serve the manifest.
        rest["mediaType"].is_string().then_some((entries, rest))
    };
    split(old).zip(split(new)).is_some_and(|((before, old), (after, new))| {
        old == new
            && !before.is_empty()
            && after.strip_prefix(&before[..]).is_some_and(|added| added.iter().all(is_plain))
            && (before.len() + 1..=ENTRIES_MAX).contains(&after.len())
    })
}

/// Returns whether every client can parse `descriptor`. cosign rejects a whole manifest for one field that it
/// cannot parse, such as invalid `data` or a SHA-512 digest.
fn is_plain(descriptor: &Value) -> bool {
    let is_valid = |(key, value): (&String, &Value)| match key.as_str() {
        "mediaType" | "artifactType" => value.is_string(),
        "digest" => value.as_str().is_some_and(|digest| digest.starts_with("sha256:")),
        "size" => value.is_i64(),
        "annotations" => value.as_object().is_some_and(|all| all.values().all(Value::is_string)),
        _ => false,
    };
    descriptor.as_object().is_some_and(|fields| fields.iter().all(is_valid))
}
