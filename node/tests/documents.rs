//! The documents say what is so: each command that they show is one that the program takes, each
//! link leads somewhere, each setting exists, and each data format has its line.

#[path = "documents/markdown.rs"]
mod markdown;
#[path = "documents/messages.rs"]
mod messages;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use markdown::Document;

/// Variables that are no settings.
const OTHER_VARIABLES: [&str; 12] = [
    "TROW_HOST_DIR",
    "TROW_CA_FILE",
    "TROW_TLS_SERVER_NAME",
    "TROW_CONFIG",
    "TROW_LOG",
    "TROW_LOG_FORMAT",
    "TROW_OTLP_ENDPOINT",
    "TROW_REVISION",
    "TROW_SECTION_KEY",
    "TROW_SERVER",
    "TROW_TOKEN_FILE",
    "TROW_PREFIXES",
];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").canonicalize().unwrap()
}

/// The directories of the workspace's crates, except the build tool and the patched dependency.
fn crates() -> Vec<String> {
    let manifest: toml::Table = std::fs::read_to_string(root().join("Cargo.toml")).unwrap().parse().unwrap();
    let mut members: Vec<String> = manifest["workspace"]["members"].clone().try_into().unwrap();
    members.retain(|dir| ![".ci/xtask", "raft/histogram"].contains(&dir.as_str()));
    members
}

/// Every document of the repository.
fn documents() -> Vec<Document> {
    let root = root();
    let mut paths = Vec::new();
    collect(&root, false, "md", &mut paths);
    for dir in [".github", "docs", "raft", "api", "node", "chaos-tests", "charts"] {
        collect(&root.join(dir), true, "md", &mut paths);
    }
    assert!(paths.len() > 20, "only {} documents were found", paths.len());
    paths.iter().map(|path| Document::read(path)).collect()
}

fn collect(dir: &Path, deep: bool, wanted: &str, paths: &mut Vec<PathBuf>) {
    let Ok(entries) = std::fs::read_dir(dir) else { return };
    for entry in entries {
        let path = entry.unwrap().path();
        if path.is_dir() && deep {
            collect(&path, deep, wanted, paths);
        } else if path.extension().is_some_and(|extension| extension == wanted) {
            paths.push(path);
        }
    }
}

/// Those that tell people how Trow is used, by the path below the root.
fn manuals() -> Vec<Document> {
    let root = root();
    let manual = |document: &Document| {
        let path = document.path.strip_prefix(&root).unwrap();
        path == Path::new("README.md") || (path.starts_with("docs") && !path.starts_with("docs/adr"))
    };
    documents().into_iter().filter(manual).collect()
}

/// What the program's own parser says of a command line that asks for help at its end.
fn rejection(words: &[String]) -> Option<String> {
    let mut command = Command::new(env!("CARGO_BIN_EXE_trow"));
    command.args(words).arg("--help").stdin(Stdio::null());
    let output = command.output().unwrap();
    (!output.status.success()).then(|| String::from_utf8_lossy(&output.stderr).into_owned())
}

#[test]
fn every_command_in_the_documents_is_one_that_the_program_takes() {
    let (mut seen, mut rejected) = (BTreeSet::new(), Vec::new());
    let mut checked = BTreeSet::new();
    for document in manuals() {
        for words in document.commands() {
            // Each check starts the binary, and many commands appear on several pages.
            if checked.insert(words.clone())
                && let Some(why) = rejection(&words)
            {
                rejected.push(format!("{}: trow {}: {why}", document.path.display(), words.join(" ")));
            }
            seen.insert(words.into_iter().take_while(|word| !word.starts_with('-')).collect::<Vec<_>>());
        }
    }
    assert!(rejected.is_empty(), "{rejected:#?}");
    for command in ["serve", "dev", "cluster init", "cluster status", "cluster wait"] {
        let words: Vec<&str> = command.split(' ').collect();
        assert!(seen.iter().any(|seen| *seen == words), "no document shows `trow {command}`");
    }
    for with_argument in ["drain", "remove", "locate", "pin", "unpin", "purge", "completions"] {
        assert!(seen.iter().any(|seen| seen.iter().any(|word| word == with_argument)), "{with_argument}");
    }
}

#[test]
fn a_command_that_the_program_does_not_take_would_be_noticed() {
    let document =
        Document::of("x.md", "```\nFOO=1 trow serve --nane n1 \\\n    --join a:1\n```\nand `trow resurrect`");
    let commands = document.commands();
    assert_eq!(commands[0], ["serve", "--nane", "n1", "--join", "a:1"]);
    assert_eq!(commands[1], ["resurrect"]);
    assert!(commands.iter().all(|words| rejection(words).is_some()));
    assert!(rejection(&["serve".to_owned(), "--name".to_owned(), "n1".to_owned()]).is_none());
}

#[test]
fn every_link_within_the_repository_leads_to_a_file_and_a_heading() {
    let mut links = 0;
    for document in documents() {
        for link in document.links() {
            if link.contains("://") || link.starts_with("mailto:") {
                continue;
            }
            links += 1;
            let (file, anchor) = link.split_once('#').unwrap_or((&link, ""));
            let target = match file {
                "" => document.path.clone(),
                file => document.path.parent().unwrap().join(file),
            };
            let at = document.path.display();
            assert!(target.exists(), "{at}: {link} leads nowhere");
            if !anchor.is_empty() {
                let anchors = Document::read(&target).anchors();
                assert!(anchors.contains(anchor), "{at}: {link}: there is no such heading in {anchors:?}");
            }
        }
    }
    assert!(links > 50, "only {links} links were found");
}

