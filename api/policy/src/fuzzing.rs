//! Entry points for fuzz targets. Each accepts any bytes, asserts invariants, and returns whether the input was
//! valid.
//!
//! The tests run them on the corpus in `chaos-tests/fuzz/corpus`.

use trow_api_spec::ImageName;
use trow_raft_types::Digest;

use crate::image_policy::{self, Facts, Labels, Policy, Verdict};
use crate::signature::signed::{Descriptor, UnverifiedSignature};
use crate::signature::sigstore::{BUILT_IN, Keyless, TrustRoot};
use crate::signature::{PublicKey, att_tag, bundle, simple_signing};

/// A line that may name an image, and a policy. If the policy can be read it must decide about every image.
pub fn policies(bytes: &[u8]) -> bool {
    let Ok(text) = std::str::from_utf8(bytes) else { return false };
    let (image, document) = text.split_once('\n').unwrap_or(("", text));
    let policy = match Policy::parse(document) {
        Ok(policy) => policy,
        Err(invalid) => {
            assert!((1..=100).contains(&invalid.len()), "{} wrong places", invalid.len());
            assert!(invalid.iter().all(|wrong| !wrong.why.is_empty()), "{invalid:?}");
            return false;
        }
    };
    if let Some(converted) = image_policy::convert(document).expect("it was read before") {
        assert!(Policy::parse(&converted).is_ok(), "{converted}");
        assert_eq!(image_policy::convert(&converted), Ok(None));
    }
    let policy = policy.in_namespace("default", &Labels::new());
    let name = match image.parse::<ImageName>() {
        Ok(name) => name,
        Err(why) => {
            assert_eq!(policy.decide_invalid_reference(&why).verdict, Verdict::Deny);
            return true;
        }
    };
    assert_eq!(name.to_string().parse().ok().as_ref(), Some(&name), "{image:?} became {name}");
    let (by_name, needs) = policy.decide_by_name(&name);
    let decision = policy.decide(&name, &Facts::default());
    // Without facts the image is denied if a rule requires any.
    let allowed = by_name.verdict == Verdict::Allow && needs.is_empty();
    assert_eq!(decision.verdict == Verdict::Allow, allowed, "{}", decision.message(None));
    true
}

/// A file that is read to find signatures, after a byte that says which: a public key, a manifest of
/// either form, a payload, a bundle, a keyless signature of either form, an envelope or its manifest, or a trust root. A signature that counts
/// must name the image and come from these bytes.
pub fn signatures(bytes: &[u8]) -> bool {
    let Some((kind, bytes)) = bytes.split_first() else { return false };
    let image: Digest = SIGNED.parse().expect("a digest");
    let named = Descriptor { digest: Digest::sha256(bytes), size: bytes.len() as u64 };
    match kind {
        b'k' => {
            let Ok(text) = std::str::from_utf8(bytes) else { return false };
            PublicKey::from_pem(text).is_ok_and(|key| !key.verifies(bytes, bytes))
        }
        b't' => {
            let Ok(listed) = simple_signing::signatures(bytes) else { return false };
            assert!(listed.signatures.len() <= 64);
            for (named, signature) in &listed.signatures {
                assert!(named.size <= 1 << 16 && signature.len() <= bytes.len());
            }
            !listed.signatures.is_empty()
        }
        b'p' => {
            let signed = simple_signing::extract_signature(bytes, &named, b"signature", &image);
            signed.is_ok_and(|signed| {
                assert_eq!(signed.message, bytes);
                says(bytes, SIGNED)
            })
        }
        b'r' => bundle::bundle_descriptor(bytes).is_ok_and(|bundle| bundle.size <= 1 << 18),
        b'b' => bundle::extract_signature(bytes, &named, &image).is_ok_and(|signed| {
            assert!(signed.message.starts_with(b"DSSEv1 28 application/vnd.in-toto+json "));
            assert!(signed.signature.len() <= bytes.len() && signed.message.len() <= bytes.len() + 64);
            says(&signed.message, &SIGNED["sha256:".len()..])
        }),
        b'c' => {
            let _ = bundle::extract(bytes, &named, &image);
            Keyless::from_bundle(bytes, &image).is_ok_and(|keyless| is_forged(&keyless))
        }
        b'a' => simple_signing::signatures(bytes).is_ok_and(|listed| {
            listed.signatures.into_iter().zip(&listed.annotations).any(|((_, signature), annotations)| {
                let signed = UnverifiedSignature { message: Vec::new(), signature };
                Keyless::from_annotations(&signed, annotations).is_ok_and(|keyless| is_forged(&keyless))
            })
        }),
        b'e' => att_tag::extract(bytes, &named, &image)
            .is_ok_and(|(_, signed)| says(&signed.message, &SIGNED["sha256:".len()..])),
        b'E' => att_tag::envelopes(bytes).is_ok_and(|layers| {
            let (envelope, signed) =
                (br#"{"payload":"e30="}"#, UnverifiedSignature { message: Vec::new(), signature: vec![0] });
            layers.iter().any(|layer| {
                Keyless::from_envelope(envelope, &signed, &layer.annotations, &image)
                    .is_ok_and(|keyless| is_forged(&keyless))
            })
        }),
        b'R' => std::str::from_utf8(bytes).is_ok_and(|json| TrustRoot::parse(json).is_ok()),
        _ => false,
    }
}

/// Checks that no built-in root accepts a signature, since nobody has signed [`SIGNED`] with a real certificate.
fn is_forged(keyless: &Keyless) -> bool {
    static ROOTS: std::sync::LazyLock<[TrustRoot; 2]> = std::sync::LazyLock::new(|| {
        BUILT_IN.map(|root| TrustRoot::parse(root.json).expect("a built-in root is valid"))
    });
    assert!(ROOTS.iter().all(|root| keyless.verify(root).is_err()), "a forged signature is valid");
    true
}

/// The image that signatures are looked for.
const SIGNED: &str = "sha256:4237388315cd7baef43f2500fdf0d47c08549764b6ceb30f5cd3c6356e219063";

/// Checks that the signed bytes contain the text, unless JSON writes it with escapes.
fn says(message: &[u8], text: &str) -> bool {
    let found = message.windows(text.len()).any(|part| part == text.as_bytes());
    assert!(found || message.contains(&b'\\'), "what is signed does not name the image");
    true
}

#[cfg(test)]
#[path = "../../../chaos-tests/fuzz/replay.rs"]
mod replay;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_corpus_of_policies_decides_about_what_is_named() {
        replay::corpus("policies", policies);
    }

    #[test]
    fn the_corpus_of_signatures_says_what_is_signed() {
        replay::corpus("signatures", signatures);
    }
}
