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
    let first_cells = page.lines().filter_map(|row| row.strip_prefix("| `")?.split(" | ").next());
    let mut messages: Vec<&str> = first_cells.flat_map(|cell| cell.split('`').step_by(2)).collect();
    assert!(messages.len() > 100, "only {} messages were found", messages.len());
    messages.retain(|message| !source.contains(message));
    assert!(messages.is_empty(), "these messages no longer exist: {messages:#?}");
}

/// Returns the manual's pages that `text` cites, each with its anchor if it has one.
fn citations(text: &str) -> Vec<String> {
    let manual = text.split_once("const MANUAL: &str = \"").and_then(|(_, rest)| rest.split('"').next());
    let text = text.replace("{MANUAL}", manual.unwrap_or_default());
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && !"/.#-".contains(c));
    let links = words.map(|word| word.trim_start_matches("///usr/share/doc/trow/").trim_end_matches('.'));
    links.filter(|link| link.starts_with("docs/") && link.contains(".md")).map(str::to_owned).collect()
}

fn assert_exists(link: &str) {
    let (page, anchor) = link.split_once('#').unwrap_or((link, ""));
    let anchors = Document::read(&root().join(page)).anchors();
    assert!(anchor.is_empty() || anchors.contains(anchor), "{link}: no such heading");
}

#[test]
fn every_page_and_heading_that_the_source_cites_exists() {
    let cited: Vec<String> = sources().iter().flat_map(|source| citations(source)).collect();
    assert!(cited.len() > 30, "only {} references were found", cited.len());
    cited.iter().for_each(|link| assert_exists(link));
}

#[test]
fn every_page_and_heading_that_the_chart_and_the_package_cite_exists() {
    for file in
        ["charts/trow/templates/NOTES.txt", "charts/trow/files/alerts.yml", "node/debian/trow.service"]
    {
        let cited = citations(&fs::read_to_string(root().join(file)).unwrap());
        assert!(!cited.is_empty(), "no references were found in {file}");
        cited.iter().for_each(|link| assert_exists(link));
    }
}
