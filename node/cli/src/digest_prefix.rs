//! Abbreviated digests, as tables print them.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use trow_raft_types::Digest;

use super::failure::Failure;

/// The fewest digits, which is also the minimum of the server's search.
const DIGITS_MIN: usize = 6;

/// A digest, or its algorithm and first digits.
#[derive(Clone, Debug)]
pub struct DigestPrefix(String);

impl FromStr for DigestPrefix {
    type Err = String;

    fn from_str(text: &str) -> Result<DigestPrefix, String> {
        let is_prefix = |(algorithm, length): (&str, usize)| {
            text.strip_prefix(algorithm).is_some_and(|digits| {
                (DIGITS_MIN..=length).contains(&digits.len())
                    && digits.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
            })
        };
        match [("sha256:", 64), ("sha512:", 128)].into_iter().any(is_prefix) {
            true => Ok(DigestPrefix(text.to_owned())),
            false => Err(format!(
                "expected a digest such as sha256:…, with at least its first {DIGITS_MIN} digits"
            )),
        }
    }
}

impl DigestPrefix {
    /// Returns the digest, unless it is abbreviated.
    pub(crate) fn whole(&self) -> Option<Digest> {
        self.0.parse().ok()
    }

    /// Returns the only one of `candidates` that matches. `place` says where they are from.
    pub(crate) fn select(
        &self,
        candidates: impl Iterator<Item = Digest>,
        place: &str,
    ) -> Result<Digest, Failure> {
        let found: BTreeSet<Digest> = candidates.filter(|it| it.to_string().starts_with(&self.0)).collect();
        match (found.first(), found.len()) {
            (Some(only), 1) => Ok(*only),
            (_, 0) => Err(Failure::Failed(format!(
                "found no digest in {place} that starts with {self}: use the whole digest"
            ))),
            (_, count) => {
                Err(Failure::Failed(format!("{count} digests in {place} start with {self}: use more digits")))
            }
        }
    }
}

impl fmt::Display for DigestPrefix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_selects_a_digest_only_if_no_other_matches() {
        let all = ["abcdef1", "abcdef2", "abcdef2"]
            .map(|start| format!("sha256:{start:0<64}").parse::<Digest>().unwrap());
        let select = |text: &str| {
            text.parse::<DigestPrefix>()
                .unwrap()
                .select(all.into_iter(), "a/b")
                .map_err(|why| why.to_string())
        };
        assert_eq!(select("sha256:abcdef2"), Ok(all[1]));
        assert!(select("sha256:abcdef").unwrap_err().starts_with("2 digests"));
        assert!(select("sha512:abcdef2").unwrap_err().starts_with("found no"));
        assert!(
            ["sha256:abcde", "abcdef12", "sha256:ABCDEF"]
                .iter()
                .all(|text| text.parse::<DigestPrefix>().is_err())
        );
    }
}
