//! Properties that an import or the pull-through cache records with a manifest.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// What is known about a manifest beyond its content. Requires feature level 13 unless it is the default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Marks {
    /// Who can pull the manifest under its upstream name. `None` if that is unknown.
    pub visibility: Option<Visibility>,
    /// Whether this is an index that was stored without some of its platforms.
    pub is_sparse: bool,
}

/// Whether an image requires a login. The variants are ordered from the least to the most strict.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Visibility {
    /// It requires no login.
    Public = 1,
    /// Its source required a login. An import can mark it as public.
    Restricted = 2,
    /// Its source fetched it with credentials, or an import marked it as private.
    Private = 3,
}

/// The error for an unknown visibility.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a visibility must be public, restricted or private")]
pub struct InvalidVisibility;

impl Marks {
    /// Returns the marks of a manifest that had `earlier` and is pushed again with these.
    pub fn or(self, earlier: Marks) -> Marks {
        Marks {
            visibility: self.visibility.or(earlier.visibility),
            is_sparse: self.is_sparse || earlier.is_sparse,
        }
    }

    /// Returns the stored form of the visibility.
    pub fn visibility_code(self) -> u32 {
        self.visibility.map_or(0, |visibility| visibility as u32)
    }

    /// Decodes the stored form. An unknown visibility counts as private.
    pub fn decode(visibility: u32, is_sparse: bool) -> Marks {
        let visibility = match visibility {
            0 => None,
            1 => Some(Visibility::Public),
            2 => Some(Visibility::Restricted),
            _ => Some(Visibility::Private),
        };
        Marks { visibility, is_sparse }
    }
}

impl Visibility {
    /// Returns the name used in headers and annotations.
    pub fn as_str(self) -> &'static str {
        match self {
            Visibility::Public => "public",
            Visibility::Restricted => "restricted",
            Visibility::Private => "private",
        }
    }
}

impl fmt::Display for Visibility {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for Visibility {
    type Err = InvalidVisibility;

    fn from_str(text: &str) -> Result<Self, InvalidVisibility> {
        let all = [Visibility::Public, Visibility::Restricted, Visibility::Private];
        all.into_iter().find(|one| one.as_str() == text).ok_or(InvalidVisibility)
    }
}
