//! Warns about an identity that matches no certificate, or those of anyone.
//!
//! These are not errors, because a stored policy must stay valid, and a private Sigstore instance can issue anything.

use trow_api_spec::pattern::glob_match;

use super::{CIRCLECI_ISSUER, GITHUB_ISSUER, Identity};

/// The issuers of Sigstore's public instance that people use most.
const ISSUERS: [&str; 7] = [
    GITHUB_ISSUER,
    GITLAB_ISSUER,
    CIRCLECI_ISSUER,
    "https://accounts.google.com",
    "https://agent.buildkite.com",
    "https://github.com/login/oauth",
    "https://login.microsoftonline.com",
];
const GITLAB_ISSUER: &str = "https://gitlab.com";
/// Path segments that do not name an owner.
const GENERIC_SEGMENTS: [&str; 10] =
    ["", "api", "v1", "v2", "projects", "pipelines", "orgs", "organizations", "groups", "users"];
/// Domains in which anyone can obtain an address.
const SHARED_DOMAINS: &[&str] = &[
    "gmail.com",
    "googlemail.com",
    "outlook.*",
    "hotmail.*",
    "live.com",
    "msn.com",
    "yahoo.*",
    "aol.com",
    "icloud.com",
    "me.com",
    "mac.com",
    "proton.me",
    "protonmail.*",
    "pm.me",
    "fastmail.*",
    "gmx.*",
    "web.de",
    "mail.com",
    "mail.ru",
    "yandex.*",
    "qq.com",
    "163.com",
    "126.com",
    "naver.com",
    "users.noreply.github.com",
];
/// The suffix of Google's service accounts. Only `PROJECT.iam` before it names an owner.
const GOOGLE_ACCOUNTS: &str = ".gserviceaccount.com";
/// The names before `.iam` that Google's service agents of all projects share.
const SERVICE_AGENTS: &[&str] =
    &["gcp-sa-*", "*-system", "*-robot", "*-robot-prod", "*-accounts", "containerregistry"];

impl Identity {
    /// Returns the warnings, each starting with the field that it is about.
    pub fn warnings(&self) -> Vec<String> {
        let (subject, repository) =
            (self.subject.as_ref().map(|it| &*it.0), self.source_repository.as_ref().map(|it| &*it.0));
        let owner = self.source_repository_owner_id.as_deref();
        let unmatchable = [
            ("issuer", self.issuer_problem()),
            ("subject", subject.and_then(|it| regex_problem(it).or_else(|| self.subject_problem(it)))),
            (
                "sourceRepository",
                repository.and_then(|it| regex_problem(it).or_else(|| self.repository_problem(it))),
            ),
            ("sourceRepositoryOwnerId", owner.and_then(|it| self.owner_problem(it))),
        ];
        let mut warnings = Vec::from_iter(
            unmatchable
                .into_iter()
                .filter_map(|(field, why)| Some(format!("{field} matches no certificate: {}", why?))),
        );
        if owner.is_none()
            && !self.names_circleci_owner()
            && subject.into_iter().chain(repository).all(is_ownerless)
        {
            let field = if subject.is_some() { "subject" } else { "sourceRepository" };
            warnings.push(format!(
                "{field} names no owner, so anyone could obtain such an identity: replace its first wildcard with your \
                 project or account"
            ));
        }
        warnings
    }

    fn is_github(&self) -> bool {
        self.issuer.starts_with(GITHUB_ISSUER)
    }

