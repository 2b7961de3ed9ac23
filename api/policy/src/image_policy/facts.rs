//! Facts about an image that a decision may need besides its name.

use trow_raft_types::Digest;

/// The facts that must be looked up for a decision. Most need none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Needs {
    /// Whether the image exists.
    pub exists: bool,
    /// Whether all its blobs are on all their nodes.
    pub replicated: bool,
    /// The digest that its tag points to.
    pub digest: bool,
    /// Which of these keys, by name, signed it. One is enough.
    pub signed_by: Vec<String>,
}

impl Needs {
    /// Whether the name alone decides.
    pub fn is_empty(&self) -> bool {
        *self == Needs::default()
    }

    /// In words, as a policy writes them.
    pub fn words(&self) -> Vec<String> {
        let required = [(self.exists, "exists"), (self.replicated, "replicated"), (self.digest, "resolves")];
        let required = required.into_iter().filter(|(needed, _)| *needed).map(|(_, word)| word.to_owned());
        let signed =
            (!self.signed_by.is_empty()).then(|| format!("signed by {}", self.signed_by.join(" or ")));
        required.chain(signed).collect()
    }
}

/// A fact about an image.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Fact<T> {
    /// Not looked up.
    #[default]
    NotAsked,
    /// Found out.
    Known(T),
    /// It could not be found out; the text tells users why.
    Unknown(String),
}

impl<T> Fact<T> {
    /// The value, or why it is not known.
    pub(super) fn known(&self) -> Result<&T, &str> {
        match self {
            Fact::Known(value) => Ok(value),
            Fact::Unknown(why) => Err(why),
            Fact::NotAsked => Err("not checked"),
        }
    }
}

/// Whether an image has the copies that it should have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Copies {
    /// It has them.
    Enough,
    /// It does not; the text tells users what is missing and what to do.
    Missing(String),
}

/// What is known about an image.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Facts {
    /// Whether it exists.
    pub exists: Fact<bool>,
    /// Whether all its blobs are on their nodes.
    pub replicated: Fact<Copies>,
    /// The digest that its tag points to. None if there is no such tag.
    pub digest: Fact<Option<Digest>>,
    /// The names of the keys that signed it, of those that were asked for.
    pub signed_by: Fact<Vec<String>>,
}
