//! Keyless identities, and how they match the claims of a signing certificate.

mod lint;

use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trow_api_spec::pattern::glob_match;

/// The issuer of GitHub Actions' identity tokens.
pub const GITHUB_ISSUER: &str = "https://token.actions.githubusercontent.com";
/// The issuer of CircleCI's identity tokens, which may be followed by `/org/ID`.
const CIRCLECI_ISSUER: &str = "https://oidc.circleci.com";
/// The start of CircleCI's subjects, which continue with the project's ID.
const CIRCLECI_PROJECTS: &str = "https://circleci.com/api/v2/projects/";
/// Maximum length of a pattern, and of a claim that it can match.
const LENGTH_MAX: usize = 1024;

/// What a signing certificate says about its owner.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Claims {
    /// The OIDC issuer that authenticated the signer.
    pub issuer: Option<String>,
    /// The signer's email address, or the URL of the workflow that signed.
    pub subject: Option<String>,
    /// The URL of the repository that the workflow ran for.
    pub source_repository: Option<String>,
    /// The permanent ID of that repository's owner.
    pub source_repository_owner_id: Option<String>,
    /// The repository as `owner/name`, which is all that older certificates for GitHub Actions have.
    #[serde(skip)]
    pub(super) github_repository: Option<String>,
}

/// The conditions on a certificate's claims.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Identity {
    /// The exact issuer.
    pub issuer: String,
    /// The pattern for the subject.
    pub subject: Option<ClaimPattern>,
    /// The pattern for the source repository.
    pub source_repository: Option<ClaimPattern>,
    /// The exact ID of the source repository's owner.
    pub source_repository_owner_id: Option<String>,
    /// The name of the trust root that the certificate must chain to.
    pub trust_root: String,
}

impl Identity {
    /// Returns whether a certificate with these claims belongs to the identity.
    pub fn matches(&self, claims: &Claims) -> bool {
        self.mismatch(claims).is_none()
    }

    /// Returns which field keeps the claims from matching, if one does.
    pub fn mismatch(&self, claims: &Claims) -> Option<&'static str> {
        let subject =
            |pattern: &ClaimPattern| claims.subject.as_ref().is_some_and(|claim| pattern.matches(claim));
        let repository = |pattern: &ClaimPattern| {
            claims.source_repository.as_ref().is_some_and(|claim| pattern.matches_repository(claim))
        };
        let owner = &self.source_repository_owner_id;
        if claims.issuer.as_ref() != Some(&self.issuer) {
            Some("issuer differs")
        } else if !self.subject.as_ref().is_none_or(subject) {
            Some("subject differs")
        } else if !self.source_repository.as_ref().is_none_or(repository) {
            Some("sourceRepository differs")
        } else if owner.is_some() && *owner != claims.source_repository_owner_id {
            Some("sourceRepositoryOwnerId differs")
        } else if self.source_repository.is_none()
            && !claims.is_subject_in_source_repository()
            && !self.names_circleci_owner()
        {
            Some("sourceRepository is required, because the subject is outside the repository that ran it")
        } else {
            None
        }
    }

    /// Returns whether the identity is limited to one project or organization in CircleCI, whose subjects name the
    /// project that ran the job.
    fn names_circleci_owner(&self) -> bool {
        let project =
            self.subject.as_ref().and_then(|it| it.0.strip_prefix(CIRCLECI_PROJECTS)?.split('/').next());
        self.issuer.strip_prefix(CIRCLECI_ISSUER).is_some_and(|rest| {
            rest.starts_with("/org/")
                || (rest.is_empty() && project.is_some_and(|project| !project.contains('*')))
        })
    }
}

impl Claims {
    /// Any repository can call a public reusable workflow, and the subject then names that workflow.
    fn is_subject_in_source_repository(&self) -> bool {
        let subject = self.subject.as_deref().unwrap_or_default();
        let is_inside = |path: &str, repository: &str| {
            path.strip_prefix(repository).is_some_and(|rest| rest.starts_with('/'))
        };
        match (&self.source_repository, &self.github_repository) {
            (Some(repository), _) => is_inside(subject, repository),
            (None, Some(name)) => subject.splitn(4, '/').nth(3).is_some_and(|path| is_inside(path, name)),
            (None, None) => true,
        }
    }
}

/// A case-sensitive glob for a whole claim. No wildcard can match another organization's identity.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ClaimPattern(String);

impl ClaimPattern {
    fn matches(&self, claim: &str) -> bool {
        claim.len() <= LENGTH_MAX && glob_match(&self.0, claim)
    }

    /// CircleCI omits the scheme of a source repository.
    fn matches_repository(&self, claim: &str) -> bool {
        fn bare(url: &str) -> &str {
            url.strip_prefix("https://").unwrap_or(url)
        }
        claim.len() <= LENGTH_MAX && glob_match(bare(&self.0), bare(claim))
    }

    /// Parses the pattern for a source repository, which may also be `host/owner/name`.
    ///
    /// # Errors
    /// Says why the pattern is invalid, or would match anyone.
    pub fn repository(text: &str) -> Result<ClaimPattern, &'static str> {
        let has_host =
            text.split('/').next().is_some_and(|host| host.contains('.') && !host.contains([':', '@']));
        if has_host && text.contains('/') && !text.contains("://") {
            format!("https://{text}").parse::<ClaimPattern>()?;
            return Ok(ClaimPattern(text.to_owned()));
        }
        text.parse()
    }

    /// Returns whether this is a repository without a scheme.
    pub fn lacks_scheme(&self) -> bool {
        self.0.parse::<ClaimPattern>().is_err()
    }
}

