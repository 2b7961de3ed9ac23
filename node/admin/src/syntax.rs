//! Keeps policies with the relaxed syntax out of a cluster whose nodes may be unable to parse them.

use trow_api_policy::Syntax;
use trow_api_policy::access::AccessPolicy;
use trow_api_policy::image_policy::Invalid;
use trow_raft_consensus::Metadata;
use trow_raft_types::command::SYNTAX_LEVEL;

use super::error::AdminError;

/// Rejects a valid policy that needs a higher feature level for its syntax. `parse` parses the policy `name`.
pub(super) fn check<T>(
    metadata: &Metadata,
    name: &str,
    parse: impl FnOnce(Syntax) -> Result<T, Vec<Invalid>>,
) -> Result<(), AdminError> {
    let Err(level) = metadata.check_level(SYNTAX_LEVEL) else { return Ok(()) };
    let Some(first) = parse(Syntax::Strict).err().and_then(|errors| errors.into_iter().next()) else {
        return Ok(());
    };
    Err(AdminError::Conflict(format!(
        "the {name} was not set, because the previous version cannot parse it ({first}). As written, {level}"
    )))
}

/// Parses an access policy as versions with `syntax` do, including the certificates of its providers.
pub(super) fn access_policy(text: &str, syntax: Syntax) -> Result<(), Vec<Invalid>> {
    let issuers = AccessPolicy::parse_as(text, syntax)?.issuers;
    let is_unreadable = |ca: &str| syntax == Syntax::Strict && !trow_tls::pem::is_plain(ca.as_bytes());
    match issuers.iter().find(|issuer| issuer.ca.as_deref().is_some_and(is_unreadable)) {
        None => Ok(()),
        Some(issuer) => Err(vec![Invalid {
            field: format!("issuers.{}.ca", issuer.name),
            line: issuer.line,
            column: 1,
            why: "start each PEM block on its own line, without indentation".to_owned(),
        }]),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::tests::{Node, TOKEN};
    use super::*;

    #[tokio::test]
    async fn a_policy_with_the_relaxed_syntax_is_rejected_until_the_feature_level_is_raised() {
        let node = Node::upgrading(SYNTAX_LEVEL - 1, Duration::from_secs(3600)).await;
        let relaxed = [
            ("access", "version: 1\nrules: [{who: [ann], can: push, repos: [a]}]\n"),
            ("policy", "version: 1\n---\n"),
            ("retention", "version: 1\nlimits: [{repos: [a], size: 10Gi}]\n"),
        ];
        for (path, text) in relaxed {
            let reply = node.send("PUT", path, Some(TOKEN), text).await;
            let why = reply.body["errors"][0]["message"].as_str().unwrap_or_default();
            assert!(
                reply.status == 409 && why.contains("(line 2,") && why.contains("level 11"),
                "{path}: {why}"
            );
            assert_eq!(node.send("PUT", path, Some(TOKEN), "version: 1\n").await.status, 200, "{path}");
        }
        assert_eq!(node.ask("POST", "upgrade/finish").await.status, 200);
        for (path, text) in relaxed {
            assert_eq!(node.send("PUT", path, Some(TOKEN), text).await.status, 200, "{path}");
            assert_eq!(node.ask("GET", path).await.body["document"], text);
        }
    }

    #[test]
    fn a_ca_that_earlier_versions_would_misread_needs_the_relaxed_syntax() {
        let pem = rcgen::generate_simple_self_signed([]).unwrap().cert.pem();
        for (ca, is_strict) in [(format!("{pem}{pem}"), true), (format!("{}{pem}", pem.trim()), false)] {
            let text =
                format!("version: 1\nissuers: {{ci: {{url: 'https://ci.test', audience: a, ca: {ca:?}}}}}");
            assert_eq!(access_policy(&text, Syntax::Strict).is_ok(), is_strict, "{text}");
        }
    }
}
