//! Parses `keys`, `identities` and `attestations`, and checks the requirements that refer to them.

use trow_api_spec::text::excerpt;

use super::Policy;
use super::denial::Denial;
use super::facts::Facts;
use super::pattern::is_tag_byte;
use super::rules::Requirements;
use crate::signature::identity::{ClaimPattern, GITHUB_ISSUER};
use crate::signature::sigstore::DEFAULT_ROOT;
use crate::signature::{AttestationType, Identity, PublicKey, Signer};
use crate::yaml::reader::{FieldValue, Fields, Invalid, Reader};
use crate::yaml::{Position, Value};

/// The valid fields of an identity and of an attestation.
pub(super) const IDENTITY: &[&str] =
    &["issuer", "subject", "sourceRepository", "sourceRepositoryOwnerId", "trustRoot"];
pub(super) const ATTESTATION: &[&str] = &["type", "signedBy"];

/// The maximum number of keys, and of identities.
const SIGNERS_MAX: usize = 100;
/// The maximum length of the name of a key, an identity or a trust root.
const NAME_MAX: usize = 64;
/// The maximum number of attestations in a rule. Each takes a search of its own.
const ATTESTATIONS_MAX: usize = 8;

/// An attestation that a rule requires.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attestation {
    /// Its type.
    pub kind: AttestationType,
    /// The names of the keys and identities, one of which must have signed it.
    pub signed_by: Vec<String>,
}

/// A name in `signedBy`, with its field path and position.
pub(super) type SignerRef = (String, Position, String);

/// Checks the name of a key, an identity or a trust root.
///
/// # Errors
/// Says what a name consists of.
pub fn check_name(name: &str) -> Result<(), String> {
    let is_name = (1..=NAME_MAX).contains(&name.len()) && name.bytes().all(is_tag_byte);
    is_name
        .then_some(())
        .ok_or_else(|| format!("name must have 1 to {NAME_MAX} letters, digits, '.', '_' or '-'"))
}

/// Parses the keys and identities. An invalid one keeps its name, so that `signedBy` can still refer to it.
pub(super) fn signers(reader: &mut Reader, top: &Fields<'_>) -> Vec<(String, Option<Signer>)> {
    let mut all = named(reader, top.get("keys"), "a key", &[], key);
    let identities = named(reader, top.get("identities"), "an identity", &all, identity);
    all.extend(identities);
    all
}