#[test]
fn every_document_can_be_reached_from_the_first_one() {
    let root = root();
    let mut reached = BTreeSet::new();
    let mut next = vec![root.join("README.md")];
    while let Some(path) = next.pop() {
        if !reached.insert(path.clone()) {
            continue;
        }
        for link in Document::read(&path).links() {
            let target = path.parent().unwrap().join(link.split('#').next().unwrap());
            let Ok(target) = target.canonicalize() else { continue };
            let index = if target.is_dir() { target.join("README.md") } else { target };
            if index.extension().is_some_and(|extension| extension == "md") && index.exists() {
                next.push(index);
            }
        }
    }
    for document in documents() {
        assert!(reached.contains(&document.path), "{} is linked nowhere", document.path.display());
    }
}

#[test]
fn every_page_of_the_manual_is_in_its_table_of_contents() {
    let docs = root().join("docs");
    let listed = Document::read(&docs.join("SUMMARY.md")).links();
    for document in documents() {
        let Ok(page) = document.path.strip_prefix(&docs) else { continue };
        let page = page.display().to_string();
        assert!(page == "SUMMARY.md" || listed.contains(&page), "add {page} to docs/SUMMARY.md");
    }
}

/// Keys of the sample, which another test keeps complete, with the sections before them.
fn settings() -> BTreeSet<String> {
    let sample = std::fs::read_to_string(root().join("docs/trow.toml")).unwrap();
    let mut section = String::new();
    let mut keys = BTreeSet::new();
    for line in sample.lines() {
        let line = line.strip_prefix("# ").unwrap_or(line);
        if let Some(name) = line.strip_prefix('[').and_then(|rest| rest.split(']').next()) {
            section = name
                .replace("\"docker.io\"", "<host>")
                .replace("events.flux", "events.<name>")
                .replace("remote.old", "remote.<name>");
            keys.insert(section.clone());
        } else if let Some((key, _)) = line.split_once(" = ")
            && key.chars().all(|c| c.is_ascii_lowercase() || matches!(c, '_' | '.'))
        {
            let key = if section.is_empty() { key.to_owned() } else { format!("{section}.{key}") };
            keys.insert(key);
        }
    }
    // Those that stand for two.
    keys.insert("server.tls".to_owned());
    keys
}

/// Aliases of renamed settings and chart values, which only the page on compatibility may mention.
const OLD_NAMES: [&str; 9] = [
    "auth.loginLife",
    "auth.login_life",
    "auth.token_life",
    "cache.high",
    "cache.low",
    "cluster.level_delay",
    "kubernetes.set",
    "server.stop_within",
    "upstream.freshness",
];

#[test]
fn every_setting_in_the_documents_exists() {
    let settings = settings();
    let sections: BTreeSet<&str> = settings.iter().filter_map(|key| key.split('.').next()).collect();
    let variables: BTreeSet<String> =
        settings.iter().map(|key| format!("TROW_{}", key.replace('.', "_").to_uppercase())).collect();
    let mut seen = 0;
    let chart_values = Document::read(&root().join("docs/reference/chart-values.md")).spans();
    for document in manuals() {
        let at = document.path.display();
        for span in document.spans() {
            let key = span.split([' ', '=']).next().unwrap();
            let of_a_section = key.split_once('.').is_some_and(|(section, _)| sections.contains(section));
            let is_file =
                [".rs", ".md", ".toml", ".json", ".yaml"].iter().any(|extension| key.ends_with(extension));
            if of_a_section && !is_file && !key.contains(".example") && !key.contains('/') {
                seen += 1;
                let is_chart_value = chart_values.iter().any(|value| value == key);
                let is_old_name = document.path.ends_with("compatibility.md") && OLD_NAMES.contains(&key);
                assert!(
                    settings.contains(key) || is_chart_value || is_old_name,
                    "{at}: there is no setting {key}"
                );
            }
        }
        for word in document.variables() {
            let known = variables.contains(&word) || OTHER_VARIABLES.contains(&word.as_str());
            assert!(known, "{at}: there is no variable {word}");
        }
    }
    assert!(seen > 50, "only {seen} settings were found");
}

#[test]
fn every_data_format_has_its_fixture_and_its_feature_level_documented() {
    let root = root();
    let fixtures = std::fs::read_to_string(root.join("chaos-tests/README.md")).unwrap();
    for entry in std::fs::read_dir(root.join("chaos-tests/released")).unwrap().map(Result::unwrap) {
        let name = entry.file_name().into_string().unwrap();
        let named = fixtures.contains(&format!("(released/{name})"));
        assert!(named || entry.path().is_file(), "chaos-tests/README.md does not list the fixture {name}");
    }
    let level = trow_raft_types::command::LEVEL;
    let page = std::fs::read_to_string(root.join("docs/reference/compatibility.md")).unwrap();
    assert!(
        page.contains(&format!("\n| {level} | ")),
        "compatibility.md has no row for feature level {level}"
    );
}

#[test]
fn only_the_pages_on_upgrades_say_at_which_feature_level_something_changes() {
    let docs = root().join("docs");
    let is_exempt = |document: &Document| {
        document.path.starts_with(docs.join("development"))
            || ["compatibility.md", "upgrade.md"].iter().any(|page| document.path.ends_with(page))
    };
    let names_a_level = |line: &str| {
        // The name of the level can be a link, which the number follows.
        let line = line.to_lowercase().replace("#feature-levels)", "level");
        line.split("level ").skip(1).any(|rest| rest.starts_with(|c: char| c.is_ascii_digit()))
    };
    assert!(names_a_level("Below [feature level](compatibility.md#feature-levels) 12, it fails."));
    for document in manuals().iter().filter(|document| !is_exempt(document)) {
        let text = std::fs::read_to_string(&document.path).unwrap();
        let line = text.lines().find(|line| names_a_level(line));
        assert_eq!(line, None, "{}: move this to reference/compatibility.md", document.path.display());
    }
}
