//! The Debian package starts a service, and never deletes data that cannot be recreated.

mod machine;

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use chaos_tests::layout::Layout;
use chaos_tests::{binary, require};

use machine::Machine;

const TOOLS: [&str; 7] =
    ["dh", "dpkg-buildpackage", "help2man", "nsenter", "skopeo", "systemd-analyze", "unshare"];

/// Makes the package in `dir`; the name of its file.
fn package(dir: &Path) -> Result<String> {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../node/debian/package.sh");
    let mut command = Command::new(script);
    // A debug build is large, and nobody downloads this one.
    command.arg(binary::trow()).arg(dir).env("DPKG_DEB_COMPRESSOR_TYPE", "none");
    ensure!(command.status()?.success(), "the package is not made");
    let files = std::fs::read_dir(dir)?.flatten().map(|entry| entry.file_name().into_string().unwrap());
    files.into_iter().find(|name| name.ends_with(".deb")).context("there is no package")
}

#[tokio::test]
async fn images_and_settings_survive_an_upgrade_and_images_a_purge() -> Result<()> {
    if !require::tools(&TOOLS) {
        return Ok(());
    }
    if !rustix::process::geteuid().is_root() {
        require::not_run("installing a package takes root");
        return Ok(());
    }
    if !require::systemd_host() {
        return Ok(());
    }
    let scratch = tempfile::tempdir()?;
    let given = scratch.path().join("given");
    std::fs::create_dir(&given)?;
    Layout::multi(&given.join("image"), "v1")?;
    let install = format!("dpkg --install /mnt/{}", package(&given)?);
    let machine = Machine::start(scratch.path()).await?;

    machine.run(&install).await?;
    machine.run("systemctl status trow").await.context("the package did not start the service")?;
    machine.run("systemd-analyze verify trow.service").await?;
    // 3.0 of 10, where systemd calls 5 medium and 2 fine.
    machine.run("systemd-analyze security --threshold=30 trow.service").await?;
    let restricted = machine.run("systemctl show --property=RestrictSUIDSGID --value trow").await?;
    ensure!(
        restricted.trim() == "no",
        "RestrictSUIDSGID blocks openat2, which the fast path for pulls needs"
    );
    machine.works("trow cluster status").await?;
    let image = "--dest-tls-verify=false oci:/mnt/image:v1 docker://127.0.0.1:5000/app:1";
    ensure!(machine.run(&format!("skopeo copy --all {image}")).await.is_err(), "anyone can push");
    let login = format!("admin:{}", machine.run("cat /var/lib/trow/cluster/admin.token").await?.trim());
    machine.run(&format!("skopeo copy --all --dest-creds={login} {image}")).await?;
    let pull = &format!(
        "skopeo copy --all --src-creds={login} --src-tls-verify=false docker://127.0.0.1:5000/app:1 oci:/tmp/pulled:v1"
    );

    let process = "systemctl show --property=MainPID --value trow";
    let before = machine.run(process).await?;
    machine.run("sed -i s/^data_dir/#mine\\n&/ /etc/trow/trow.toml").await?;
    machine.run(&install).await?;
    ensure!(machine.run(process).await? != before, "the service still runs the program before");
    machine.run("grep -x #mine /etc/trow/trow.toml").await?;
    machine.works(pull).await?;

    let said = machine.run("dpkg --purge trow").await?;
    ensure!(said.contains("rm -r /var/lib/trow"), "it does not say what stays: {said}");
    machine.run("test ! -e /etc/trow").await?;
    machine.run(&install).await?;
    machine.works(pull).await?;
    Ok(())
}
