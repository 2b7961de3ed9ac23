//! Which tokens count, by keys that stand in the document.

use futures::FutureExt as _;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use trow_raft_types::clock;

use super::super::key_set::KeySetError;
use super::*;

const ALGORITHMS: [&str; 9] =
    ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "EdDSA"];

/// The name of the issuer. Nothing is fetched, so nothing is waited for.
fn verify(issuers: &[OidcProvider], token: &str) -> Result<String, TokenError> {
    let verifier = OidcVerifier::new(Path::new("/nowhere"), None);
    verifier.verify_now(issuers, token).now_or_never().unwrap().map(|token| token.provider)
}

fn check(key: &Value, token: &str) -> Result<(), TokenError> {
    verify(&[issuer(Some(URL), Some(json!({ "keys": [key] }).to_string()))], token).map(drop)
}

#[test]
fn a_token_counts_by_the_algorithm_of_its_key_and_by_no_other() {
    let signers: Vec<Signer> = ALGORITHMS.iter().map(|name| Signer::of(name, "k")).collect();
    for signer in &signers {
        for other in &signers {
            let (made, named) = (&signer.public["alg"], &other.public["alg"]);
            let expected = if made == named { Ok(()) } else { Err(TokenError::Signature) };
            assert_eq!(check(&other.public, &signer.token(json!({}))), expected, "{made} by {named}");
            let relabelled = signer.token_with(json!({ "alg": named }), json!({}));
            assert_eq!(check(&signer.public, &relabelled), expected, "{made} as {named}");
        }
        let without_alg = changed(signer.public.clone(), json!({ "alg": null }));
        assert_eq!(check(&without_alg, &signer.token(json!({}))), Ok(()));
    }
}

#[test]
fn a_header_cannot_choose_hmac_none_an_extension_or_a_key_of_its_own() {
    let (signer, stranger) = (Signer::new("k"), Signer::new("k"));
    for (header, flaw) in [
        (json!({ "alg": "none" }), TokenError::Algorithm),
        (json!({ "alg": "HS256" }), TokenError::Algorithm),
        (json!({ "alg": "eddsa" }), TokenError::Algorithm),
        (json!({ "alg": null }), TokenError::Algorithm),
        (json!({ "crit": ["b64"], "b64": true }), TokenError::Critical),
        (json!({ "kid": 1 }), TokenError::Malformed),
        (json!({ "kid": "other" }), TokenError::UnknownKey),
    ] {
        assert_eq!(
            check(&signer.public, &signer.token_with(header.clone(), json!({}))),
            Err(flaw),
            "{header}"
        );
    }
    let with_its_key = stranger.token_with(json!({ "jwk": stranger.public }), json!({}));
    assert_eq!(check(&signer.public, &with_its_key), Err(TokenError::Signature));
    assert_eq!(check(&signer.public, &signer.token_with(json!({ "kid": null }), json!({}))), Ok(()));
}

#[test]
fn issuer_audience_and_times_must_be_there_and_right() {
    let signer = Signer::new("k");
    let other_audience = || Err(TokenError::Audience("trow".to_owned()));
    for (claims, expected) in [
        (json!({ "aud": ["other", "trow"] }), Ok(())),
        (json!({ "exp": clock::now_seconds() as f64 + 60.5 }), Ok(())),
        (json!({ "iss": null }), Err(TokenError::Claim("iss"))),
        (json!({ "iss": [URL] }), Err(TokenError::Claim("iss"))),
        (json!({ "iss": format!("{URL}/") }), Err(TokenError::UnknownIssuer)),
        (json!({ "aud": null }), Err(TokenError::Claim("aud"))),
        (json!({ "aud": [] }), other_audience()),
        (json!({ "aud": "Trow" }), other_audience()),
        (json!({ "iat": null }), Err(TokenError::Claim("iat"))),
        (json!({ "iat": -1 }), Err(TokenError::Claim("iat"))),
        (json!({ "exp": null }), Err(TokenError::Claim("exp"))),
        (json!({ "exp": (clock::now_seconds() + 60).to_string() }), Err(TokenError::Claim("exp"))),
        (json!({ "exp": 1e300 }), Err(TokenError::LongLived)),
        (json!({ "nbf": "now" }), Err(TokenError::Claim("nbf"))),
        (json!({ "groups": "a".repeat(16 << 10) }), Err(TokenError::TooLong)),
    ] {
        assert_eq!(check(&signer.public, &signer.token(claims.clone())), expected, "{claims}");
    }
}

