//! Recognizes the token of the chart's scan worker.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use trow_api_policy::access::oidc::{TokenRejection, TokenVerifier};
use trow_api_policy::access::{OidcCaller, ScanWorker};

/// Returns whether a JSON Web Token claims to be the worker's. Nothing is verified.
pub(super) fn is_named_in(worker: &ScanWorker, token: &str) -> bool {
    let claims = token.split('.').nth(1).and_then(|claims| URL_SAFE_NO_PAD.decode(claims).ok());
    let claims = claims.and_then(|claims| serde_json::from_slice::<serde_json::Value>(&claims).ok());
    claims.is_some_and(|claims| claims["sub"] == worker.subject())
}

/// Verifies the worker's token, and returns its caller and expiry time.
pub(super) async fn verify(
    verifier: &dyn TokenVerifier,
    worker: &ScanWorker,
    token: &str,
) -> Result<(OidcCaller, u64), TokenRejection> {
    let verified = verifier.verify(std::slice::from_ref(worker.provider()), token).await?;
    match verified.claims.get("sub").is_some_and(|sub| *sub == worker.subject()) {
        true => Ok((worker.caller(), verified.expires_at)),
        false => Err(TokenRejection::Invalid("not the scan worker's token".to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use trow_api_policy::access::{AccessRules, AnonymousLimits, Caller, ClusterPermission, Verb, explain};

    use super::*;

    fn worker() -> ScanWorker {
        ScanWorker::new("trow".to_owned(), "trow-scan".to_owned(), "trow".to_owned())
    }

    #[test]
    fn only_the_workers_own_subject_is_recognized() {
        let token = |sub: &str| {
            format!("e30.{}.x", URL_SAFE_NO_PAD.encode(serde_json::json!({ "sub": sub }).to_string()))
        };
        assert!(is_named_in(&worker(), &token("system:serviceaccount:trow:trow-scan")));
        for other in [
            &token("system:serviceaccount:trow:trow"),
            &token("system:serviceaccount:a:trow-scan"),
            "a.b.c",
            "",
        ] {
            assert!(!is_named_in(&worker(), other), "{other}");
        }
    }

    #[test]
    fn without_a_policy_the_worker_can_only_pull_and_scan() {
        let rules = AccessRules::from_settings(AnonymousLimits { pull: false, push: false });
        let (rules, repo) = (Arc::new(rules.with_scan_worker(Some(worker()))), "team/app".parse().unwrap());
        let permissions = rules.permissions(Caller::Oidc(Arc::new(worker().caller())));
        for (_, verb) in Verb::ALL {
            assert_eq!(permissions.may(verb, &repo), verb == Verb::Pull, "{verb}");
        }
        for (_, right) in ClusterPermission::ALL {
            assert_eq!(
                permissions.decide_cluster(right).is_some(),
                right == ClusterPermission::Scan,
                "{right}"
            );
        }
        let grantees = explain::grantees(&rules, &Default::default(), &repo);
        assert!(grantees.iter().any(|it| it.who == "Kubernetes:trow/trow-scan" && it.can == [Verb::Pull]));
        assert!(rules.issuers().is_empty());
    }
}
