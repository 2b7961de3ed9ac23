//! Parses htpasswd files as written by `htpasswd -B`, with one `name:bcrypt-hash` per line.
//!
//! Rejecting a password takes the same work whether or not the user exists, regardless of the cost of the
//! user's hash. An empty password is always rejected. Error messages never quote a line.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use bcrypt::HashParts;
use trow_api_policy::access::Caller;

use super::fingerprint::Fingerprint;

/// Maximum length of a username in bytes, as in `htpasswd`.
const NAME_MAX: usize = 255;
/// Maximum bcrypt cost, as in `htpasswd`. Each step doubles the time, and a check at this cost takes seconds.
const COST_MAX: u32 = 17;

/// Users and the hashes of their passwords.
#[derive(Default)]
pub struct Htpasswd {
    users: BTreeMap<String, Hash>,
    /// The highest cost of any hash. Every failed check is padded to this cost.
    cost: u32,
}

struct Hash {
    text: String,
    cost: u32,
}

/// An invalid line in an htpasswd file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {reason}")]
pub struct InvalidLine {
    /// The line number, starting at 1.
    pub line: usize,
    /// The problem and how to fix it.
    pub reason: &'static str,
}

/// The work done by a password check: 2^cost bcrypt rounds for each hash computed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Work(pub u64);

/// Minimum bcrypt cost, and the cost of a check when there are no users.
const COST_MIN: u32 = 4;

impl Htpasswd {
    /// Parses a whole file, skipping empty lines and `#` comments.
    ///
    /// # Errors
    /// Returns all invalid lines.
    pub fn parse(text: &str) -> Result<Htpasswd, Vec<InvalidLine>> {
        let (file, bad) = Htpasswd::parse_valid_lines(text);
        if bad.is_empty() { Ok(file) } else { Err(bad) }
    }

    /// Returns the users on valid lines, and the invalid lines. A user with several lines is omitted.
    pub fn parse_valid_lines(text: &str) -> (Htpasswd, Vec<InvalidLine>) {
        let mut file = Htpasswd { users: BTreeMap::new(), cost: COST_MIN };
        let (mut bad, mut rejected) = (Vec::new(), Vec::new());
        for (index, line) in text.trim_start_matches('\u{feff}').lines().enumerate() {
            let line = line.trim_end();
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let why = match parse_line(line) {
                Ok((name, _)) if file.users.contains_key(name) => "duplicate user",
                Ok((name, hash)) => {
                    file.cost = file.cost.max(hash.cost);
                    file.users.insert(name.to_owned(), hash);
                    continue;
                }
                Err(why) => why,
            };
            bad.push(InvalidLine { line: index + 1, reason: why });
            rejected.extend(line.split_once(':').map(|(name, _)| name));
        }
        // The other line may have the password that was meant to be replaced.
        for name in rejected {
            file.users.remove(name);
        }
        (file, bad)
    }

    /// Returns the number of users.
    pub fn len(&self) -> usize {
        self.users.len()
    }

    /// Returns whether there are no users.
    pub fn is_empty(&self) -> bool {
        self.users.is_empty()
    }

    /// Returns the usernames.
    pub fn names(&self) -> impl Iterator<Item = &String> {
        self.users.keys()
    }

    /// Returns the fingerprint of the user's line.
    pub(super) fn fingerprint(&self, name: &str) -> Option<Fingerprint> {
        Some(Fingerprint::from_line(name, &self.users.get(name)?.text))
    }

    /// Returns the fingerprints of the lines that are absent from `newer`.
    pub(super) fn removed_fingerprints(&self, newer: &Htpasswd) -> impl Iterator<Item = Fingerprint> {
        let is_removed =
            |name: &str, hash: &Hash| newer.users.get(name).is_none_or(|now| now.text != hash.text);
        let removed = self.users.iter().filter(move |(name, hash)| is_removed(name, hash));
        removed.map(|(name, hash)| Fingerprint::from_line(name, &hash.text))
    }

    /// Verifies a user's password, and returns the result and the work done. This is deliberately slow, so it
    /// must not run on a thread that serves requests.
    pub fn check(&self, name: &str, password: &[u8]) -> (bool, Work) {
        let decoy = Hash::decoy(self.cost.max(COST_MIN));
        let (known, hash) = match self.users.get(name) {
            Some(hash) => (true, hash),
            None => (false, &decoy),
        };
        let mut work = Work::default();
        let same = hash.verify(password, &mut work);
        if same && known && !password.is_empty() {
            return (true, work);
        }
        // Pad the work up to that of the highest cost: 2^c + (2^c + 2^(c+1) + … + 2^(max-1)) = 2^max.
        for cost in hash.cost..self.cost {
            Hash::decoy(cost).verify(password, &mut work);
        }
        (false, work)
    }
}

