//! Completes the layouts of `cosign save` and Hauler, which mark attachments with a `kind` annotation instead of a tag.
//!
//! cosign saves one image, without names. Hauler lists each attachment under the name of its image.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use trow_api_spec::image::attachment::Subject;
use trow_api_spec::text::excerpt;

use super::Source;
use crate::{Blob, Entry, LayoutError};

const KIND_PREFIXES: [&str; 2] = ["dev.cosignproject.cosign/", "dev.hauler/"];

/// Gives attachments their image's repository and the tags that cosign expects, and lists the image's referrers.
pub(super) fn name_attachments(Source { layout, entries, warnings }: &mut Source) -> Result<(), LayoutError> {
    let images: Vec<Entry> =
        entries.iter().filter(|entry| matches!(kind(entry), Some("image" | "imageIndex"))).cloned().collect();
    let only = images.first().filter(|_| images.len() == 1);
    // `None` marks a name that several images have.
    let mut by_name = BTreeMap::new();
    for image in &images {
        let first = by_name.entry(image.reference()).or_insert(Some(image));
        *first = first.filter(|first| first.file() == image.file());
    }
    // An image with two names may have two versions of its signatures. cosign appends, so the larger is the later.
    entries.sort_by_key(|entry| {
        matches!(kind(entry), Some("sigs" | "atts" | "sboms")).then(|| Reverse(entry.file().size))
    });
    let mut tagged = BTreeMap::new();
    entries.retain_mut(|entry| {
        let suffix = match kind(entry) {
            Some("sigs") => Some("sig"),
            Some("atts") => Some("att"),
            Some("sboms") => Some("sbom"),
            Some(kind) if kind.starts_with("referrers") => None,
            _ => return true,
        };
        if entry.name().is_ok_and(|name| name.tag.is_some_and(|tag| Subject::from_tag_name(&tag).is_some())) {
            return true;
        }
        let named = by_name.get(&entry.reference()).copied().flatten();
        let Some(image) = named.or(only.filter(|_| entry.reference().is_none())) else {
            let (digest, name) = (entry.file().digest, excerpt(entry.reference().unwrap_or_default()));
            warnings.push(format!(
                "ignoring the attachment {digest}, because no single image has its name {name:?}"
            ));
            return false;
        };
        let tag = suffix.map(|suffix| format!("{}.{suffix}", Subject::of(&image.file().digest)));
        let repo = image.host().zip(image.name().ok().and_then(|name| name.repo));
        let name = match (repo, tag) {
            (Some((host, repo)), Some(tag)) => Some(format!("{host}/{repo}:{tag}")),
            (Some((host, repo)), None) => Some(format!("{host}/{repo}@{}", entry.file().digest)),
            (None, tag) => tag,
        };
        let digest = entry.file().digest;
        if let Some(name) =
            name.as_ref().filter(|name| *tagged.entry((*name).clone()).or_insert(digest) != digest)
        {
            warnings.push(format!(
                "ignoring the attachment {digest}, because the archive has another one for {name}"
            ));
            return false;
        }
        *entry = Entry::foreign(&entry.media_type, entry.file(), name);
        true
    });
    let Some(image) = only.map(|image| image.file().digest) else { return Ok(()) };
    // cosign 3 saves the files of referrers, but no entries for them.
    for digest in layout.digests()? {
        let file = Blob { digest, size: layout.content(&digest)?.size() };
        match layout.manifest(file, None) {
            Ok(manifest) if manifest.subject == Some(image) => {
                entries.push(Entry::foreign(&manifest.media_type, file, None));
            }
            // A corrupt file may have been a signature.
            Err(error @ (LayoutError::Corrupt(..) | LayoutError::Io(..))) => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

fn kind(entry: &Entry) -> Option<&str> {
    let kind = entry.annotation("kind")?;
    KIND_PREFIXES.iter().find_map(|prefix| kind.strip_prefix(prefix))
}
