//! Combines the signatures of an image in the registry with the ones being imported.
//!
//! cosign keeps all signatures of an image in one manifest, and so does the referrers tag schema. Overwriting such a
//! tag would drop the signatures that were added at the destination.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde_json::{Value, json};
use trow_api_oci::registry::manifest::append::{ENTRIES_MAX, appends};
use trow_api_spec::image::attachment::Subject;
use trow_raft_types::{Digest, Tag};

/// The manifest that a signature tag should point to.
#[derive(Debug, PartialEq)]
pub enum Combined {
    /// The registry's, which has every imported entry and this many others.
    Existing { others: usize },
    /// The imported one, which has every entry of the registry's.
    Imported,
    /// A new one, with its config unless it is an index.
    Merged { manifest: Bytes, config: Option<Bytes> },
}

/// Returns whether `tag` lists signatures, attestations or referrers. cosign replaces an SBOM instead of adding one.
pub fn is_list(tag: &Tag, target: &Digest) -> bool {
    let suffix = tag.as_str().rsplit_once('.').map(|(_, suffix)| suffix);
    Subject::of_tag(tag, target).is_some() && matches!(suffix, None | Some("sig" | "att"))
}

/// Combines two manifests. If the tag `can_only_grow`, the result keeps the registry's entries in their order.
///
/// # Errors
/// Returns the reason why no manifest can have the entries of both.
pub fn combine(existing: &[u8], imported: &[u8], can_only_grow: bool) -> Result<Combined, String> {
    let [mut merged, new] =
        [existing, imported].map(|bytes| serde_json::from_slice::<Value>(bytes).unwrap_or_default());
    let list = if merged["config"].is_object() { "layers" } else { "manifests" };
    if merged["config"].is_object() != new["config"].is_object() {
        return Err("only one of the two is an index".to_owned());
    }
    let [mut entries, mut added] =
        [&merged, &new].map(|manifest| manifest[list].as_array().cloned().unwrap_or_default());
    let imported_ids: BTreeSet<_> = added.iter().map(|entry| identity(entry, list)).collect();
    let mut ids: BTreeSet<_> = entries.iter().map(|entry| identity(entry, list)).collect();
    let others = ids.difference(&imported_ids).count();
    added.retain(|entry| ids.insert(identity(entry, list)));
    if added.is_empty() {
        return Ok(Combined::Existing { others });
    }
    if others == 0 && (!can_only_grow || appends(existing, imported)) {
        return Ok(Combined::Imported);
    }
    entries.extend(added);
    if list == "layers" && entries.len() > ENTRIES_MAX {
        return Err(format!(
            "together they have more than {ENTRIES_MAX} entries, which cosign cannot verify"
        ));
    }
    let config = (list == "layers").then(|| config_for(&entries));
    if let Some(config) = &config {
        let media_type = merged["config"]["mediaType"].take();
        merged["config"] =
            json!({ "mediaType": media_type, "size": config.len(), "digest": Digest::sha256(config) });
    }
    merged[list] = entries.into();
    let manifest = Bytes::from(merged.to_string());
    if can_only_grow && !appends(existing, &manifest) {
        return Err("the tag cannot be overwritten, and the new entries cannot be appended to it".to_owned());
    }
    Ok(Combined::Merged { manifest, config })
}

/// Identifies an entry. cosign's signatures of one image have the same digest, and differ in their annotations.
fn identity(entry: &Value, list: &str) -> String {
    let mut annotations = if list == "layers" { entry["annotations"].clone() } else { Value::Null };
    annotations.sort_all_objects();
    format!("{} {annotations}", entry["digest"])
}

/// Returns an image config for uncompressed `layers`, in the form that cosign writes.
fn config_for(layers: &[Value]) -> Bytes {
    let diff_ids: Vec<_> = layers.iter().map(|layer| &layer["digest"]).collect();
    let rootfs = json!({ "type": "layers", "diff_ids": diff_ids });
    json!({ "architecture": "", "os": "", "config": {}, "rootfs": rootfs }).to_string().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a cosign manifest with one signature for each character.
    fn signed(signatures: &str) -> Bytes {
        let layer = |signature: char| {
            json!({
                "mediaType": "application/vnd.dev.cosign.simplesigning.v1+json",
                "digest": Digest::sha256(b"payload"),
                "size": 7,
                "annotations": { "dev.cosignproject.cosign/signature": format!("{signature}AAA") },
            })
        };
        let manifest = json!({
            "schemaVersion": 2,
            "mediaType": "application/vnd.oci.image.manifest.v1+json",
            "config": { "mediaType": "application/vnd.oci.image.config.v1+json", "digest": Digest::sha256(b""), "size": 0 },
            "layers": signatures.chars().map(layer).collect::<Vec<_>>(),
        });
        manifest.to_string().into()
    }

    fn layers(manifest: &[u8]) -> Value {
        serde_json::from_slice::<Value>(manifest).unwrap()["layers"].take()
    }

    #[test]
    fn no_signature_of_either_side_is_dropped() {
        for (existing, imported, can_only_grow, expected) in [
            ("ab", "a", false, "ab"),
            ("ab", "ba", true, "ab"),
            ("a", "ba", false, "ba"),
            ("a", "ba", true, "ab"),
            ("ab", "ac", false, "abc"),
            ("ab", "ca", true, "abc"),
        ] {
            let result = match combine(&signed(existing), &signed(imported), can_only_grow).unwrap() {
                Combined::Existing { .. } => signed(existing),
                Combined::Imported => signed(imported),
                Combined::Merged { manifest, .. } => manifest,
            };
            assert_eq!(layers(&result), layers(&signed(expected)), "{existing} and {imported}");
        }
    }

    #[test]
    fn referrers_are_combined_by_digest() {
        let index = |digests: &[&str]| {
            json!({ "manifests": digests.iter().map(|digest| json!({ "digest": digest })).collect::<Vec<_>>() }).to_string()
        };
        let combined = combine(index(&["a", "b"]).as_bytes(), index(&["c", "a"]).as_bytes(), false);
        assert_eq!(combined, Ok(Combined::Merged { manifest: index(&["a", "b", "c"]).into(), config: None }));
        assert!(combine(index(&["a"]).as_bytes(), &signed("a"), false).unwrap_err().contains("index"));
    }

    #[test]
    fn more_signatures_than_cosign_verifies_are_a_conflict() {
        let many: String = ('\u{100}'..).take(ENTRIES_MAX).collect();
        assert!(combine(&signed(&many), &signed("a"), false).unwrap_err().contains("more than 100"));
    }
}
