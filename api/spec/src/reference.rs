//! The only parser for image references as users and Kubernetes write them.
//!
//! References are interpreted as a kubelet would: `nginx` is `docker.io/library/nginx:latest`, and a digest
//! takes precedence over a tag.

use std::fmt;
use std::str::FromStr;

use trow_raft_types::{Digest, Reference, RepoName, Tag};

use crate::upstream_name::{Host, UpstreamName};

/// An image reference from a Pod spec, for any registry.
///
/// It has a tag, a digest or both. The registry defaults to docker.io, where the organisation defaults to
/// `library`. The tag defaults to `latest` if there is no digest.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ImageName {
    /// The registry in lower case, with its port if it has one.
    pub host: Host,
    /// The repository at the registry, with `library/` for official images of docker.io.
    pub path: RepoName,
    /// The tag as written, or `latest` if there was neither a tag nor a digest.
    pub tag: Option<Tag>,
    /// The digest as written, if any.
    pub digest: Option<Digest>,
}

/// A pullable image in an upstream registry.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct UpstreamImage {
    /// The repository.
    pub name: UpstreamName,
    /// The tag or digest of the manifest.
    pub reference: Reference,
}

/// The error for an invalid image reference.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not a valid image reference: {why}")]
pub struct InvalidImage {
    text: String,
    why: String,
}

/// Maximum number of characters of an invalid reference to include in the error.
const EXCERPT_MAX: usize = 300;

impl InvalidImage {
    /// Creates the error for the reference `text`.
    pub fn new(text: &str, why: impl fmt::Display) -> Self {
        InvalidImage { text: text.chars().take(EXCERPT_MAX).collect(), why: why.to_string() }
    }

    /// Returns the invalid reference, which may be truncated.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Returns the reason why the reference is invalid.
    pub fn why(&self) -> &str {
        &self.why
    }
}

impl fmt::Display for ImageName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.host, self.path)?;
        if let Some(tag) = &self.tag {
            write!(f, ":{tag}")?;
        }
        self.digest.iter().try_for_each(|digest| write!(f, "@{digest}"))
    }
}

impl FromStr for ImageName {
    type Err = InvalidImage;

    fn from_str(text: &str) -> Result<Self, InvalidImage> {
        let invalid = |why: &dyn fmt::Display| InvalidImage::new(text, why);
        // A container runtime would treat this as the ID of an image that it already has, regardless of its origin.
        if is_image_id(text) {
            return Err(invalid(&"an image ID does not identify a repository"));
        }
        let (named, digest) = match text.split_once('@') {
            Some((named, digest)) => (named, Some(digest)),
            None => (text, None),
        };
        // A colon before the last slash belongs to the port.
        let (named, tag) = match named.rsplit_once(':') {
            Some((before, tag)) if !tag.contains('/') => (before, Some(tag)),
            _ => (named, None),
        };
        let (host, path) = match named.split_once('/') {
            Some((first, rest)) if is_registry_host(first) => (first, rest),
            _ => ("docker.io", named),
        };
        let host: Host = host.parse().map_err(|why| invalid(&why))?;
        let path = path.parse::<RepoName>().map_err(|why| invalid(&why))?;
        let path = host.with_library(&path).ok_or_else(|| invalid(&"the name is too long"))?;
        let tag = match (tag, digest) {
            (Some(tag), _) => Some(tag),
            (None, Some(_)) => None,
            (None, None) => Some("latest"),
        };
        let tag = tag
            .map(str::parse)
            .transpose()
            .map_err(|why: trow_raft_types::name::InvalidTag| invalid(&why))?;
        let digest = digest.map(str::parse).transpose();
        let digest = digest.map_err(|why: trow_raft_types::digest::InvalidDigest| invalid(&why))?;
        Ok(ImageName { host, path, tag, digest })
    }
}

/// Returns whether a container runtime treats `text` as an image ID: 64 hex digits, or `sha256:` followed by an
/// ID prefix. For example, `sha256:0a` is not a tag in the repository `sha256`. It runs any image on the
/// Kubernetes node whose ID starts with `0a`.
fn is_image_id(text: &str) -> bool {
    let is_hex = |text: &str| text.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'));
    match text.strip_prefix("sha256:") {
        Some(digits) => !digits.is_empty() && is_hex(digits),
        None => text.len() == 64 && is_hex(text),
    }
}

impl fmt::Display for UpstreamImage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mark = if matches!(self.reference, Reference::Tag(_)) { ':' } else { '@' };
        write!(f, "{}{mark}{}", self.name, self.reference)
    }
}

impl FromStr for UpstreamImage {
    type Err = InvalidImage;

