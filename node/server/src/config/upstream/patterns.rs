//! Reads the allowed and denied patterns as people write image names.

use trow_api_spec::Host;
use trow_api_spec::pattern::Pattern;
use trow_raft_types::name::CACHED_PREFIX;

/// The reason why a pattern could match nothing.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Unmatchable {
    #[error(
        "has a tag, but only whole repositories can be allowed or denied: remove it, or use the image policy"
    )]
    Tag,
    #[error("is too long with its registry's name")]
    Long,
}

/// Returns a pattern of `upstream.allow` or `upstream.deny` as `<host>/<repository>`. A name without a dot is a host only
/// if it is among the `configured` ones, and otherwise an organization on Docker Hub.
pub(super) fn global(text: &str, configured: &[String]) -> Result<Pattern, Unmatchable> {
    let text = text.strip_prefix(CACHED_PREFIX).unwrap_or(text);
    let is_host = |name: &str| {
        name.split(':').next().is_some_and(|name| name.contains('.') || name == "localhost")
            || configured.iter().any(|host| host == name)
    };
    let (host, repo) = match text.split_once('/') {
        None if text == "*" || text == "**" => return Ok(Pattern::anything()),
        None if is_host(text) => (text, "**"),
        Some((host, repo)) if is_host(host) || host.contains(['*', ':']) || host.contains("__") => {
            (host, repo)
        }
        _ => ("docker.io", text),
    };
    let host = host.replace("__", ":");
    let host = host.parse::<Host>().map_or(host, |host| host.to_string());
    format!("{host}/{}", repository(&host, repo)?).parse().map_err(|_| Unmatchable::Long)
}

/// Returns a pattern of `[upstream.<host>]` as a repository of that host.
pub(super) fn of_host(host: &str, text: &str) -> Result<Pattern, Unmatchable> {
    let own = host.parse::<Host>().ok();
    let named = text.strip_prefix(CACHED_PREFIX).unwrap_or(text).split_once('/');
    let repo =
        named.filter(|(first, _)| own.is_some() && first.parse().ok() == own).map_or(text, |(_, repo)| repo);
    repository(host, repo)?.parse().map_err(|_| Unmatchable::Long)
}

fn repository(host: &str, repo: &str) -> Result<String, Unmatchable> {
    if repo.contains(':') {
        return Err(Unmatchable::Tag);
    }
    let is_official =
        host.parse().is_ok_and(|host: Host| host.is_docker()) && !repo.contains('/') && repo != "**";
    Ok(if is_official { format!("library/{repo}") } else { repo.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_of_an_image_denies_it() {
        for text in [
            "nginx",
            "ng*",
            "library/nginx",
            "docker.io/nginx",
            "docker.io",
            "index.docker.io/library/nginx",
            "f/docker.io/library/nginx",
            "**/nginx",
            "*",
        ] {
            assert!(global(text, &[]).unwrap().matches("docker.io/library/nginx"), "{text}");
        }
        for text in ["nginx", "library/nginx", "docker.io/nginx", "f/docker.io/library/nginx", "**"] {
            assert!(of_host("docker.io", text).unwrap().matches("library/nginx"), "{text}");
        }
        for text in ["localhost:5000", "f/localhost__5000/app", "localhost:*/app"] {
            assert!(global(text, &[]).unwrap().matches("localhost:5000/app"), "{text}");
        }
    }

    #[test]
    fn a_short_name_denies_nothing_of_another_registry_or_organization() {
        let pattern = global("nginx", &[]).unwrap();
        assert!(!pattern.matches("quay.io/nginx") && !pattern.matches("docker.io/bitnami/nginx"));
    }

    #[test]
    fn a_configured_host_without_a_dot_is_no_organization() {
        let pattern = global("harbor/**", &["harbor".to_owned()]).unwrap();
        assert!(pattern.matches("harbor/app") && !pattern.matches("docker.io/harbor/app"));
    }

    #[test]
    fn a_tag_is_rejected() {
        for text in ["nginx:1", "nginx:1.27", "docker.io/library/nginx:1"] {
            assert_eq!(global(text, &[]), Err(Unmatchable::Tag), "{text}");
        }
    }
}