/// Parses a line into a username and a hash.
fn parse_line(line: &str) -> Result<(&str, Hash), &'static str> {
    let (name, hash) = line.split_once(':').ok_or("expected name:hash, as written by `htpasswd -B`")?;
    if name.is_empty() || name.len() > NAME_MAX {
        return Err("the name must have 1 to 255 bytes");
    }
    if name.chars().any(|c| c.is_control() || c.is_whitespace()) {
        return Err("the name contains whitespace or control characters");
    }
    if name == Caller::ADMIN {
        return Err("the name admin is reserved for the admin token: choose another name");
    }
    if Caller::RESERVED.contains(&name) {
        return Err("the name is reserved: choose another name");
    }
    Ok((name, hash.parse()?))
}

impl FromStr for Hash {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, &'static str> {
        if !["$2y$", "$2b$", "$2a$"].iter().any(|prefix| text.starts_with(prefix)) {
            return Err("the password is not hashed with bcrypt: use `htpasswd -B`");
        }
        let parts: HashParts = text.parse().map_err(|_| "the bcrypt hash is malformed")?;
        let cost = parts.get_cost();
        if !(COST_MIN..=COST_MAX).contains(&cost) {
            return Err("the bcrypt cost must be between 4 and 17");
        }
        Ok(Hash { text: text.to_owned(), cost })
    }
}

impl Hash {
    /// Returns a hash that matches no known password.
    fn decoy(cost: u32) -> Hash {
        Hash { text: format!("$2b${cost:02}${}", ".".repeat(53)), cost }
    }

    fn verify(&self, password: &[u8], work: &mut Work) -> bool {
        work.0 += 1 << self.cost;
        bcrypt::verify(password, &self.text).unwrap_or(false)
    }
}

impl fmt::Debug for Htpasswd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Htpasswd({} users)", self.users.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Made by Apache's `htpasswd -nbB -C 5 alice wonderland`.
    const ALICE: &str = "alice:$2y$05$QCwViqGzgBLto1iwk6PA0.oO2aMraA4Cd4kKgGuyDXl5.tiApTw9u";

    fn hash(password: &str, cost: u32) -> String {
        bcrypt::hash(password, cost).unwrap()
    }

    #[test]
    fn users_of_the_usual_tools_are_let_in() {
        let file = Htpasswd::parse(&format!("\u{feff}# staff\n\n{ALICE}\r\n")).unwrap();
        assert!(file.check("alice", b"wonderland").0);
        for (name, password) in [("alice", "Wonderland"), ("alice", ""), ("Alice", "wonderland"), ("", "")] {
            assert!(!file.check(name, password.as_bytes()).0, "{name}:{password}");
        }
        for prefix in ["$2a$", "$2b$", "$2y$"] {
            let text = format!("bob:{}", hash("builder", 4).replacen("$2b$", prefix, 1));
            assert!(Htpasswd::parse(&text).unwrap().check("bob", b"builder").0, "{prefix}");
        }
    }

    #[test]
    fn nobody_has_an_empty_password() {
        let file = Htpasswd::parse(&format!("bob:{}", hash("", 4))).unwrap();
        assert!(!file.check("bob", b"").0);
        assert!(!Htpasswd::default().check("bob", b"").0);
    }

    #[test]
    fn refusing_takes_the_same_work_for_every_name() {
        let (cheap, dear) = (hash("a", 4), hash("b", 7));
        let file = Htpasswd::parse(&format!("cheap:{cheap}\ndear:{dear}\n")).unwrap();
        for name in ["cheap", "dear", "nobody", ""] {
            assert_eq!(file.check(name, b"wrong"), (false, Work(1 << 7)), "{name}");
        }
        assert_eq!(file.check("cheap", b""), (false, Work(1 << 7)));
        assert_eq!(file.check("cheap", b"a"), (true, Work(1 << 4)));
    }

    #[test]
    fn every_bad_line_is_named_without_its_hash() {
        let good = hash("x", 4);
        let lines = [
            "no colon".to_owned(),
            format!(":{good}"),
            format!("a b:{good}"),
            format!("{}:{good}", "n".repeat(256)),
            format!("admin:{good}"),
            format!("system:{good}"),
            format!("anonymous:{good}"),
            "md5:$apr1$abc$secret-hash".to_owned(),
            "plain:secret-hash".to_owned(),
            "sha:{SHA}secret-hash".to_owned(),
            "argon:$argon2id$v=19$m=65536,t=3,p=4$secret-hash".to_owned(),
            "short:$2y$05$secret-hash".to_owned(),
            format!("dear:{}", good.replacen("$04$", "$18$", 1)),
            format!("cheap:{}", good.replacen("$04$", "$03$", 1)),
            format!("twice:{good}"),
            format!("twice:{good}"),
            format!("fine:{good}"),
        ];
        let bad = Htpasswd::parse(&lines.join("\n")).unwrap_err();
        let expected: Vec<usize> = (1..=14).chain([16]).collect();
        assert_eq!(bad.iter().map(|bad| bad.line).collect::<Vec<_>>(), expected);
        let said: Vec<String> = bad.iter().map(ToString::to_string).collect();
        assert!(said.iter().all(|line| !line.contains("secret") && !line.contains("$2")), "{said:?}");
        assert!(said[4].starts_with("line 5: the name admin is reserved"), "{}", said[4]);
    }
}
