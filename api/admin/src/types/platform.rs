//! The operating system and architecture of an image.

use std::fmt;
use std::str::FromStr;

use serde::Deserialize;

/// The operating system and CPU architecture of an image.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Platform {
    os: String,
    architecture: String,
    #[serde(default)]
    variant: Option<String>,
}

/// The error for an invalid platform string.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected a platform such as linux/amd64 or linux/arm/v7, not {0:?}")]
pub struct InvalidPlatform(String);

impl Platform {
    /// Returns the platform that this binary runs on.
    pub fn current() -> Self {
        let architecture = match std::env::consts::ARCH {
            "x86_64" => "amd64",
            "x86" => "386",
            "aarch64" => "arm64",
            other => other,
        };
        Platform { os: std::env::consts::OS.to_owned(), architecture: architecture.to_owned(), variant: None }
    }

    /// Returns the platform with the spellings that container runtimes treat as equal replaced by the usual ones.
    #[must_use]
    pub fn normalized(self) -> Platform {
        let architecture = match &*self.architecture.to_ascii_lowercase() {
            "x86_64" | "x86-64" => "amd64".to_owned(),
            "aarch64" => "arm64".to_owned(),
            "i386" => "386".to_owned(),
            other => other.to_owned(),
        };
        let os = if self.os.is_empty() { "linux".to_owned() } else { self.os.to_ascii_lowercase() };
        let is_default = |variant: &String| variant.is_empty() || architecture == "arm64" && variant == "v8";
        Platform { os, variant: self.variant.filter(|variant| !is_default(variant)), architecture }
    }

    /// Returns the operating system and the architecture.
    pub fn os_and_architecture(&self) -> (&str, &str) {
        (&self.os, &self.architecture)
    }

    /// Returns whether the operating system is Linux.
    pub fn is_linux(&self) -> bool {
        self.os == "linux"
    }

    /// Returns the 32-bit platform whose image containerd pulls if there is none for this one.
    pub fn compatible(&self) -> Option<Platform> {
        let architecture = match self.architecture.as_str() {
            // With a variant, a lower variant would come first.
            _ if self.variant.is_some() => return None,
            "amd64" => "386",
            "arm64" => "arm",
            _ => return None,
        };
        Some(Platform { os: self.os.clone(), architecture: architecture.to_owned(), variant: None })
    }

    /// Returns whether an image for `other` matches this platform. Without a variant, all variants match.
    pub fn matches(&self, other: &Platform) -> bool {
        let variant = self.variant.is_none() || self.variant == other.variant;
        self.os == other.os && self.architecture == other.architecture && variant
    }
}

impl fmt::Display for Platform {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.os, self.architecture)?;
        self.variant.as_ref().map_or(Ok(()), |variant| write!(f, "/{variant}"))
    }
}

impl FromStr for Platform {
    type Err = InvalidPlatform;

    fn from_str(text: &str) -> Result<Self, InvalidPlatform> {
        let parts: Vec<&str> = text.split('/').collect();
        let word = |part: &&str| {
            !part.is_empty() && part.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit())
        };
        match parts.as_slice() {
            [os, architecture, rest @ ..] if rest.len() < 2 && parts.iter().all(word) => Ok(Platform {
                os: (*os).to_owned(),
                architecture: (*architecture).to_owned(),
                variant: rest.first().map(|variant| (*variant).to_owned()),
            }),
            _ => Err(InvalidPlatform(text.to_owned())),
        }
    }
}
