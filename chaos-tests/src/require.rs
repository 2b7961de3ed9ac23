//! Test prerequisites.
//!
//! A test that lacks a tool or a privilege prints `not run: <why>` and returns. With `TROW_REQUIRE_ALL` it fails
//! instead, so that a full run cannot skip a test unnoticed.

use std::path::{Path, PathBuf};
use std::{env, fs};

use anyhow::{Context, Result, ensure};
use rustix::fs::{Access, FsWord};

/// Reports that the calling test was not run, and why.
///
/// # Panics
/// `TROW_REQUIRE_ALL` is set to something other than `0`.
pub fn not_run(why: &str) {
    eprintln!("not run: {why}");
    if env::var_os("TROW_REQUIRE_ALL").is_some_and(|v| !v.is_empty() && v != "0") {
        panic!("not run: {why}; TROW_REQUIRE_ALL asks for every test");
    }
}

/// Returns `full` if `TROW_FULL_SIZE` is 1, as in the release suite, and otherwise `small`.
pub fn size<T>(small: T, full: T) -> T {
    if env::var_os("TROW_FULL_SIZE").is_some_and(|value| value == "1") { full } else { small }
}

/// Finds `name` in `PATH`, `/usr/sbin` or `/sbin`.
pub fn find(name: &str) -> Option<PathBuf> {
    let path = env::var_os("PATH")?;
    let system = ["/usr/sbin", "/sbin"].map(PathBuf::from);
    env::split_paths(&path).chain(system).map(|dir| dir.join(name)).find(|file| file.is_file())
}

/// Finds the Go binary `name` where `go install` puts it, or in `PATH`. If it is missing, reports `not run` and
/// suggests installing the package `from`.
pub fn go_tool(name: &str, from: &str) -> Option<PathBuf> {
    installed_tool(name, &format!("go install {from}"))
}

/// Like [`go_tool`], for any program that `.ci/tools` installs. `remedy` says how to install it.
pub fn installed_tool(name: &str, remedy: &str) -> Option<PathBuf> {
    let installed = ["GOBIN", "GOPATH", "HOME"].into_iter().zip(["", "bin", "go/bin"]);
    let mut dirs = installed.filter_map(|(dir, below)| Some(PathBuf::from(env::var_os(dir)?).join(below)));
    let found = dirs.find_map(|dir| Some(dir.join(name)).filter(|file| file.is_file()));
    let found = found.or_else(|| find(name));
    if found.is_none() {
        not_run(&format!("{name} is not installed ({remedy})"));
    }
    found
}

/// Returns whether all `tools` are installed. Reports `not run` if not.
pub fn tools(tools: &[&str]) -> bool {
    match tools.iter().find(|tool| find(tool).is_none()) {
        Some(missing) => {
            not_run(&format!("{missing} is not installed"));
            false
        }
        None => true,
    }
}

/// Returns whether disk images can be mounted, which needs root and loop devices. Reports `not run` if not.
pub fn loop_disks() -> bool {
    if !rustix::process::geteuid().is_root() {
        not_run("mounting a disk image takes root");
        return false;
    }
    if !Path::new("/dev/loop-control").exists() {
        not_run("there are no loop devices here");
        return false;
    }
    tools(&["unshare", "nsenter", "mkfs.ext4", "mount", "umount"])
}

/// Whether this host can run the Kubernetes harness, given root. Reports `not run` if not.
pub fn kubernetes_host() -> bool {
    is_met(check_kubelet_cgroups().and_then(|()| check_temp_dir()).and_then(|()| check_bridge_filter()))
}

/// Whether this host can boot systemd in an overlay of its root directory, given root. Reports `not run` if not.
pub fn systemd_host() -> bool {
    is_met(check_cgroup2_mount().and_then(|()| check_temp_dir()))
}

fn is_met(requirement: Result<()>) -> bool {
    requirement.inspect_err(|why| not_run(&format!("{why:#}"))).is_ok()
}

/// The kernel rejects an overlay whose upper directory is on overlayfs.
fn check_temp_dir() -> Result<()> {
    const OVERLAYFS_SUPER_MAGIC: FsWord = 0x794c_7630;
    let dir = env::temp_dir();
    let stats = rustix::fs::statfs(&dir).with_context(|| format!("failed to inspect {}", dir.display()))?;
    ensure!(
        stats.f_type != OVERLAYFS_SUPER_MAGIC,
        "{} is on overlayfs; mount a volume there, or set TMPDIR",
        dir.display()
    );
    Ok(())
}