impl FromStr for ClaimPattern {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text.len() > LENGTH_MAX || text.contains(char::is_whitespace) {
            return Err("must have at most 1,024 characters and no spaces");
        }
        if text.starts_with('^') || text.ends_with('$') || text.contains('\\') {
            return Err(
                "is not a regular expression: it matches the whole value, with * and ** as wildcards",
            );
        }
        if text.split('/').any(|segment| segment.contains("**") && segment != "**") {
            return Err("** must be a whole segment, as in release.yml@refs/**");
        }
        if text.contains("://") {
            // These are the scheme, an empty segment, the host and the owner.
            if text.split('/').take(4).any(|segment| segment.contains('*')) {
                return Err(
                    "must not have a wildcard in the host or the first path segment, because anyone could obtain such an identity",
                );
            }
        } else {
            let (user, domain) = text
                .split_once('@')
                .ok_or("expected a URL such as https://github.com/acme/app, or an email address")?;
            if user.contains('/') {
                return Err("a URL must start with its scheme, such as https://");
            }
            if domain.contains('*') || text.contains("**") {
                return Err(
                    "must not have a wildcard in the domain, because anyone could obtain such an identity",
                );
            }
        }
        Ok(ClaimPattern(text.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn a_pattern_that_anyone_could_match_is_rejected() {
        for text in [
            "*",
            "**",
            "https://github.com/*/app",
            "https://github.com/**",
            "https://github.com/acme*/app",
            "https://*.github.com/acme/app",
            "*://github.com/acme/app",
            "dev@*",
            "*@*.example.com",
            "**/a@example.com",
            "^https://github.com/acme/.+$",
            "acme/app",
            "*//github.com/*/*/a.yml@refs/tags/v1",
            "github.com/acme/app/a.yml@refs/heads/main",
        ] {
            assert!(text.parse::<ClaimPattern>().is_err(), "{text}");
        }
    }

    #[test]
    fn a_pattern_matches_the_whole_claim_and_its_case() {
        for (pattern, claim, matches) in [
            ("https://github.com/acme/app", "https://github.com/acme/app-fork", false),
            ("https://github.com/acme/app", "https://github.com/Acme/app", false),
            ("https://github.com/acme/*", "https://github.com/acme/app", true),
            (
                "https://github.com/acme/a.yml@refs/tags/*",
                "https://github.com/acme/a.yml@refs/tags/cli/v1",
                false,
            ),
            (
                "https://github.com/acme/a.yml@refs/tags/**",
                "https://github.com/acme/a.yml@refs/tags/cli/v1",
                true,
            ),
            ("*@example.com", "dev@example.com", true),
            ("*@example.com", "dev@example.com.test", false),
            ("*@example.com", "https://github.com/other/a.yml@refs/heads/x@example.com", false),
        ] {
            assert_eq!(pattern.parse::<ClaimPattern>().unwrap().matches(claim), matches, "{pattern} {claim}");
        }
    }

    #[test]
    fn an_older_certificate_must_also_have_its_subject_in_its_repository() {
        let claims = |name: &str| Claims {
            subject: Some("https://github.com/acme/app/.github/workflows/a.yml@refs/heads/main".to_owned()),
            github_repository: Some(name.to_owned()),
            ..Claims::default()
        };
        assert!(claims("acme/app").is_subject_in_source_repository());
        assert!(["other/app", "acme/a"].iter().all(|name| !claims(name).is_subject_in_source_repository()));
    }

    #[test]
    fn a_circleci_certificate_matches_only_an_identity_that_names_its_owner() {
        let project = format!("{CIRCLECI_PROJECTS}2c3d/pipeline-definitions/*");
        let organization = format!("{CIRCLECI_ISSUER}/org/0a1b");
        for (issuer, subject, repository, mismatch) in [
            (CIRCLECI_ISSUER, &*project, None, None),
            (&organization, "https://circleci.com/api/**", None, None),
            (CIRCLECI_ISSUER, "https://circleci.com/api/**", Some("github.com/acme/*"), None),
            (CIRCLECI_ISSUER, "https://circleci.com/api/**", Some("https://github.com/acme/app"), None),
            (CIRCLECI_ISSUER, &project, Some("github.com/other/app"), Some("sourceRepository differs")),
            (CIRCLECI_ISSUER, "https://circleci.com/api/**", None, Some("sourceRepository is required")),
            (
                CIRCLECI_ISSUER,
                "https://circleci.com/api/v2/projects/*/**",
                None,
                Some("sourceRepository is required"),
            ),
        ] {
            let claims = Claims {
                issuer: Some(issuer.to_owned()),
                subject: Some(project.replace('*', "4e5f")),
                source_repository: Some("github.com/acme/app".to_owned()),
                ..Claims::default()
            };
            let identity = Identity {
                issuer: issuer.to_owned(),
                subject: subject.parse().ok(),
                source_repository: repository.map(|text| ClaimPattern::repository(text).unwrap()),
                source_repository_owner_id: None,
                trust_root: String::new(),
            };
            assert_eq!(
                identity.mismatch(&claims).and_then(|why| why.split(',').next()),
                mismatch,
                "{subject}"
            );
        }
        for text in ["github.com/*/app", "*.com/acme/app", "github.com/**", "acme/app"] {
            assert!(ClaimPattern::repository(text).is_err(), "{text}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(83), ..ProptestConfig::default() })]

        #[test]
        fn no_valid_pattern_matches_two_owners(pattern in "(https|\\*)://(h|\\*|\\*\\*)(/(a|b|\\*|\\*\\*|a\\*)){0,3}", path in "(/[ab]){0,3}") {
            if let Ok(pattern) = pattern.parse::<ClaimPattern>() {
                let owners = ["a", "b", "ab"].iter().filter(|owner| pattern.matches(&format!("https://h/{owner}{path}")));
                prop_assert!(owners.count() <= 1);
            }
        }
    }
}
