//! Small ext4 file systems on loop devices, with simulated power loss.
//!
//! A [`MountNamespace`] is an idle process that keeps a mount namespace alive. Disks are mounted there, nodes enter it
//! with `nsenter`, and the harness reads it through `/proc/<pid>/root`. The mounts and loop devices are released when
//! that process exits.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use rustix::fs::{major, minor};

use crate::cleanup::Cleanup;
use crate::shutdown;

/// A mount namespace.
#[derive(Debug)]
pub struct MountNamespace {
    holder: Child,
}

impl MountNamespace {
    /// Creates a namespace whose mounts are private.
    pub fn new() -> Result<Self> {
        let mut command = Command::new("unshare");
        // `cat` exits with the harness, even after `kill -9`, because its input closes.
        command.args(["--mount", "--propagation", "private", "cat"]);
        let holder = command.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().context("unshare")?;
        let namespace = MountNamespace { holder };
        let until = Instant::now() + Duration::from_secs(10);
        // The namespace exists once `unshare` has executed `cat`.
        while std::fs::read_to_string(format!("/proc/{}/comm", namespace.pid())).unwrap_or_default().trim()
            != "cat"
        {
            if Instant::now() > until {
                bail!("unshare does not start");
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        Ok(namespace)
    }

    fn pid(&self) -> u32 {
        self.holder.id()
    }

    /// Returns the command prefix that runs a command in the namespace.
    pub fn enter(&self) -> Vec<String> {
        ["nsenter", "--mount", "--target"]
            .map(str::to_owned)
            .into_iter()
            .chain([self.pid().to_string(), "--".into()])
            .collect()
    }

    /// Translates `path` in the namespace to a path that the harness can open.
    pub fn host_path(&self, path: &Path) -> PathBuf {
        PathBuf::from(format!("/proc/{}/root{}", self.pid(), path.display()))
    }

    /// Disables DNS in the namespace, so that names resolve only through `/etc/hosts`. `scratch` is a directory.
    pub fn without_resolver(&self, scratch: &Path) -> Result<()> {
        let file = scratch.join("nsswitch.conf");
        std::fs::write(&file, "hosts: files\n")?;
        self.run(&["mount", "--bind", &file.display().to_string(), "/etc/nsswitch.conf"])
    }

    fn run(&self, words: &[&str]) -> Result<()> {
        let enter = self.enter();
        let output = Command::new(&enter[0]).args(&enter[1..]).args(words).output().context("nsenter")?;
        if !output.status.success() {
            bail!("{} fails: {}", words.join(" "), String::from_utf8_lossy(&output.stderr).trim());
        }
        Ok(())
    }
}

impl Drop for MountNamespace {
    fn drop(&mut self) {
        let _ = self.holder.kill();
        let _ = self.holder.wait();
    }
}

/// An ext4 file system in an image file, mounted in a [`MountNamespace`].
#[derive(Debug)]
pub struct Disk {
    image: PathBuf,
    /// The mount point in the namespace.
    pub mounted: PathBuf,
}

impl Disk {
    /// Creates a file system of `size` bytes in `image` and mounts it at `at`.
    ///
    /// Automatic commits are delayed for minutes, so that unsynced data does not survive a power loss by luck.
    pub fn new(namespace: &MountNamespace, image: &Path, size: u64, at: &Path) -> Result<Self> {
        Self::with_flags(namespace, image, size, at, &[])
    }

    /// Like [`Self::new`], with extra flags for `mkfs.ext4`.
    pub fn with_flags(
        namespace: &MountNamespace,
        image: &Path,
        size: u64,
        at: &Path,
        flags: &[&str],
    ) -> Result<Self> {
        std::fs::File::create(image)?.set_len(size)?;
        let text = image.display().to_string();
        let made = Command::new("mkfs.ext4")
            .args(flags)
            .args(["-q", "-m", "0", &text])
            .output()
            .context("mkfs.ext4")?;
        if !made.status.success() {
            bail!("mkfs.ext4 fails: {}", String::from_utf8_lossy(&made.stderr));
        }
        std::fs::create_dir_all(namespace.host_path(at))?;
        let disk = Disk { image: image.to_owned(), mounted: at.to_owned() };
        disk.mount(namespace)?;
        Ok(disk)
    }

    /// Mounts the disk.
    pub fn mount(&self, namespace: &MountNamespace) -> Result<()> {
        let (image, at) = (self.image.display().to_string(), self.mounted.display().to_string());
        namespace.run(&["mount", "-t", "ext4", "-o", "loop,commit=600,noauto_da_alloc", &image, &at])
    }

    /// Unmounts the disk. Retries for 20 s, because a killed process may take a moment to release it.
    pub fn unmount(&self, namespace: &MountNamespace) -> Result<()> {
        let at = self.mounted.display().to_string();
        let until = Instant::now() + Duration::from_secs(20);
        loop {
            match namespace.run(&["umount", &at]) {
                Ok(()) => return Ok(()),
                Err(error) if Instant::now() > until => return Err(error),
                Err(_) => std::thread::sleep(Duration::from_millis(50)),
            }
        }
    }

    /// Simulates a power loss: further writes fail, and unsynced data is lost.
    pub fn cut(&self, namespace: &MountNamespace) -> Result<()> {
        self.check_mounted(namespace)?;
        shutdown::cut(&namespace.host_path(&self.mounted)).context("cut the power")
    }

    /// Makes the file system read-only while in use, as ext4 does after an error. It recovers when mounted again.
    pub fn turn_read_only(&self, namespace: &MountNamespace) -> Result<()> {
        self.check_mounted(namespace)?;
        namespace.run(&["mount", "-o", "remount,abort", &self.mounted.display().to_string()])
    }

    /// Blocks all writes until the returned guard is dropped.
    pub fn stall(&self, namespace: &MountNamespace) -> Result<Cleanup> {
        self.check_mounted(namespace)?;
        let (enter, at) = (namespace.enter(), self.mounted.display().to_string());
        let mut shell = Command::new(&enter[0]);
        shell.args(&enter[1..]).arg("sh");
        // A process blocked on a frozen disk cannot be killed, so the disk must thaw however the harness exits.
        Ok(Cleanup::with_setup(shell, r#"fsfreeze --freeze "$1""#, r#"fsfreeze --unfreeze "$1""#, &[&at])?)
    }

    /// Without the mount, a fault would hit the file system that contains the mount point, usually the root.
    fn check_mounted(&self, namespace: &MountNamespace) -> Result<()> {
        let device =
            rustix::fs::stat(namespace.host_path(&self.mounted)).context("find the mount point")?.st_dev;
        let backing_file = format!("/sys/dev/block/{}:{}/loop/backing_file", major(device), minor(device));
        let image = std::fs::read_to_string(backing_file).unwrap_or_default();
        ensure!(
            Path::new(image.trim_end()) == self.image.canonicalize()?,
            "{} is not a loop mount of {}; mount the disk before injecting a fault",
            self.mounted.display(),
            self.image.display()
        );
        Ok(())
    }

    /// Remounts the disk after a [`cut`](Self::cut), once the processes that used it have exited.
    pub fn power_on(&self, namespace: &MountNamespace) -> Result<()> {
        self.unmount(namespace)?;
        self.mount(namespace)
    }
}
