//! The manual and the program's messages refer to each other correctly.

use std::fs;

use super::{Document, collect, crates, root};

/// The product's source files, with continued string literals joined.
fn sources() -> Vec<String> {
    let mut paths = Vec::new();
    for dir in crates().iter().filter(|dir| *dir != "chaos-tests") {
        collect(&root().join(dir).join("src"), true, "rs", &mut paths);
    }
    let join = |text: String| text.split("\\\n").map(str::trim_start).collect();
    paths.iter().map(|path| join(fs::read_to_string(path).unwrap())).collect()
}

#[test]
fn every_documented_log_message_is_in_the_source() {
    let source = sources().concat();
    let page = fs::read_to_string(root().join("docs/troubleshooting/log-messages.md")).unwrap();
    let mut messages: Vec<&str> =
        page.lines().filter_map(|row| row.strip_prefix("| `")?.split('`').next()).collect();
    assert!(messages.len() > 100, "only {} messages were found", messages.len());
    messages.retain(|message| !source.contains(message));
    assert!(messages.is_empty(), "these messages no longer exist: {messages:#?}");
}

#[test]
fn every_page_and_heading_that_the_source_cites_exists() {
    let mut cited = 0;
    for source in sources() {
        let manual =
            source.split_once("const MANUAL: &str = \"").and_then(|(_, rest)| rest.split('"').next());
        let source = source.replace("{MANUAL}", manual.unwrap_or_default());
        let words = source.split(|c: char| !c.is_ascii_alphanumeric() && !"/.#-".contains(c));
        for link in words.filter(|word| word.starts_with("docs/") && word.contains(".md")) {
            let link = link.trim_end_matches('.');
            let (page, anchor) = link.split_once('#').unwrap_or((link, ""));
            let anchors = Document::read(&root().join(page)).anchors();
            assert!(anchor.is_empty() || anchors.contains(anchor), "{link}: no such heading");
            cited += 1;
        }
    }
    assert!(cited > 30, "only {cited} references were found");
}
