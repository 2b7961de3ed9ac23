//! Completes the layouts of `cosign save`, whose entries have a `kind` annotation instead of names.

use trow_api_spec::image::attachment::Subject;

use super::Source;
use crate::image_layout::{Blob, Entry, LayoutError};

const KIND_PREFIX: &str = "dev.cosignproject.cosign/";

/// Gives signatures and attestations the tags that `cosign load` would, and lists the image's referrers.
pub(super) fn name_attachments(Source { layout, entries, .. }: &mut Source) -> Result<(), LayoutError> {
    let images: Vec<_> =
        entries.iter().filter(|entry| matches!(kind(entry), Some("image" | "imageIndex"))).collect();
    let [image] = images[..] else { return Ok(()) };
    let image = image.file().digest;
    for entry in entries.iter_mut() {
        let suffix = match kind(entry) {
            Some("sigs") => "sig",
            Some("atts") => "att",
            _ => continue,
        };
        *entry = Entry::foreign(
            &entry.media_type,
            entry.file(),
            Some(format!("{}.{suffix}", Subject::of(&image))),
        );
    }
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
    entry.annotation("kind")?.strip_prefix(KIND_PREFIX)
}
