//! Shards of the slow suites, and the rotation that selects them for a commit.

use std::fmt;
use std::str::FromStr;

use anyhow::{Context, Result, bail, ensure};

use crate::suite::Suite;
use crate::workspace;

/// The suites that CI splits, and into how many shards. `.github/workflows/ci.yml` lists the same shards.
const ROTATION: [(Suite, u32); 2] = [(Suite::System, 8), (Suite::Kubernetes, 16)];

/// The commit trailer that overrides the rotation, as in `CI: system 2/8, kubernetes 7/16`.
const TRAILER: &str = "CI";

/// One of the parts into which a suite is split, written `K/N` and numbered from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shard {
    number: u32,
    total: u32,
}

impl FromStr for Shard {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        match text.split_once('/').map(|(number, total)| (number.parse(), total.parse())) {
            Some((Ok(number), Ok(total))) if (1..=total).contains(&number) => Ok(Shard { number, total }),
            _ => bail!("{text:?} is not a shard: expected K/N with K from 1 to N, such as 1/2"),
        }
    }
}

impl fmt::Display for Shard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.number, self.total)
    }
}

/// `cargo xtask shards`: prints the shards of the checked-out commit, one `SUITE K/N` per line.
pub fn print() -> Result<()> {
    let commits =
        git(&["rev-list", "--count", "HEAD"])?.trim().parse().context("failed to count the commits")?;
    let format = format!("--format=%(trailers:key={TRAILER},valueonly,unfold)");
    let mut trailer = git(&["log", "-1", &format, "HEAD"])?;
    // A pull request is checked out as a merge, whose second parent is the contributor's last commit.
    if trailer.trim().is_empty() && git(&["rev-parse", "HEAD^2"]).is_ok() {
        trailer = git(&["log", "-1", &format, "HEAD^2"])?;
    }
    if git(&["rev-parse", "--is-shallow-repository"])?.trim() == "true" {
        eprintln!("warning: the shards do not rotate in a shallow clone; run `git fetch --unshallow`");
    }
    let shards = select(commits, &trailer).with_context(|| {
        format!("invalid commit trailer; expected, for example, `{TRAILER}: system 2/8, kubernetes 7/16`")
    })?;
    for (suite, shard) in shards {
        println!("{} {shard}", suite.name());
    }
    Ok(())
}

/// Selects one shard of each suite: the one that `trailer` names, or else by the number of commits.
fn select(commits: u32, trailer: &str) -> Result<Vec<(Suite, Shard)>> {
    let mut named = Vec::new();
    for entry in trailer.split([',', '\n']).map(str::trim).filter(|entry| !entry.is_empty()) {
        let (name, shard) = entry.split_once(' ').unwrap_or((entry, ""));
        ensure!(
            ROTATION.iter().any(|(suite, _)| suite.name() == name),
            "{name:?} is not a suite with shards"
        );
        ensure!(named.iter().all(|(other, _)| *other != name), "{name} is named twice");
        named.push((name, shard.trim().parse()?));
    }
    let select_one = |(suite, total): (Suite, u32)| {
        let named = named.iter().find(|(name, _)| *name == suite.name());
        (suite, named.map_or(Shard { number: commits % total + 1, total }, |(_, shard)| *shard))
    };
    Ok(ROTATION.map(select_one).into())
}

fn git(arguments: &[&str]) -> Result<String> {
    let output = workspace::command("git").current_dir(workspace::root()).args(arguments).output();
    let output = output.context("failed to start git")?;
    ensure!(
        output.status.success(),
        "git {} failed: {}",
        arguments[0],
        String::from_utf8_lossy(&output.stderr).trim()
    );
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn selected(commits: u32, trailer: &str) -> Vec<String> {
        let shards = select(commits, trailer).unwrap();
        shards.iter().map(|(suite, shard)| format!("{} {shard}", suite.name())).collect()
    }

    fn all_shards() -> BTreeSet<String> {
        let of_suite =
            |(suite, total): (Suite, u32)| (1..=total).map(move |k| format!("{} {k}/{total}", suite.name()));
        ROTATION.into_iter().flat_map(of_suite).collect()
    }

    #[test]
    fn consecutive_commits_run_every_shard() {
        let period = ROTATION.map(|(_, total)| total).into_iter().max().unwrap();
        let run: BTreeSet<_> = (1001..1001 + period).flat_map(|commits| selected(commits, "\n")).collect();
        assert_eq!(run, all_shards());
    }

    #[test]
    fn the_github_workflow_runs_every_shard() {
        let workflow = include_str!("../../../.github/workflows/ci.yml");
        let (_, matrix) = workflow.split_once("        shard:\n").unwrap();
        let listed = matrix.lines().map_while(|line| line.strip_prefix("          - "));
        assert_eq!(listed.map(str::to_owned).collect::<BTreeSet<_>>(), all_shards());
    }

    #[test]
    fn a_trailer_overrides_only_the_suites_that_it_names() {
        assert_eq!(selected(0, "kubernetes 7/16\n"), ["system 1/8", "kubernetes 7/16"]);
        for trailer in ["kubernetes 3/48, system 2/2", "system  2/2\nkubernetes 3/48\n"] {
            assert_eq!(selected(0, trailer), ["system 2/2", "kubernetes 3/48"]);
        }
    }

    #[test]
    fn an_invalid_trailer_is_an_error_that_names_its_cause() {
        for (trailer, cause) in [
            ("k8s 1/2", "\"k8s\" is not a suite"),
            ("default 1/2", "\"default\" is not a suite"),
            ("system", "\"\" is not a shard"),
            ("system 0/2", "\"0/2\" is not a shard"),
            ("system 3/2", "\"3/2\" is not a shard"),
            ("system 1/2, system 2/2", "named twice"),
        ] {
            let error = select(0, trailer).unwrap_err().to_string();
            assert!(error.contains(cause), "{trailer}: {error}");
        }
    }
}
