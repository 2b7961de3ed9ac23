//! Converts the `dir:` format of skopeo and podman: one image, whose files are named by their digests.

use trow_raft_types::Digest;
use trow_raft_types::limits::MANIFEST_MAX;

use super::{MANIFEST, Source};
use crate::reader::Location;
use crate::{Entry, LayoutError, Manifest};

pub(super) fn convert(Source { layout, entries, warnings }: &mut Source) -> Result<(), LayoutError> {
    let names = layout.files.list("")?;
    if names.iter().any(|name| name.contains("signature-")) {
        warnings.push("ignoring the signature files, which a registry cannot store in this form".to_owned());
    }
    for name in names {
        if let Ok(digest) = format!("sha256:{}", name.trim_end_matches(".manifest.json")).parse::<Digest>() {
            layout.locate(digest, Location::Named(name));
        }
    }
    let bytes = layout.files.open_inside(MANIFEST)?.read_all(MANIFEST_MAX)?;
    let file = layout.add_generated(bytes.clone());
    let manifest = Manifest::parse(file.digest, None, bytes)
        .map_err(|why| LayoutError::invalid(&layout.dir().join(MANIFEST), why))?;
    entries.push(Entry::foreign(&manifest.media_type, file, None));
    Ok(())
}