#[test]
fn the_limits_on_size_and_lifetime_do_not_apply_to_the_id_token_of_a_login() {
    let week = 7 * 24 * 3600;
    let text =
        Signer::new("k").token(json!({ "iat": 1000, "exp": 1000 + week, "groups": "a".repeat(100 << 10) }));
    let token = Token::parse(&text, Usage::IdToken).unwrap();
    assert_eq!(token.check_times(1000), Ok(1000 + week));
    assert_eq!(token.check_times(1100 + week), Err(TokenError::Expired(100)));
}

#[test]
fn clocks_may_differ_by_five_minutes_at_the_start_and_half_a_minute_at_the_end() {
    let signer = Signer::new("k");
    for (iat, nbf, exp, now, expected) in [
        (1000, None, 2000, 700, Ok(2000)),
        (1000, None, 2000, 699, Err(TokenError::NotYetValid(301))),
        (1000, Some(0), 2000, 699, Err(TokenError::NotYetValid(301))),
        (1000, Some(1500), 2000, 1199, Err(TokenError::NotYetValid(301))),
        (1000, None, 2000, 2029, Ok(2000)),
        (1000, None, 2000, 2030, Err(TokenError::Expired(30))),
        (1000, None, 87_400, 1000, Ok(87_400)),
        // An Azure managed identity.
        (1000, None, 87_700, 1000, Ok(87_700)),
        (1000, None, 91_001, 1000, Err(TokenError::LongLived)),
        (1000, None, 999, 1000, Err(TokenError::Claim("exp"))),
    ] {
        let text = signer.token(json!({ "iat": iat, "nbf": nbf, "exp": exp }));
        assert_eq!(
            Token::parse(&text, Usage::Password).unwrap().check_times(now),
            expected,
            "{iat} {nbf:?} {exp} at {now}"
        );
    }
}

#[test]
fn issuers_with_one_url_are_told_apart_by_audience_and_by_keys() {
    let (one, two) = (Signer::new("k"), Signer::new("k"));
    let entry = |name: &str, audience: &str, signer: &Signer| OidcProvider {
        name: name.to_owned(),
        audience: audience.to_owned(),
        ..issuer(Some(URL), Some(signer.set()))
    };
    let all = [entry("a", "trow", &one), entry("b", "release", &one), entry("c", "trow", &two)];
    assert_eq!(verify(&all, &one.token(json!({}))).unwrap(), "a");
    assert_eq!(verify(&all, &one.token(json!({ "aud": "release" }))).unwrap(), "b");
    assert_eq!(verify(&all, &one.token(json!({ "aud": ["release", "trow"] }))).unwrap(), "a");
    assert_eq!(verify(&all, &two.token(json!({}))).unwrap(), "c");
    assert_eq!(verify(&all, &two.token(json!({ "aud": "release" }))), Err(TokenError::Signature));
}

#[test]
fn another_issuer_cannot_make_a_service_account_of_kubernetes() {
    let (cluster, other) = (Signer::new("k"), Signer::new("k"));
    let kubernetes = OidcProvider { name: "k8s".to_owned(), ..issuer(None, Some(cluster.set())) };
    let all = [kubernetes, issuer(Some(URL), Some(other.set()))];
    let iss = json!({ "iss": "https://kubernetes.invalid" });
    assert_eq!(verify(&all, &cluster.token(iss.clone())).unwrap(), "k8s");
    assert_eq!(verify(&all, &other.token(json!({}))).unwrap(), "ci");
    assert_eq!(verify(&all, &other.token(iss)), Err(TokenError::Signature));
}

