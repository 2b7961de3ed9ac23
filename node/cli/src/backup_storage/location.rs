//! The location of backups, as given on the command line.

use std::ffi::OsString;
use std::fmt;
use std::path::PathBuf;
use std::rc::Rc;

use clap::Args;
use clap::builder::{OsStringValueParser, TypedValueParser};

use super::Storage;
use super::bucket::{Bucket, BucketUrl};
use super::directory::Directory;
use crate::failure::Failure;

/// A directory, or a prefix in an S3 bucket.
#[derive(Clone, Debug, PartialEq)]
pub enum Location {
    /// A local path.
    Directory(PathBuf),
    /// `s3://BUCKET/PREFIX`.
    Bucket(BucketUrl),
}

/// The flags for S3. Everything else is configured by the `AWS_*` variables.
#[derive(Debug, Args)]
pub struct BucketOptions {
    /// Get S3 credentials from the EC2 instance metadata service if no AWS_* variable provides any
    #[arg(long)]
    instance_role: bool,
}

impl Location {
    /// Returns the parser for a command-line argument.
    pub fn parser() -> impl TypedValueParser<Value = Location> {
        OsStringValueParser::new().try_map(Location::parse)
    }

    fn parse(text: OsString) -> Result<Location, String> {
        let is_scheme =
            |scheme: &str| scheme.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'+');
        match text.to_str().and_then(|text| text.split_once("://")).filter(|(scheme, _)| is_scheme(scheme)) {
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("s3") => rest.parse().map(Location::Bucket),
            Some(_) => {
                Err("expected a directory or s3://BUCKET/PREFIX; set the endpoint in AWS_ENDPOINT_URL".into())
            }
            None if text.is_empty() => Err("expected a directory or s3://BUCKET/PREFIX".into()),
            None => Ok(Location::Directory(text.into())),
        }
    }

    /// Opens the storage, without accessing it.
    pub fn open(&self, options: &BucketOptions) -> Result<Rc<dyn Storage>, Failure> {
        Ok(match self {
            Location::Directory(dir) => Rc::new(Directory::at(dir)),
            Location::Bucket(url) => Rc::new(Bucket::from_env(url, options.instance_role)?),
        })
    }

    /// Returns whether this is a bucket.
    pub fn is_bucket(&self) -> bool {
        matches!(self, Location::Bucket(_))
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Location::Directory(dir) => dir.display().fmt(f),
            Location::Bucket(url) => url.fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Location, String> {
        Location::parse(text.into())
    }

    #[test]
    fn all_spellings_of_a_prefix_name_the_same_destination() {
        for text in ["s3://backups/a/b", "s3://backups/a/b/", "S3://backups/a/b"] {
            assert_eq!(parse(text).unwrap().to_string(), "s3://backups/a/b");
        }
        assert_eq!(parse("s3://backups/").unwrap().to_string(), "s3://backups");
    }

    #[test]
    fn a_url_is_never_taken_for_a_directory() {
        for text in
            ["gs://b/p", "https://s3.example.com/b", "s3://", "s3://b//p", "s3://b/../p", "s3://key:secret@b"]
        {
            assert!(parse(text).is_err(), "{text}");
        }
        assert_eq!(parse("./a://b"), Ok(Location::Directory("./a://b".into())));
    }
}
