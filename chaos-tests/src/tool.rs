//! Runs third-party programs.
//!
//! A [`Tool`] has its own temporary home directory, which isolates its credentials, and connects only to loopback.
//! Every run has a timeout. A failure reports the arguments and the output.

use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{Child, Command};

/// An unreachable proxy that blocks all traffic except to loopback, for which Go programs bypass proxies.
pub(crate) const NOWHERE: &str = "http://127.0.0.1:1";

/// A binary and its environment.
#[derive(Clone, Debug)]
pub struct Tool {
    name: String,
    program: PathBuf,
    home: PathBuf,
    before: Vec<String>,
    env: Vec<(String, String)>,
    limit: Duration,
}

impl Tool {
    /// Creates a tool for the binary `name`, with a home directory of that name below `scratch`.
    pub fn new(name: &str, scratch: &Path) -> Result<Self> {
        let home = scratch.join(name);
        std::fs::create_dir_all(&home).with_context(|| format!("make the home of {name}"))?;
        Ok(Tool {
            name: name.to_owned(),
            program: name.into(),
            home,
            before: Vec::new(),
            env: Vec::new(),
            limit: Duration::from_secs(120),
        })
    }

    /// Uses this binary instead of the one in `PATH`.
    pub fn program(mut self, file: &Path) -> Self {
        self.program = file.to_owned();
        self
    }

    /// Prepends these arguments to every run.
    pub fn with(mut self, words: &[&str]) -> Self {
        self.before.extend(words.iter().map(ToString::to_string));
        self
    }

    /// Sets an environment variable.
    pub fn env(mut self, key: &str, value: &str) -> Self {
        self.env.push((key.to_owned(), value.to_owned()));
        self
    }

    /// Sets the timeout of each run.
    pub fn with_timeout(mut self, limit: Duration) -> Self {
        self.limit = limit;
        self
    }

    /// Returns the home directory, which is also the working directory.
    pub fn home(&self) -> &Path {
        &self.home
    }

    /// Runs the tool with `words`, and logs the version that it prints.
    ///
    /// # Errors
    /// As [`Self::run`], or the output has no version.
    pub async fn version(&self, words: &[&str]) -> Result<()> {
        let said = self.run(words).await?;
        let line = said.lines().find(|line| line.contains(|c: char| c.is_ascii_digit()));
        eprintln!(
            "{}: {}",
            self.name,
            line.with_context(|| format!("{} says no version", self.name))?.trim()
        );
        Ok(())
    }

    /// Runs the tool and returns its standard output.
    ///
    /// # Errors
    /// It fails to start, times out, or exits with a non-zero code.
    pub async fn run(&self, words: &[&str]) -> Result<String> {
        self.run_with(words, "").await
    }

    /// Like [`Self::run`], with `input`, such as a password, on standard input.
    pub async fn run_with(&self, words: &[&str], input: &str) -> Result<String> {
        let output = self.output(words, input).await?;
        if !output.status.success() {
            bail!(
                "{} {} ends with {}: {}{}",
                self.name,
                words.join(" "),
                output.status,
                String::from_utf8_lossy(&output.stdout),
                String::from_utf8_lossy(&output.stderr)
            );
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Runs the tool, checks that it fails, and returns its standard error.
    ///
    /// # Errors
    /// It fails to start, times out, or exits with 0.
    pub async fn expect_failure(&self, words: &[&str]) -> Result<String> {
        let output = self.output(words, "").await?;
        ensure!(!output.status.success(), "{} {} does not fail", self.name, words.join(" "));
        Ok(String::from_utf8_lossy(&output.stderr).into_owned())
    }

    /// Runs a program that prints an address to standard error and then waits for a line, as `trow login` does.
    /// `reply` returns the line for the address.
    ///
    /// # Errors
    /// It does not start, prints no address or does not end in time, or `reply` fails.
    pub async fn converse(
        &self,
        words: &[&str],
        reply: impl AsyncFnOnce(String) -> Result<String>,
    ) -> Result<Output> {
        let mut child = self.spawn(words)?;
        let (mut stdin, stderr) = child.stdin.take().zip(child.stderr.take()).context("its pipes")?;
        let work = async {
            let (mut stderr, mut said) = (BufReader::new(stderr), String::new());
            while !said.lines().any(|line| line.trim().starts_with("http")) {
                ensure!(stderr.read_line(&mut said).await? > 0, "{} prints no address: {said}", self.name);
            }
            let address = said.lines().last().unwrap_or_default().trim().to_owned();
            // Standard input stays open, as a terminal's does.
            stdin.write_all(format!("{}\n", reply(address).await?).as_bytes()).await?;
            stderr.read_to_string(&mut said).await?;
            Ok(Output { stderr: said.into_bytes(), ..child.wait_with_output().await? })
        };
        tokio::time::timeout(self.limit, work)
            .await
            .with_context(|| format!("{} is not done after {:?}", self.name, self.limit))?
    }

    fn spawn(&self, words: &[&str]) -> Result<Child> {
        let home = self.home.display().to_string();
        Command::new(&self.program)
            .args(&self.before)
            .args(words)
            .current_dir(&self.home)
            .env("HOME", &home)
            .env("DOCKER_CONFIG", &home)
            .env("REGISTRY_AUTH_FILE", self.home.join("auth.json"))
            .env("XDG_RUNTIME_DIR", &home)
            .env("HTTP_PROXY", NOWHERE)
            .env("HTTPS_PROXY", NOWHERE)
            .env_remove("NO_PROXY")
            .env_remove("no_proxy")
            .env_remove("XDG_CONFIG_HOME")
            .env_remove("XDG_CACHE_HOME")
            .env_remove("XDG_DATA_HOME")
            .envs(self.env.iter().map(|(key, value)| (key, value)))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .process_group(crate::cleanup::group())
            .spawn()
            .with_context(|| format!("start {}", self.name))
    }

    async fn output(&self, words: &[&str], input: &str) -> Result<Output> {
        let called = || format!("{} {}", self.name, words.join(" "));
        let mut child = self.spawn(words)?;
        let mut stdin = child.stdin.take().context("its standard input")?;
        let work = async {
            // A program that does not read its input may already have exited.
            let _ = stdin.write_all(input.as_bytes()).await;
            drop(stdin);
            child.wait_with_output().await
        };
        let output = tokio::time::timeout(self.limit, work).await;
        let output = output.with_context(|| format!("{} is not done after {:?}", called(), self.limit))?;
        output.with_context(called)
    }
}