#[test]
fn keys_that_are_weak_secret_or_for_another_purpose_are_left_out() {
    let good = Signer::new("k").public;
    let count = |keys: Value| KeySet::parse(&json!({ "keys": keys }).to_string()).map(|set| set.count());
    for bad in [
        json!({ "kty": "oct", "k": "c2VjcmV0" }),
        json!({ "kty": "RSA", "n": encode([0xff; 128]), "e": "AQAB" }),
        json!("text"),
        changed(good.clone(), json!({ "use": "enc" })),
        changed(good.clone(), json!({ "key_ops": ["encrypt"] })),
        changed(good.clone(), json!({ "alg": "RS256" })),
        changed(good.clone(), json!({ "alg": "HS256" })),
        changed(good.clone(), json!({ "x": "AAAA" })),
    ] {
        assert_eq!(count(json!([bad])), Err(KeySetError::NoKey), "{bad}");
        assert_eq!(count(json!([bad, good])), Ok(1), "{bad}");
    }
    assert_eq!(count(json!([changed(good.clone(), json!({ "d": "AAAA" }))])), Err(KeySetError::Private));
    assert_eq!(count(json!(vec![&good; 101])), Err(KeySetError::TooMany));
    assert_eq!(count(good), Err(KeySetError::Malformed));
}

#[test]
fn an_rsa_key_may_begin_with_a_zero_and_be_padded() {
    let signer = Signer::of("RS256", "k");
    let n = BASE64_URL_SAFE_NO_PAD.decode(signer.public["n"].as_str().unwrap()).unwrap();
    let key = changed(signer.public.clone(), json!({ "n": encode([vec![0], n].concat()) + "=" }));
    assert_eq!(check(&key, &signer.token(json!({}))), Ok(()));
}

fn any_value() -> impl Strategy<Value = Value> {
    let plain = prop_oneof![
        Just(Value::Null),
        any::<u64>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        any::<f64>().prop_map(Value::from),
        "\\PC{0,8}|RSA|EC|P-256|ES256|[A-Za-z0-9_-]{43}".prop_map(Value::from),
    ];
    prop_oneof![4 => plain.clone(), 1 => prop::collection::vec(plain, 0..3).prop_map(Value::from)]
}

fn any_fields(names: &'static str) -> impl Strategy<Value = Value> {
    prop::collection::vec((names, any_value()), 0..4).prop_map(|all| Value::Object(all.into_iter().collect()))
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1000, rng_seed: RngSeed::Fixed(7), ..Default::default() })]

    #[test]
    fn no_token_counts_after_one_letter_was_changed_added_or_taken_out(
        at: prop::sample::Index, old in 0..2usize, new in "[A-Za-z0-9_.= -]?",
    ) {
        let signer = Signer::new("k");
        let token = signer.token(json!({}));
        let (mut altered, at) = (token.clone(), at.index(token.len()));
        altered.replace_range(at..at + old, &new);
        prop_assert_eq!(check(&signer.public, &altered).is_ok(), altered == token);
    }

    #[test]
    fn whatever_a_stranger_signs_is_refused_in_one_short_line(
        header in any_fields("alg|kid|crit|jwk"),
        claims in any_fields("iss|aud|sub|iat|nbf|exp"),
        key in any_fields("kty|crv|alg|kid|use|key_ops|n|e|x|y"),
    ) {
        let key = changed(Signer::new("k").public, key);
        let said = check(&key, &Signer::new("k").token_with(header, claims)).unwrap_err().to_string();
        prop_assert!(said.is_ascii() && said.len() < 120, "{}", said);
    }
}