fn check_bridge_filter() -> Result<()> {
    ensure!(Path::new("/proc/sys/net/bridge").exists(), "the kernel module br_netfilter is not loaded");
    Ok(())
}

fn check_cgroup2_mount() -> Result<()> {
    let mounts = read(Path::new("/proc/mounts"))?;
    let mount = mounts.lines().find(|line| line.split(' ').nth(2) == Some("cgroup2"));
    let dir = mount.and_then(|line| line.split(' ').nth(1)).context("no cgroup2 file system is mounted")?;
    check_writable(Path::new(dir))
}

fn check_kubelet_cgroups() -> Result<()> {
    let root = Path::new("/sys/fs/cgroup");
    if root.join("cgroup.controllers").exists() {
        return check_cgroup_v2(root);
    }
    check_cgroup_v1(&read(Path::new("/proc/self/cgroup"))?)?;
    check_writable(&root.join("memory"))
}

/// `kubernetes/node.sh` mounts only hierarchies that have a single controller.
fn check_cgroup_v1(own_cgroups: &str) -> Result<()> {
    for controller in ["cpu", "cpuacct", "cpuset", "devices", "memory", "pids"] {
        ensure!(
            own_cgroups.lines().any(|line| line.split(':').nth(1) == Some(controller)),
            "the cgroup v1 controller {controller} is missing, or shares its hierarchy with another"
        );
    }
    Ok(())
}

/// `kubernetes/machine.sh` enables these controllers for the children of `root`.
fn check_cgroup_v2(root: &Path) -> Result<()> {
    let available = read(&root.join("cgroup.controllers"))?;
    for controller in ["cpu", "cpuset", "memory", "pids"] {
        ensure!(
            available.split_whitespace().any(|name| name == controller),
            "the cgroup v2 controller {controller} is not available"
        );
    }
    // Only the host's root cgroup, which has no `cgroup.type`, can delegate controllers while it contains processes.
    ensure!(
        !root.join("cgroup.type").exists() || read(&root.join("cgroup.procs"))?.is_empty(),
        "this cgroup namespace cannot delegate controllers; start the container with --cgroupns=host"
    );
    check_writable(root)
}

fn check_writable(dir: &Path) -> Result<()> {
    rustix::fs::access(dir, Access::WRITE_OK).with_context(|| format!("{} is not writable", dir.display()))
}

fn read(file: &Path) -> Result<String> {
    fs::read_to_string(file).with_context(|| format!("failed to read {}", file.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONTROLLERS: (&str, &str) = ("cgroup.controllers", "cpuset cpu io memory pids\n");

    fn check_v2(files: &[(&str, &str)]) -> Result<()> {
        let root = tempfile::tempdir().unwrap();
        for (name, content) in files {
            fs::write(root.path().join(name), content).unwrap();
        }
        check_cgroup_v2(root.path())
    }

    #[test]
    fn a_missing_cgroup_v2_controller_is_named() {
        let error = check_v2(&[("cgroup.controllers", "cpuset memory pids\n")]).unwrap_err();
        assert_eq!(error.to_string(), "the cgroup v2 controller cpu is not available");
    }

    #[test]
    fn only_the_root_cgroup_of_the_host_may_contain_processes() {
        let nested = ("cgroup.type", "domain\n");
        check_v2(&[CONTROLLERS, ("cgroup.procs", "1\n")]).unwrap();
        check_v2(&[CONTROLLERS, nested, ("cgroup.procs", "")]).unwrap();
        let error = check_v2(&[CONTROLLERS, nested, ("cgroup.procs", "1\n")]).unwrap_err();
        assert!(error.to_string().contains("--cgroupns=host"), "{error}");
    }

    #[test]
    fn cgroup_v1_controllers_need_separate_hierarchies() {
        let others = "6:pids:/\n5:memory:/a\n4:devices:/\n3:cpuset:/\n";
        check_cgroup_v1(&format!("{others}2:cpuacct:/\n1:cpu:/\n0::/\n")).unwrap();
        let error = check_cgroup_v1(&format!("{others}1:cpu,cpuacct:/\n0::/\n")).unwrap_err();
        assert!(error.to_string().contains("controller cpu is"), "{error}");
    }
}
