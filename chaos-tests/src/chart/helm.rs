//! Runs Helm.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use crate::require;

/// The Helm binary, with a private home directory.
pub struct Helm {
    program: PathBuf,
    home: tempfile::TempDir,
}

/// Converts a path to a command-line argument.
pub fn text_of(path: &Path) -> &str {
    path.to_str().expect("paths here are UTF-8")
}

impl Helm {
    /// Finds Helm. Reports `not run` if it is not installed.
    pub fn new() -> Option<Helm> {
        let program = require::go_tool("helm", "helm.sh/helm/v4/cmd/helm@v4.3.1")?;
        Some(Helm { program, home: tempfile::tempdir().unwrap() })
    }

    /// Runs Helm and returns its standard output, or its standard error if it fails.
    pub fn run(&self, words: &[&str]) -> Result<String, String> {
        let mut command = Command::new(&self.program);
        command.args(words).env("HOME", self.home.path()).env("KUBECONFIG", self.home.path().join("none"));
        finished(command.output().unwrap())
    }

    /// Renders the chart with a values file, in the namespace `trow`.
    pub fn template(&self, chart: &Path, values: &Path) -> String {
        let words = ["template", "trow", text_of(chart), "--namespace=trow", "--values", text_of(values)];
        let text = self.run(&words).unwrap_or_else(|why| panic!("{}: {why}", values.display()));
        // Versions of Helm differ in the empty lines between objects.
        text.split("\n---\n").map(str::trim_end).collect::<Vec<_>>().join("\n---\n") + "\n"
    }
}

/// Returns a command's standard output, or its standard error if it failed.
pub fn finished(output: Output) -> Result<String, String> {
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}
