//! Runs the commands of a tutorial, and compares their output with the page.
//!
//! Each `sh` block is a step, and the `text` block after it is the expected output. There, `...` matches any text and
//! whitespace is not significant. A comment such as `<!-- test: skip -->` before a step marks it as `skip`, `fails`
//! (it must exit with an error) or `background` (it keeps running until the tutorial ends).

pub mod laptop;

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use tokio::task::JoinSet;

use crate::tool::Tool;

const STARTUP_LIMIT: Duration = Duration::from_secs(90);

struct Step<'p> {
    mode: &'p str,
    script: &'p str,
    expected: &'p str,
}

/// Runs all steps of `page` in the home directory of `bash`.
///
/// # Errors
/// The page has no steps, or a step's exit code or output differs from the page.
pub async fn follow(page: &str, bash: &Tool) -> Result<()> {
    let steps = steps(page)?;
    ensure!(!steps.is_empty(), "the page has no commands");
    let bash = bash.clone().with(&["-euo", "pipefail", "-c"]);
    // Dropping the set kills the commands.
    let mut background = JoinSet::new();
    for (number, Step { mode, script, expected }) in steps.into_iter().enumerate() {
        let output = match mode {
            "skip" => continue,
            "" => bash.run(&[&format!("exec 2>&1\n{script}")]).await?,
            "fails" => bash.expect_failure(&[&format!("exec >&2\n{script}")]).await?,
            "background" => {
                let (shell, log) =
                    (bash.clone().with_timeout(Duration::from_secs(900)), format!("step-{number}.log"));
                let script = format!("exec >{log} 2>&1 {script}");
                background.spawn(async move { shell.run(&[&script]).await });
                let read = || std::fs::read_to_string(bash.home().join(&log)).unwrap_or_default();
                let deadline = Instant::now() + STARTUP_LIMIT;
                while !matches(&read(), expected) && Instant::now() < deadline {
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
                read()
            }
            other => bail!("unknown test mode {other:?}"),
        };
        eprintln!("$ {script}{output}");
        ensure!(matches(&output, expected), "{script}printed:\n{output}\nbut the page shows:\n{expected}");
    }
    background.shutdown().await;
    Ok(())
}

fn steps(page: &str) -> Result<Vec<Step<'_>>> {
    let mut steps: Vec<Step<'_>> = Vec::new();
    let mut parts = page.split("```");
    while let (Some(prose), Some(block)) = (parts.next(), parts.next()) {
        let comment = prose.lines().last().and_then(|line| line.strip_prefix("<!-- test: "));
        let mode = comment.unwrap_or_default().trim_end_matches(" -->");
        match block.split_once('\n') {
            Some(("sh", script)) => steps.push(Step { mode, script, expected: "" }),
            Some(("text", expected)) => {
                steps.last_mut().context("output before any command")?.expected = expected
            }
            _ => bail!("expected an `sh` or `text` block: {block}"),
        }
    }
    Ok(steps)
}

/// Whether `output` contains the fragments of `expected`, in order.
fn matches(output: &str, expected: &str) -> bool {
    let normalize = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    let output = normalize(output);
    let mut fragments = expected.split("...").map(normalize);
    fragments.try_fold(output.as_str(), |rest, fragment| Some(rest.split_once(&fragment)?.1)).is_some()
}

#[cfg(test)]
mod tests {
    use super::{Tool, follow};

    #[tokio::test]
    async fn a_page_passes_only_with_the_real_output_and_exit_code() {
        let dir = tempfile::tempdir().unwrap();
        let bash = Tool::new("bash", dir.path()).unwrap();
        for (comment, script, expected, passes) in [
            ("", "echo a b c", "a ...\nc", true),
            ("", "echo a b c", "c ... a", false),
            ("", "echo a b c", "a c", false),
            ("", "false; echo a", "a", false),
            ("<!-- test: fails -->", "echo a; false", "a", true),
            ("<!-- test: fails -->", "echo a", "a", false),
        ] {
            let page = format!("{comment}\n```sh\n{script}\n```\n\n```text\n{expected}\n```\n");
            assert_eq!(follow(&page, &bash).await.is_ok(), passes, "{page}");
        }
    }
}
