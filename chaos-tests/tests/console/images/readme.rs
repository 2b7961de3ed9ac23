//! The pages that the README shows. `cargo xtask generate screenshot` copies their screenshots to `docs`.

use anyhow::{Result, bail, ensure};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use chaos_tests::browser::Browser;
use chaos_tests::image::MANIFEST;
use chaos_tests::report::{scenario, target_dir};
use chaos_tests::webhook::{Decision, Webhook};
use serde_json::{Value, json};

use super::shop::{Pusher, SBOM};
use crate::fixture::{ConsoleFixture, SCENARIO_LIMIT, STEP};
use crate::policy::{review, shows, webhook_address};

const ACCESS: &str = "version: 1
rules:
  - { who: [robot+ci], can: [push], repos: [shop/**] }
";

const POLICY: &str = "version: 1
default: deny
forbidTags: [latest]
allow:
  - image: trow.example.com/shop/**
  - image: trow.example.com/payments/**
    requireDigest: true
    require: [exists]
";

/// The build step and size of each layer. Only the last layer differs between releases.
const LAYERS: [(&str, usize); 4] = [
    ("ADD alpine-minirootfs-3.22.1-x86_64.tar.gz /", 3_800_000),
    ("RUN apk add --no-cache nodejs", 19_400_000),
    ("RUN npm ci --omit=dev", 8_700_000),
    ("COPY dist/ /app/", 1_300_000),
];

/// The version and commit of each release, oldest first.
const RELEASES: [(&str, &str); 3] = [("2.13.2", "7c41e09"), ("2.14.0", "b85d3fa"), ("2.14.1", "e2a96c4")];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_console_shows_the_size_of_an_upgrade_a_rollback_and_why_a_pod_was_denied() {
    scenario("console-readme", SCENARIO_LIMIT, run()).await;
}

async fn run() -> Result<()> {
    let Some(browser) = Browser::start().await? else { return Ok(()) };
    let mut fixture = ConsoleFixture::prepare(3, "[server]\nhostnames = [\"trow.example.com\"]\n").await?;
    for node in &mut fixture.cluster.nodes {
        node.env.push(("TROW_WEBHOOK_LISTEN".to_owned(), webhook_address(&node.client)?));
    }
    fixture.cluster.start_all().await?;
    let secret = fixture.trow(&["robot", "create", "ci", "--expires", "90d"]).await?;
    for (command, policy) in [("access", ACCESS), ("policy", POLICY)] {
        let file = fixture.cluster.root().join(format!("{command}.yaml"));
        std::fs::write(&file, policy)?;
        fixture.trow(&[command, "set", &file.display().to_string()]).await?;
    }
    let login = BASE64_STANDARD.encode(format!("robot+ci:{}", secret.trim()));
    let client = fixture.cluster.nodes[0].client().authorized(&format!("Basic {login}"));
    push_releases(&Pusher { client, repo: "shop/checkout" }).await?;
    fixture.push("payments/ledger", "1.8.3", &[1000]).await?;
    fixture.cluster.settled(STEP).await?;

    browser.log_in(&fixture.url(0), "admin", &fixture.admin_token()?).await?;
    image_page(&browser, &fixture).await?;
    admission_page(&browser, &fixture).await?;
    fixture.cluster.done();
    Ok(())
}

/// Pushes each release under its version and as `stable`, with an SBOM.
async fn push_releases(ci: &Pusher) -> Result<()> {
    let history: Vec<Value> = LAYERS.iter().map(|(step, _)| json!({ "created_by": step })).collect();
    for (version, commit) in RELEASES {
        let mut layers = Vec::new();
        for (index, (step, size)) in LAYERS.into_iter().enumerate() {
            let mut content = vec![0; size];
            let unique = if index + 1 == LAYERS.len() { version } else { step };
            content[..unique.len()].copy_from_slice(unique.as_bytes());
            layers.push(ci.blob("application/vnd.oci.image.layer.v1.tar", content).await?);
        }
        let diff_ids: Vec<&Value> = layers.iter().map(|layer| &layer["digest"]).collect();
        let config = json!({
            "os": "linux", "architecture": "amd64", "created": "2026-12-30T09:41:00Z", "history": history,
            "rootfs": { "type": "layers", "diff_ids": diff_ids },
        });
        let config = ci.blob("application/vnd.oci.image.config.v1+json", config.to_string()).await?;
        let manifest = json!({
            "schemaVersion": 2, "mediaType": MANIFEST, "config": config, "layers": layers,
            "annotations": {
                "org.opencontainers.image.source": "https://git.example.com/shop/checkout",
                "org.opencontainers.image.revision": commit,
            },
        });
        let image = ci.manifest(manifest, &[version, "stable"]).await?;
        ci.artifact(&image, "application/spdx+json", "sbom.json", SBOM).await?;
    }
    Ok(())
}

async fn image_page(browser: &Browser, fixture: &ConsoleFixture) -> Result<()> {
    browser.open(&format!("{}images/shop/checkout:stable", fixture.url(0))).await?;
    shows(browser, "#layers", &["upgrading from 2.14.0 downloads 1.2 MiB"]).await?;
    shows(browser, "#moves", &["2.14.0", "2.13.2", "Roll back to this image"]).await?;
    screenshot(browser, ".two", "console-image").await
}

async fn admission_page(browser: &Browser, fixture: &ConsoleFixture) -> Result<()> {
    let bundle = fixture.trow(&["webhook", "ca"]).await?;
    let webhook = Webhook::new(&webhook_address(&fixture.cluster.nodes[0].client)?, &bundle)?;
    let latest = review(&webhook, "shop", "checkout", "trow.example.com/shop/checkout:latest").await?;
    ensure!(latest != Decision::Allowed, "a forbidden tag was allowed");
    let ledger = review(&webhook, "payments", "ledger", "trow.example.com/payments/ledger:1.8.3").await?;
    let Decision::Denied(message) = ledger else { bail!("an image without a digest was allowed") };

    browser.press("Admission").await?;
    browser.fill("[name=image]", &message).await?;
    browser.fill("[name=namespace]", "payments").await?;
    browser.press("Check").await?;
    shows(browser, "h1", &["2 workloads were denied"]).await?;
    shows(browser, ".answer", &["Denied: a digest is required.", "Line 6", "which is allowed"]).await?;
    screenshot(browser, "#denied", "console-denial").await
}

/// Saves the page, down to the end of the element `last`, as `target/console/<name>.png`.
async fn screenshot(browser: &Browser, last: &str, name: &str) -> Result<()> {
    // A machine without a desktop lacks the usual system fonts. Debian ships this one as fonts-inter.
    browser.run("document.body.style.fontFamily = 'Inter, var(--sans)'").await?;
    let bottom = format!("document.querySelector('{last}').getBoundingClientRect().bottom");
    let height = browser.run(&format!("return Math.ceil(scrollY + {bottom}) + 16")).await?;
    let clip = json!({ "x": 0, "y": 0, "width": 1360, "height": height, "scale": 1 });
    let dir = target_dir().join("console");
    std::fs::create_dir_all(&dir)?;
    browser.screenshot_region(clip, &dir.join(format!("{name}.png"))).await
}