    fn issuer_problem(&self) -> Option<&'static str> {
        let cleaned = self.issuer.trim().trim_end_matches('/').to_lowercase().replace("http://", "https://");
        if !self.issuer.contains("://") {
            Some("an issuer is a URL that starts with https://")
        } else if self.issuer.contains(['*', '^', '$', '\\']) {
            Some("it is compared exactly, and is not a pattern")
        } else if cleaned != self.issuer && ISSUERS.contains(&&*cleaned) {
            Some("it is compared exactly: use https://, lowercase letters and no slash at the end")
        } else if cleaned == "https://github.com" {
            Some("the issuer of GitHub Actions is https://token.actions.githubusercontent.com")
        } else {
            None
        }
    }

    fn subject_problem(&self, subject: &str) -> Option<&'static str> {
        if !subject.contains("://") && self.source_repository.is_some() {
            return Some("a certificate for an email address has no sourceRepository");
        }
        if self.issuer == GITLAB_ISSUER && subject.contains("://") && !subject.contains("**") {
            let is_complete = subject.matches("//").count() == 2 && subject.contains('@');
            return (!is_complete).then_some(
                "GitLab's subjects look like https://gitlab.com/GROUP/PROJECT//FILE@refs/tags/TAG",
            );
        }
        if !self.is_github() {
            return None;
        }
        let segments: Vec<&str> = subject.split('/').collect();
        let fixed = segments.iter().position(|segment| *segment == "**").unwrap_or(segments.len());
        let expected = [(0, "https:"), (5, ".github"), (6, "workflows")];
        let has_path = expected.iter().all(|(at, name)| *at >= fixed || glob_match(segments[*at], name));
        let is_open = fixed < segments.len();
        if !has_path || (!is_open && segments.len() < 8) {
            Some(
                "GitHub's subjects look like https://github.com/OWNER/REPO/.github/workflows/FILE@refs/tags/TAG",
            )
        } else if fixed > 7
            && (!segments[7].contains(['@', '*']) || (!is_open && segments[7].ends_with("ml")))
        {
            Some("the workflow is followed by its Git reference, as in release.yml@refs/tags/*")
        } else if !is_open
            && segments.len() < 10
            && !(self.source_repository.is_some() && is_commit(&segments[7..]))
        {
            Some(
                "a Git reference looks like @refs/heads/BRANCH or @refs/tags/TAG, and only ** matches a slash",
            )
        } else if fixed > 8 && !["heads", "tags", "pull"].iter().any(|kind| glob_match(segments[8], kind)) {
            Some("a Git reference starts with refs/heads/ or refs/tags/")
        } else if subject.contains("/slsa-framework/slsa-github-generator/")
            && self.source_repository.is_none()
        {
            Some("this is a reusable workflow, so set sourceRepository to the repositories that call it")
        } else {
            None
        }
    }

    fn repository_problem(&self, repository: &str) -> Option<&'static str> {
        let path = repository.split_once("://").map_or(repository, |(_, path)| path);
        let is_hosted = self.is_github() || self.issuer == GITLAB_ISSUER;
        let segments = path.split('/').count();
        if path.contains('@')
            || (is_hosted && repository.contains("://") && !repository.starts_with("https://"))
        {
            Some("use the repository's web address, such as https://github.com/acme/app")
        } else if path.ends_with('/') || (is_hosted && path.ends_with(".git")) {
            Some("remove .git or the slash from its end")
        } else if self.is_github() && segments != 3 && !path.contains("**") {
            Some("it must name one repository, as in https://github.com/acme/app, or end with /*")
        } else {
            None
        }
    }

    fn owner_problem(&self, owner: &str) -> Option<&'static str> {
        let is_numeric = owner.bytes().all(|byte| byte.is_ascii_digit());
        ((self.is_github() || self.issuer == GITLAB_ISSUER) && !is_numeric)
            .then_some("it is a number, which `trow policy explain IMAGE` shows, and not the owner's name")
    }
}

/// Returns whether the last segment can end with a commit hash, as the subject of a pinned reusable workflow does.
fn is_commit(rest: &[&str]) -> bool {
    let [file] = rest else { return false };
    file.split_once('@')
        .is_none_or(|(_, reference)| reference.bytes().all(|byte| byte == b'*' || byte.is_ascii_hexdigit()))
}

fn regex_problem(pattern: &str) -> Option<&'static str> {
    // A pattern such as `v1.*` is meant as it is.
    let has_dot_star = pattern.match_indices(".*").any(|(at, _)| {
        let before = pattern[..at].rsplit(['/', '@']).next().unwrap_or_default();
        ["", "v"].contains(&before)
    });
    (has_dot_star || pattern.contains(".+") || pattern.contains(['[', '(', '|']))
        .then_some("it is not a regular expression: write * within a segment, or ** for several")
}