    fn from_str(text: &str) -> Result<Self, InvalidImage> {
        let name: ImageName = text.parse()?;
        UpstreamImage::of(&name).ok_or_else(|| InvalidImage::new(text, "the name is too long"))
    }
}

impl UpstreamImage {
    /// Returns the upstream image that `image` pulls, or `None` if the name is too long to store in this registry.
    pub fn of(image: &ImageName) -> Option<UpstreamImage> {
        let reference = match (image.digest, &image.tag) {
            (Some(digest), _) => Reference::Digest(digest),
            (None, tag) => Reference::Tag(tag.clone()?),
        };
        Some(UpstreamImage { name: UpstreamName::new(image.host.clone(), &image.path)?, reference })
    }
}

/// Returns whether clients treat the first component of an image name as a registry host. Otherwise, it is a
/// namespace on Docker Hub.
pub fn is_registry_host(first: &str) -> bool {
    first.contains(['.', ':']) || first == "localhost"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn images_are_named_as_kubernetes_names_them() {
        let digest = format!("sha256:{}", "0a".repeat(32));
        for (text, whole) in [
            ("nginx", "docker.io/library/nginx:latest".to_owned()),
            ("nginx:1.27", "docker.io/library/nginx:1.27".to_owned()),
            ("acme/app", "docker.io/acme/app:latest".to_owned()),
            ("index.docker.io/nginx", "docker.io/library/nginx:latest".to_owned()),
            ("quay.io/a/b:v1", "quay.io/a/b:v1".to_owned()),
            ("localhost/a", "localhost/a:latest".to_owned()),
            ("localhost:5001/a/b", "localhost:5001/a/b:latest".to_owned()),
            ("localhost:5001/a:v2", "localhost:5001/a:v2".to_owned()),
            (&format!("quay.io/a@{digest}"), format!("quay.io/a@{digest}")),
            (&format!("quay.io/a:v1@{digest}"), format!("quay.io/a@{digest}")),
        ] {
            let image: UpstreamImage = text.parse().unwrap();
            assert_eq!(image.to_string(), whole, "{text}");
            assert_eq!(whole.parse(), Ok(image), "{text}");
        }
        let long = "a/".repeat(125) + "a";
        for bad in
            ["", "Nginx", "nginx:", ":v1", "nginx@", "nginx@sha256:00", "a b", "quay.io/", "nginx:a/", &long]
        {
            assert!(bad.parse::<UpstreamImage>().is_err(), "{bad:?} names something");
        }
    }

    #[test]
    fn a_name_keeps_what_is_written() {
        let digest = format!("sha256:{}", "0a".repeat(32));
        for (text, whole) in [
            ("nginx", "docker.io/library/nginx:latest".to_owned()),
            (&format!("nginx:1.27@{digest}"), format!("docker.io/library/nginx:1.27@{digest}")),
            (&format!("nginx@{digest}"), format!("docker.io/library/nginx@{digest}")),
            ("QUAY.io:443/a/b", "quay.io:443/a/b:latest".to_owned()),
        ] {
            let name: ImageName = text.parse().unwrap();
            assert_eq!(name.to_string(), whole, "{text}");
            assert_eq!(whole.parse(), Ok(name), "{text}");
        }
        // Each part may be as long as it is; only together they are too long for us.
        let long = format!("{}.example/{}", ["a"; 90].join("."), ["a"; 126].join("/"));
        assert!(long.parse::<ImageName>().is_ok() && long.parse::<UpstreamImage>().is_err());
    }

    #[test]
    fn the_id_of_an_image_is_no_name() {
        let id = "0a".repeat(32);
        // A runtime also accepts the first digits of an id.
        let begun = [1, 12, 63].map(|digits| format!("sha256:{}", &id[..digits]));
        for text in begun.into_iter().chain([id.clone(), format!("sha256:{id}"), format!("sha256:{id}0")]) {
            let why = text.parse::<ImageName>().unwrap_err().to_string();
            assert!(why.contains("an image ID"), "{text}: {why}");
        }
        for text in [
            &format!("acme/{id}"),
            &id[..63],
            "sha256:v1",
            "sha256:0A",
            "sha256",
            "acme/sha256:0a",
            "sha1:0a",
        ] {
            assert!(text.parse::<ImageName>().is_ok(), "{text}");
        }
        assert!("sha256:".parse::<ImageName>().is_err());
    }

    #[test]
    fn what_names_no_image_is_repeated_within_bounds() {
        let text = "ä".repeat(100_000);
        assert_eq!(text.parse::<ImageName>().unwrap_err().text().chars().count(), EXCERPT_MAX);
    }
}
