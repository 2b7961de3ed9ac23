//! Rejects JSON that two parsers could interpret differently.
//!
//! Parsers disagree on which value of a duplicate key wins, and some ignore the case of keys. Such a document
//! could pass validation and mean something else to a client. serde_json limits nesting to 128 levels.

use std::collections::{BTreeMap, HashSet};
use std::fmt;

use serde::de::{self, Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};

/// Checks that `bytes` is a single JSON value without duplicate keys.
pub fn check_unambiguous(bytes: &[u8]) -> Result<(), serde_json::Error> {
    serde_json::from_slice::<Unambiguous>(bytes).map(drop)
}

/// The unrecognized keys of an object, whose values are ignored. A field of this type also makes serde accept
/// only an object, and not an array of the values.
pub type UnknownKeys = BTreeMap<String, de::IgnoredAny>;

/// Finds a key in `others` that a case-insensitive parser would confuse with one in `known`.
pub(super) fn confusable_key<'o>(others: &'o UnknownKeys, known: &[&str]) -> Option<&'o str> {
    let folded = |key: &str| key.replace('\u{17f}', "s").replace('\u{212a}', "k").to_ascii_lowercase();
    others.keys().map(String::as_str).find(|key| {
        let key = folded(key);
        known.iter().any(|known| known.eq_ignore_ascii_case(&key))
    })
}

/// Any value; only its keys are checked.
struct Unambiguous;

impl<'de> Deserialize<'de> for Unambiguous {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Check)
    }
}

struct Check;

impl<'de> Visitor<'de> for Check {
    type Value = Unambiguous;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Unambiguous, E> {
        Ok(Unambiguous)
    }

    fn visit_bool<E>(self, _: bool) -> Result<Unambiguous, E> {
        Ok(Unambiguous)
    }

    fn visit_i64<E>(self, _: i64) -> Result<Unambiguous, E> {
        Ok(Unambiguous)
    }

    fn visit_u64<E>(self, _: u64) -> Result<Unambiguous, E> {
        Ok(Unambiguous)
    }

    fn visit_f64<E>(self, _: f64) -> Result<Unambiguous, E> {
        Ok(Unambiguous)
    }

    fn visit_str<E>(self, _: &str) -> Result<Unambiguous, E> {
        Ok(Unambiguous)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Unambiguous, A::Error> {
        while items.next_element::<Unambiguous>()?.is_some() {}
        Ok(Unambiguous)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Unambiguous, A::Error> {
        let mut keys = HashSet::new();
        while let Some(key) = entries.next_key::<String>()? {
            if keys.contains(&key) {
                let shown: String = key.chars().take(80).collect();
                return Err(de::Error::custom(format_args!("duplicate key {shown:?}")));
            }
            entries.next_value::<Unambiguous>()?;
            keys.insert(key);
        }
        Ok(Unambiguous)
    }
}