/// Returns whether a wildcard precedes every part of the pattern that could name an owner.
fn is_ownerless(pattern: &str) -> bool {
    match pattern.split_once('@') {
        Some((user, domain)) if !user.contains('/') => {
            let is_in = |patterns: &[&str], name| patterns.iter().any(|pattern| glob_match(pattern, name));
            let is_shared = match domain.strip_suffix(GOOGLE_ACCOUNTS) {
                Some(rest) => rest.strip_suffix(".iam").is_none_or(|project| is_in(SERVICE_AGENTS, project)),
                None => is_in(SHARED_DOMAINS, domain),
            };
            user.contains('*') && is_shared
        }
        _ => {
            let path = pattern.split_once("://").map_or(pattern, |(_, path)| path);
            path.split('/')
                .skip(1)
                .find(|segment| !GENERIC_SEGMENTS.contains(segment))
                .is_some_and(|it| it.contains('*'))
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::image_policy::Policy;

    const WORKFLOW: &str = "https://github.com/acme/app/.github/workflows";

    fn warnings(fields: &str) -> String {
        let fields = fields.replace("GITHUB", super::GITHUB_ISSUER).replace("WORKFLOW", WORKFLOW);
        let policy =
            format!("version: 1\nallow: [{{image: '**', signedBy: [ci]}}]\nidentities: {{ci: {{{fields}}}}}");
        Policy::parse(&policy).unwrap().warnings().join("\n")
    }

    #[test]
    fn an_identity_that_matches_nothing_causes_a_warning_about_that_field() {
        for (field, values) in [
            (
                "issuer",
                &["GITHUB/", "token.actions.githubusercontent.com", "https://github.com", "https://token.*"]
                    [..],
            ),
            (
                "subject",
                &[
                    "WORKFLOW/release.yml",
                    "WORKFLOW/*.yml",
                    "WORKFLOW/release.yml@main",
                    "WORKFLOW/release.yml@refs/*",
                    "WORKFLOW/release.yml@*",
                    "WORKFLOW/release.yml@refs/tag/*",
                    "WORKFLOW/release.yml@refs/tags/.*",
                    "WORKFLOW/release.yml@refs/tags/v[0-9]",
                    "https://github.com/acme/app",
                    "https://github.com/acme/*",
                    "https://github.com/acme/app/blob/main/.github/workflows/release.yml",
                    "dev@example.com",
                ],
            ),
            (
                "sourceRepository",
                &[
                    "https://github.com/acme/app.git",
                    "https://github.com/acme/app/",
                    "https://github.com/acme/app/tree/main",
                    "https://github.com/acme",
                    "git@github.com:acme/app.git",
                    "ssh://git@github.com/acme/app",
                ],
            ),
            ("sourceRepositoryOwnerId", &["acme"]),
        ] {
            for value in values {
                let valid = [("issuer", "GITHUB"), ("subject", "WORKFLOW/**")]
                    .into_iter()
                    .filter(|(it, _)| *it != field);
                let fields: Vec<_> = valid
                    .chain([(field, *value)])
                    .map(|(name, value)| format!("{name}: '{value}'"))
                    .collect();
                let said = warnings(&fields.join(", "));
                assert!(said.starts_with(&format!("identities.ci.{field} matches no")), "{value}: {said}");
            }
        }
    }

    #[test]
    fn an_identity_without_an_owner_causes_a_warning() {
        for subject in [
            "https://circleci.com/api/**",
            "https://circleci.com/api/v2/projects/*/**",
            "*@gmail.com",
            "*@cloudservices.gserviceaccount.com",
            "service-*@compute-system.iam.gserviceaccount.com",
        ] {
            assert!(
                warnings(&format!("issuer: https://oidc.circleci.com, subject: '{subject}'"))
                    .contains("names no owner")
            );
        }
    }

    #[test]
    fn the_usual_identities_cause_no_warning() {
        for fields in [
            "issuer: GITHUB, subject: 'WORKFLOW/release.yml@refs/tags/v1.*', sourceRepositoryOwnerId: 1234",
            "issuer: GITHUB, subject: 'WORKFLOW/*@refs/**', sourceRepository: 'https://github.com/acme/*'",
            "issuer: GITHUB, subject: 'WORKFLOW/build.yml@0123abcd', sourceRepository: github.com/acme/app",
            "issuer: GITHUB, subject: 'https://github.com/acme/**'",
            "issuer: https://gitlab.com, subject: 'https://gitlab.com/acme/app//.gitlab-ci.yml@refs/tags/*'",
            "issuer: https://oidc.circleci.com/org/0a1b, subject: 'https://circleci.com/api/**'",
            "issuer: https://oidc.circleci.com, subject: 'https://circleci.com/api/v2/projects/2c3d/**'",
            "issuer: 'https://acme.auth0.com/', subject: '*@example.com'",
            "issuer: https://accounts.google.com, subject: dev@gmail.com",
            "issuer: https://accounts.google.com, subject: '*@acme.iam.gserviceaccount.com'",
        ] {
            assert_eq!(warnings(fields), "", "{fields}");
        }
    }
}
