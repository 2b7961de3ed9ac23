//! Summarises a test run from nextest's JUnit file.
//!
//! A Rust test cannot skip itself at run time. One that lacks a tool prints `not run: <reason>` and returns, and
//! nextest counts it as passed. This report counts it as skipped.

use std::path::Path;
use std::{fmt, fs};

use anyhow::Result;
use roxmltree::{Document, Node};

/// The most characters of a failure's cause that are shown.
const CAUSE_MAX: usize = 400;

/// The results of a run.
#[derive(Debug, Default)]
pub struct Report {
    passed: usize,
    failed: Vec<String>,
    skipped: Vec<String>,
    /// Tests that passed on a retry. They are included in `passed`.
    flaky: Vec<String>,
}

impl Report {
    /// Reads a JUnit file that includes the output of passed tests.
    pub fn read(junit: &Path) -> Result<Self> {
        Self::parse(&fs::read_to_string(junit)?)
    }

    fn parse(xml: &str) -> Result<Self> {
        let mut report = Report::default();
        for test in Document::parse(xml)?.descendants().filter(|node| node.has_tag_name("testcase")) {
            let name = ["classname", "name"].map(|key| test.attribute(key).unwrap_or_default()).join(" ");
            let has = |tag| test.children().any(|child| child.has_tag_name(tag));
            let mut output = test.children().filter_map(|child| child.text()).flat_map(str::lines);
            let is_failure = |child: &Node| child.has_tag_name("failure") || child.has_tag_name("error");
            if let Some(failure) = test.children().find(is_failure) {
                report.failed.push(format!("{name}\n  cause: {}", cause(failure)));
            } else if let Some(reason) = output.find_map(skip_reason) {
                report.skipped.push(format!("{name}: {reason}"));
            } else if !name.starts_with("@setup-script:") && !has("skipped") {
                report.passed += 1;
                if has("flakyFailure") || has("flakyError") {
                    report.flaky.push(name);
                }
            }
        }
        Ok(report)
    }

    /// Whether a test lacked a tool or a permission.
    pub fn has_skipped(&self) -> bool {
        !self.skipped.is_empty()
    }
}

/// The panic message on one line, or else the kind of failure, such as a timeout.
///
/// The summary repeats it because the end of a CI log may be all that is kept.
fn cause(failure: Node) -> String {
    let lines = failure.text().unwrap_or_default().lines();
    let after_location = lines.skip_while(|line| !line.contains(" panicked at ")).skip(1);
    let message: Vec<_> = after_location.take_while(|line| *line != "stack backtrace:").collect();
    if message.is_empty() {
        return failure.attribute("type").unwrap_or("unknown").to_owned();
    }
    message.join(" | ").chars().take(CAUSE_MAX).collect()
}

fn skip_reason(line: &str) -> Option<&str> {
    // On a single core, the test harness starts the line with `test NAME ... `.
    let (before, reason) = line.split_once("not run: ")?;
    (before.is_empty() || before.ends_with(" ... ")).then_some(reason)
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (label, tests) in [("SKIPPED", &self.skipped), ("FLAKY", &self.flaky), ("FAILED", &self.failed)] {
            tests.iter().try_for_each(|test| writeln!(f, "{label} {test}"))?;
        }
        if self.has_skipped() {
            writeln!(f, "Skipped tests need root, a kernel feature, or tools from `cargo xtask setup`.")?;
        }
        write!(
            f,
            "Result: {} passed, {} failed, {} skipped",
            self.passed,
            self.failed.len(),
            self.skipped.len()
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(binary: &str, content: &str) -> String {
        let xml =
            format!(r#"<testsuite><testcase name="a" classname="{binary}">{content}</testcase></testsuite>"#);
        Report::parse(&xml).unwrap().to_string()
    }

    #[test]
    fn a_test_that_lacks_a_tool_is_skipped_and_not_passed() {
        for before in ["", "running 1 test\n", "test a ... "] {
            let text = report("trow", &format!("<system-out>{before}not run: no helm\n</system-out>"));
            assert!(text.starts_with("SKIPPED trow a: no helm\n"), "{text}");
            assert!(text.ends_with("Result: 0 passed, 0 failed, 1 skipped"), "{text}");
        }
    }

    #[test]
    fn the_marker_within_other_output_is_ignored() {
        let text = report("trow", "<system-err>the image may not run: denied</system-err>");
        assert_eq!(text, "Result: 1 passed, 0 failed, 0 skipped");
    }

    #[test]
    fn a_failure_counts_even_if_part_of_the_test_was_skipped() {
        for tag in ["failure", "error"] {
            let text = report("trow", &format!("<{tag}/><system-err>not run: no helm</system-err>"));
            assert_eq!(text, "FAILED trow a\n  cause: unknown\nResult: 0 passed, 1 failed, 0 skipped");
        }
    }

    #[test]
    fn a_failure_is_listed_with_its_cause() {
        let long = "é".repeat(CAUSE_MAX);
        for (output, cause) in [
            ("thread 'a' (1) panicked at a.rs:1:1:\none\ntwo\nstack backtrace:\n0: a", "one | two"),
            (&format!("thread 'a' (1) panicked at a.rs:1:1:\n{long} and more"), &long),
            ("", "test timeout"),
        ] {
            let text = report("trow", &format!(r#"<failure type="test timeout">{output}</failure>"#));
            assert!(text.starts_with(&format!("FAILED trow a\n  cause: {cause}\n")), "{text}");
        }
    }

    #[test]
    fn a_test_that_passed_on_a_retry_is_listed_as_flaky() {
        assert_eq!(report("trow", "<flakyFailure/>"), "FLAKY trow a\nResult: 1 passed, 0 failed, 0 skipped");
    }

    #[test]
    fn a_setup_script_does_not_count_as_a_passed_test() {
        assert_eq!(report("@setup-script:trow", ""), "Result: 0 passed, 0 failed, 0 skipped");
    }
}
