//! The labels and runtime settings of an image, and links to its source.

use std::collections::BTreeMap;

use maud::{Markup, html};
use trow_api_admin::types::browse::ImageConfig;
use url::Url;

use crate::markup::{shell_word, web_url};

/// The keys that name the source repository and the commit, in order of preference.
const SOURCE: [&str; 2] = ["org.opencontainers.image.source", "org.label-schema.vcs-url"];
const REVISION: [&str; 2] = ["org.opencontainers.image.revision", "org.label-schema.vcs-ref"];

type Pairs = BTreeMap<String, String>;

/// Renders the source and the commit that the annotations or, failing that, the labels declare.
pub(super) fn source(annotations: &Pairs, config: Option<&ImageConfig>) -> Markup {
    let first = |pairs: &Pairs, keys: [&str; 2]| {
        keys.iter().find_map(|key| pairs.get(*key).filter(|text| !text.is_empty()).cloned())
    };
    // Labels are inherited from the base image, so they are not combined with annotations.
    let declared = std::iter::once(annotations).chain(config.map(|config| &config.labels));
    let mut declared = declared.map(|pairs| (first(pairs, SOURCE), first(pairs, REVISION)));
    let Some((source, revision)) = declared.find(|found| *found != (None, None)) else { return html! {} };
    let url = source.as_deref().and_then(repository_url);
    html! {
        p.wrap #source {
            "Built from "
            @if let Some(revision) = &revision {
                "commit " (link(url.as_ref().and_then(|url| commit_url(url, revision)), html! { code { (revision) } }))
                @if source.is_some() { " of " }
            }
            @if let Some(source) = &source { (link(url.clone(), html! { (source) })) }
            ", according to the image."
        }
    }
}

pub(super) fn section(platform: Option<&str>, config: &ImageConfig) -> Markup {
    let command = |words: &[String]| words.iter().map(|word| shell_word(word)).collect::<Vec<_>>().join(" ");
    let settings = [
        ("Entrypoint", command(&config.entrypoint)),
        ("Command", command(&config.cmd)),
        ("Working directory", config.working_dir.clone().unwrap_or_default()),
        ("Ports", config.ports.join(", ")),
    ];
    html! {
        h2 #config {
            "Configuration " @if let Some(platform) = platform { "of " (platform) " " }
            @if config.truncated { small { "long lists are truncated" } }
        }
        table.keyed { tbody {
            @for (name, value) in settings.iter().filter(|(_, value)| !value.is_empty()) {
                tr { th.soft scope="row" { (name) } td.wrap { code { (value) } } }
            }
            tr { th.soft scope="row" { "User" } td.wrap { @match &config.user { Some(user) => code { (user) }, None => "not set, so root" } } }
            @if !config.env.is_empty() {
                tr { th.soft scope="row" { "Environment" } td.wrap { @for variable in &config.env { div { code { (variable) } } } } }
            }
        } }
        (pairs("Labels", &config.labels))
    }
}

/// Renders labels or annotations, with web addresses as links.
pub(super) fn pairs(heading: &str, pairs: &Pairs) -> Markup {
    html! {
        @if !pairs.is_empty() {
            h2 { (heading) }
            table.keyed { tbody { @for (key, value) in pairs {
                tr { th.wrap.soft scope="row" { (key) } td.wrap { (link(web_url(value), html! { (value) })) } }
            } } }
        }
    }
}

fn link(url: Option<Url>, text: Markup) -> Markup {
    html! { @match url { Some(url) => a href=(url) rel="noreferrer nofollow" { (text) }, None => (text) } }
}

/// Returns the web address of a Git remote, such as `git@github.com:acme/app.git`.
fn repository_url(source: &str) -> Option<Url> {
    let source = source.trim_end_matches('/').trim_end_matches(".git");
    let ssh = source.strip_prefix("git@").map(|rest| format!("https://{}", rest.replacen(':', "/", 1)));
    web_url(ssh.as_deref().unwrap_or(source))
}

/// Returns the page of a commit. GitHub, GitLab, Gitea and Azure DevOps use the same path.
fn commit_url(repository: &Url, revision: &str) -> Option<Url> {
    let is_commit =
        (7..=64).contains(&revision.len()) && revision.bytes().all(|byte| byte.is_ascii_hexdigit());
    let word = if repository.host_str() == Some("bitbucket.org") { "commits" } else { "commit" };
    let mut url = Some(repository.clone()).filter(|url| is_commit && url.query().is_none())?;
    // A build context such as `app.git#main:docker` has a fragment.
    url.set_fragment(None);
    url.set_path(&format!("{}/{word}/{revision}", repository.path().trim_end_matches(".git")));
    Some(url)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_usual_forms_of_a_remote_link_to_the_commit() {
        for source in [
            "https://git.test/a/b",
            "https://git.test/a/b.git",
            "git@git.test:a/b.git",
            "https://git.test/a/b.git#main:x",
        ] {
            let url = commit_url(&repository_url(source).unwrap(), "0123abc").unwrap();
            assert_eq!(url.as_str(), "https://git.test/a/b/commit/0123abc");
        }
        assert_eq!(commit_url(&repository_url("https://git.test/a").unwrap(), "../../settings"), None);
    }

    #[test]
    fn only_plain_web_addresses_become_links() {
        let others = [
            "javascript:alert(1)",
            " https://a.test",
            "https://a.test@b.test",
            "//a.test",
            "data:text/html,x",
            "https://a.test\\@b",
        ];
        assert_eq!(others.map(repository_url), [const { None }; 6]);
    }
}