fn named(
    reader: &mut Reader,
    place: Option<FieldValue<'_>>,
    what: &str,
    taken: &[(String, Option<Signer>)],
    read: fn(&mut Reader, &FieldValue<'_>) -> Option<Signer>,
) -> Vec<(String, Option<Signer>)> {
    let Some(place) = place else { return Vec::new() };
    if let Value::Mapping(all) = &place.node.value
        && all.len() > SIGNERS_MAX
    {
        reader.error(
            &place.field,
            place.node.at,
            format!("at most {SIGNERS_MAX} {} are supported", place.field),
        );
        return all.iter().map(|field| (field.key.clone(), None)).collect();
    }
    let Some(fields) = reader.fields(&place, &[]) else { return Vec::new() };
    let signers = fields.entries.iter().map(|field| {
        let place = FieldValue { field: fields.path_of(&field.key), node: &field.node };
        if let Err(why) = check_name(&field.key) {
            reader.error(&place.field, field.at, format!("{what} {why}"));
        } else if taken.iter().any(|(name, _)| *name == field.key) {
            reader.error(&place.field, field.at, "a key has the same name: rename one of them");
        }
        (field.key.clone(), read(reader, &place))
    });
    signers.collect()
}

fn key(reader: &mut Reader, place: &FieldValue<'_>) -> Option<Signer> {
    let key = PublicKey::from_pem(reader.text(place)?);
    key.map(Signer::Key).map_err(|why| reader.error(&place.field, place.node.at, why)).ok()
}

fn identity(reader: &mut Reader, place: &FieldValue<'_>) -> Option<Signer> {
    let fields = reader.fields(place, IDENTITY)?;
    reader.require(&fields, "issuer", &format!("specify the OIDC issuer, such as {GITHUB_ISSUER}"));
    if !fields.has("sourceRepository") {
        reader.require(
            &fields,
            "subject",
            "specify subject, sourceRepository or both, or anyone's signature would count",
        );
    }
    // An empty field would silently widen the identity.
    let [issuer, subject, repository, owner, root] =
        std::array::from_fn(|at| reader.not_empty(&fields, IDENTITY[at], "is empty: specify a value"));
    let source_repository_owner_id = owner.and_then(|place| match place.node.value {
        Value::Number(_) => reader.integer(&place, 0, "an ID such as \"1234\"").map(|id| id.to_string()),
        _ => reader.text(&place).map(str::to_owned),
    });
    let trust_root = root.and_then(|place| {
        let name = reader.text(&place)?;
        check_name(name)
            .map_err(|why| reader.error(&place.field, place.node.at, format!("a trust root's {why}")))
            .ok()?;
        Some(name)
    });
    let subject = subject.and_then(|place| reader.parsed(&place));
    let source_repository = repository.and_then(|place| {
        ClaimPattern::repository(reader.text(&place)?)
            .map_err(|why| reader.error(&place.field, place.node.at, why))
            .ok()
    });
    Some(Signer::Identity(Identity {
        issuer: issuer_url(reader, &issuer?)?,
        subject,
        source_repository,
        source_repository_owner_id,
        trust_root: trust_root.unwrap_or(DEFAULT_ROOT).to_owned(),
    }))
}

/// Parses an issuer. No certificate has one that is not a URL, so such an identity would deny every image.
fn issuer_url(reader: &mut Reader, place: &FieldValue<'_>) -> Option<String> {
    let text = reader.text(place)?;
    let stray = text.chars().find(|c| !c.is_ascii_graphic() || "\"'`<>".contains(*c));
    let is_url = text.parse::<http::Uri>().is_ok_and(|url| {
        matches!(url.scheme_str(), Some("https" | "http")) && url.host().is_some_and(|host| !host.is_empty())
    });
    if stray.is_some() || !is_url {
        let remedy = stray
            .map_or(format!("use one such as {GITHUB_ISSUER}"), |c| format!("remove the character {c:?}"));
        let Position { line, column } = place.node.at;
        let why = format!("{:?} is not a URL: {remedy}", excerpt(text));
        reader.errors_if_new.push(Invalid { field: place.field.clone(), line, column, why });
    }
    Some(text.to_owned())
}

/// Parses the field `signedBy`, and adds its names to `references`.
pub(super) fn signed_by(
    reader: &mut Reader,
    fields: &Fields<'_>,
    references: &mut Vec<SignerRef>,
) -> Vec<String> {
    let list = reader.not_empty(fields, "signedBy", "is empty: list a key or omit the field");
    reader.items(list, |reader, place| {
        let name = reader.text(&place)?.to_owned();
        references.push((place.field, place.node.at, name.clone()));
        Some(name)
    })
}

/// Parses a rule's `attestations`, and adds the names of their signers to `references`.
pub(super) fn attestations(
    reader: &mut Reader,
    rule: &Fields<'_>,
    references: &mut Vec<SignerRef>,
) -> Vec<Attestation> {
    let list = reader.not_empty(rule, "attestations", "is empty: list an attestation or omit the field");
    let all = reader.items(list, |reader, place| {
        let fields = reader.fields(&place, ATTESTATION)?;
        reader.require(&fields, "type", "specify provenance, sbom, or the URI of a predicate type");
        reader.require(
            &fields,
            "signedBy",
            "list a key or an identity, because anyone can attach an unsigned attestation",
        );
        let signed_by = signed_by(reader, &fields, references);
        let kind = reader.not_empty(&fields, "type", "is empty: specify a type such as provenance")?;
        Some(Attestation { kind: reader.parsed(&kind)?, signed_by })
    });
    if all.len() > ATTESTATIONS_MAX {
        reader.error(
            &rule.path_of("attestations"),
            rule.at,
            format!("at most {ATTESTATIONS_MAX} attestations are supported"),
        );
    }
    all
}

impl Policy {
    /// Returns the keys and identities with their names.
    pub fn signers(&self) -> impl Iterator<Item = (&str, &Signer)> {
        self.signers.iter().map(|(name, signer)| (name.as_str(), signer))
    }

    /// Returns the identities with their names.
    pub fn identities(&self) -> impl Iterator<Item = (&str, &Identity)> {
        self.signers().filter_map(|(name, signer)| match signer {
            Signer::Identity(identity) => Some((name, identity)),
            Signer::Key(_) => None,
        })
    }

    /// Returns the denial for the first signature or attestation that `requirements` need and the image lacks.
    pub(super) fn check_signatures(
        &self,
        requirements: &Requirements,
        facts: &Facts,
    ) -> Option<(Denial, String)> {
        let identities_in = |names: &[String]| -> Vec<&Identity> {
            let listed = self.identities().filter(|(name, _)| names.iter().any(|listed| listed == name));
            listed.map(|(_, identity)| identity).collect()
        };
        let names = &requirements.signed_by;
        match facts.signed_by.known() {
            _ if names.is_empty() => {}
            Ok(signed) if signed.iter().any(|name| names.contains(name)) => {}
            Ok(_) => {
                let advice = match identities_in(names).is_empty() {
                    true => "sign it with that key and push the signature",
                    false => "sign it as that identity, or run `trow policy explain` to see who signed it",
                };
                return Some((
                    Denial::NotSigned,
                    format!("the image is not signed by {}: {advice}", names.join(" or ")),
                ));
            }
            Err(why) => {
                return Some((
                    Denial::LookupFailed,
                    format!("failed to check whether the image is signed: {why}"),
                ));
            }
        }
        requirements.attestations.iter().find_map(|required| {
            let Attestation { kind, signed_by } = required;
            let fact = facts.attestations.iter().find(|(of, _)| of == required);
            match fact.map_or(Err("not checked"), |(_, fact)| fact.known()) {
                Ok(true) => None,
                Ok(false) => {
                    let advice = match identities_in(signed_by).iter().any(|identity| identity.issuer == GITHUB_ISSUER) {
                        true => "if the workflow creates one, set `push-to-registry: true` in its attestation step; `trow policy explain` lists the image's attestations",
                        false => "attach one with `cosign attest`",
                    };
                    let why = format!("the image has no {kind} attestation signed by {}: {advice}", signed_by.join(" or "));
                    Some((Denial::AttestationMissing, why))
                }
                Err(why) => Some((Denial::LookupFailed, format!("failed to check the image's {kind} attestation: {why}"))),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDENTITIES: &str = "identities: {ci: {issuer: https://i.test, subject: dev@example.com}}";

    fn error(rest: &str) -> String {
        Policy::parse(&format!("version: 1\ndefault: allow\n{rest}")).unwrap_err()[0].to_string()
    }

    #[test]
    fn an_identity_that_would_match_too_much_is_rejected() {
        for (identity, says) in [
            ("{subject: dev@example.com}", "issuer"),
            ("{issuer: https://i.test}", "anyone's signature"),
            ("{issuer: https://i.test, sourceRepositoryOwnerId: 7}", "anyone's signature"),
            ("{issuer: https://i.test, subject: null}", "is empty"),
            ("{issuer: https://i.test, sourceRepository: null}", "is empty"),
            ("{issuer: https://i.test, subject: a@example.com, sourceRepositoryOwnerId: null}", "is empty"),
            ("{issuer: https://i.test, sourceRepository: 'https://github.com/*/app'}", "wildcard"),
            ("{issuer: https://i.test, subject: a@example.com, trustRoot: a/b}", "trust root's name"),
        ] {
            assert!(error(&format!("identities: {{ci: {identity}}}")).contains(says), "{identity}");
        }
        let key = include_str!("../signature/fixtures/cosign/ecdsa-p256.pub");
        assert!(error(&format!("{IDENTITIES}\nkeys: {{ci: {key:?}}}")).contains("same name"));
    }

    #[test]
    fn an_issuer_that_is_not_a_url_rejects_only_a_new_policy() {
        for (issuer, says) in [
            ("https://i.test/realms/a", None),
            ("http://127.0.0.1:8080", None),
            ("“https://i.test”", Some("remove the character '“'")),
            ("https://i.test’", Some("remove the character '’'")),
            ("https://i.test\u{200b}", Some("remove the character '\\u{200b}'")),
            ("' https://i.test'", Some("remove the character ' '")),
            ("<https://i.test>", Some("remove the character '<'")),
            ("i.test", Some("is not a URL")),
            ("https://", Some("is not a URL")),
        ] {
            let text =
                format!("version: 1\nidentities:\n  ci:\n    subject: a@example.com\n    issuer: {issuer}");
            let error = Policy::parse(&text).unwrap().check_new().err().map(|all| all[0].to_string());
            assert_eq!(error.is_some(), says.is_some(), "{issuer}");
            assert!(
                error.iter().zip(says).all(|(error, says)| error.contains(says) && error.contains("line 5")),
                "{error:?}"
            );
        }
    }

    #[test]
    fn an_attestation_needs_a_type_and_a_known_signer() {
        for (attestation, says) in [
            ("{type: sbom}", "unsigned attestation"),
            ("{signedBy: [ci]}", "is missing"),
            ("{type: null, signedBy: [ci]}", "is empty"),
            ("{type: slsa, signedBy: [ci]}", "expected provenance"),
            ("{type: sbom, signedBy: [other]}", "is not defined"),
        ] {
            let policy = format!("{IDENTITIES}\nallow: [{{image: '**', attestations: [{attestation}]}}]");
            assert!(error(&policy).contains(says), "{attestation}");
        }
    }

    #[test]
    fn identities_and_attestations_need_their_feature_level() {
        let key = include_str!("../signature/fixtures/cosign/ecdsa-p256.pub");
        let attested = format!(
            "keys: {{k: {key:?}}}\nallow: [{{image: '**', attestations: {{type: sbom, signedBy: k}}}}]"
        );
        for rest in ["identities:", IDENTITIES, &attested] {
            let policy = Policy::parse(&format!("version: 1\ndefault: allow\n{rest}")).unwrap();
            assert_eq!(policy.level(), trow_raft_types::command::TRUST_LEVEL, "{rest}");
            assert_eq!(policy.warnings().len(), usize::from(rest == IDENTITIES), "{:?}", policy.warnings());
        }
    }
}
