//! `trow export --images`: selects images by the names that Pods use for them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

use trow_api_spec::{ImageName, UpstreamImage};
use trow_raft_types::Reference;

use super::selection::Selector;
use crate::client::registry::Registry;
use crate::failure::Failure;

/// The maximum size of a list, in bytes.
const LIST_MAX: u64 = 16 << 20;

/// Reads the list in `path`, or on standard input if that is `-`.
pub fn read(path: &Path) -> Result<BTreeSet<ImageName>, Failure> {
    let invalid = |why: String| Failure::Usage(format!("--images {}: {why}", path.display()));
    let mut bytes = Vec::new();
    let read = match path.to_str() {
        Some("-") => io::stdin().take(LIST_MAX + 1).read_to_end(&mut bytes),
        _ => File::open(path).and_then(|file| file.take(LIST_MAX + 1).read_to_end(&mut bytes)),
    };
    if read.map_err(|error| invalid(error.to_string()))? as u64 > LIST_MAX {
        return Err(invalid("the list exceeds 16 MiB".to_owned()));
    }
    let text = String::from_utf8(bytes).map_err(|_| invalid("save the list as UTF-8 text".to_owned()))?;
    parse(&text).map_err(invalid)
}

/// Parses names that are separated by whitespace. A `#` starts a comment.
fn parse(text: &str) -> Result<BTreeSet<ImageName>, String> {
    let mut images = BTreeSet::new();
    for (line, number) in text.trim_start_matches('\u{feff}').lines().zip(1..) {
        for word in line.split('#').next().unwrap_or_default().split_whitespace() {
            images.insert(word.parse().map_err(|why| format!("line {number}: {why}"))?);
        }
    }
    if images.is_empty() { Err("the list has no images".to_owned()) } else { Ok(images) }
}

/// Returns a selector for each image. Upstream images are read through the pull-through cache.
pub async fn selectors(registry: &Registry, images: BTreeSet<ImageName>) -> Result<Vec<Selector>, Failure> {
    let (mut own_hosts, mut selectors) = (BTreeMap::new(), Vec::new());
    for image in images {
        if !own_hosts.contains_key(&image.host) {
            own_hosts.insert(image.host.clone(), registry.is_own_host(&image.host).await?);
        }
        let UpstreamImage { name, reference } = UpstreamImage::of(&image)
            .ok_or_else(|| Failure::Usage(format!("--images: {image} is too long")))?;
        let repo = if own_hosts[&image.host] { image.path } else { name.as_stored().clone() };
        // A runtime pulls `name:tag@digest` by digest. The tag is exported too, unless it has moved.
        if let (Some(tag), Some(digest)) = (image.tag.map(Reference::Tag), image.digest)
            && registry.resolve(&repo, &tag).await? == Some(digest)
        {
            selectors.push(Selector { repo: repo.clone(), reference: Some(tag) });
        }
        selectors.push(Selector { repo, reference: Some(reference) });
    }
    Ok(selectors)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_is_read_as_kubectl_and_editors_write_it() {
        let images =
            parse("\u{feff}# shop\r\nnginx:1 quay.io/a/b\r\n\r\ndocker.io/library/nginx:1 # again").unwrap();
        let names: Vec<_> = images.iter().map(ImageName::to_string).collect();
        assert_eq!(names, ["docker.io/library/nginx:1", "quay.io/a/b:latest"]);
        assert!(parse("nginx\nNGINX").unwrap_err().starts_with("line 2"));
        assert_eq!(parse("# none\n").unwrap_err(), "the list has no images");
    }
}
