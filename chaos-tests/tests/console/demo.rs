//! The pages of `trow dev --demo`. `cargo xtask generate screenshot` copies their screenshots to `docs`.

use anyhow::{Context as _, Result, ensure};
use chaos_tests::browser::Browser;
use chaos_tests::cluster::{Cluster, Plan};
use chaos_tests::report::{scenario, target_dir};
use serde_json::json;

use crate::fixture::{SCENARIO_LIMIT, STEP, roomy_disk};
use crate::policy::shows;

/// A browser that the demo's link has logged in.
struct Visit {
    browser: Browser,
    cluster: Cluster,
    console: String,
}

impl Visit {
    async fn start() -> Result<Option<Visit>> {
        let Some(browser) = Browser::start().await? else { return Ok(None) };
        let (cluster, link) = Cluster::demo(Plan::of(3).below(roomy_disk()?)).await?;
        cluster.settled(STEP).await?;
        browser.open(&link).await?;
        let console = format!("http://{}/ui/", cluster.nodes[0].client);
        ensure!(browser.url().await? == console, "the link leads to {}", browser.url().await?);
        Ok(Some(Visit { browser, cluster, console }))
    }

    async fn open(&self, page: &str) -> Result<()> {
        self.browser.open(&format!("{}{page}", self.console)).await
    }

    /// Saves the page, down to the end of the element `last`, as `target/console/<name>.png`.
    async fn screenshot(&self, last: &str, name: &str) -> Result<()> {
        // A machine without a desktop lacks the usual system fonts. Debian ships this one as fonts-inter.
        self.browser.run("document.body.style.fontFamily = 'Inter, var(--sans)'").await?;
        let default_port = format!(
            "const shown = text => text.replaceAll({}, '127.0.0.1:5000'), texts = document.createTreeWalker(document.body, 4);
             while (texts.nextNode()) texts.currentNode.data = shown(texts.currentNode.data);
             for (const field of document.querySelectorAll('input')) field.value = shown(field.value)",
            json!(self.cluster.nodes[0].client)
        );
        self.browser.run(&default_port).await?;
        let bottom = format!("document.querySelector('{last}').getBoundingClientRect().bottom");
        let height = self.browser.run(&format!("return Math.ceil(scrollY + {bottom}) + 16")).await?;
        let clip = json!({ "x": 0, "y": 0, "width": 1360, "height": height, "scale": 1 });
        let dir = target_dir().join("console");
        std::fs::create_dir_all(&dir)?;
        self.browser.screenshot_region(clip, &dir.join(format!("{name}.png"))).await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_readme_shows_the_overview_the_size_of_an_upgrade_and_why_a_pod_was_denied() {
    scenario("console-readme", SCENARIO_LIMIT, async {
        let Some(visit) = Visit::start().await? else { return Ok(()) };
        let browser = &visit.browser;
        shows(browser, "#pushes", &["shop/checkout:stable", "by robot+shop-ci"]).await?;
        shows(browser, "#critical", &["sample data", "3 of 8 scanned images have", "ml/inference:1.8.3"])
            .await?;
        shows(browser, "#storage", &["in 4 repositories", "Fullest disk", "of 25.0 MiB"]).await?;
        shows(browser, "#denials", &["2 workloads were denied", "a digest is required"]).await?;
        shows(browser, "#cache", &["It is unknown whether"]).await?;
        visit.screenshot("#cache", "console-overview").await?;

        browser.press("shop/checkout:stable").await?;
        shows(browser, ".states", &["signed by release", "1 high", "sample data", "Allowed", "stored on n1"])
            .await?;
        shows(browser, "#layers", &["upgrading from 2.14.0 downloads 2.2 MiB"]).await?;
        visit.screenshot("#steps", "console-image").await?;

        for (name, page, last) in [
            ("console-history", "images/shop/checkout:stable?tab=history", "main table"),
            ("console-tags", "images/shop/checkout", "main table"),
            ("console-vulnerabilities", "vulnerabilities/by-id", "main"),
        ] {
            visit.open(page).await?;
            visit.screenshot(last, name).await?;
        }

        visit.open("").await?;
        browser.press(&format!("{}/ml/inference:1.8.3", visit.cluster.nodes[0].client)).await?;
        shows(browser, ".answer", &["Denied: a digest is required.", "Line 7", "which is allowed"]).await?;
        visit.screenshot("#denied", "console-denial").await?;
        visit.cluster.done();
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_tab_has_its_own_address_and_findings_can_be_triaged() {
    scenario("console-demo-pages", SCENARIO_LIMIT, async {
        let Some(visit) = Visit::start().await? else { return Ok(()) };
        let (browser, image) = (&visit.browser, "images/shop/checkout:stable");
        for (name, page, words) in [
            ("layers", image, &["RUN npm ci --omit=dev", "linux/arm64"][..]),
            ("findings", &format!("{image}?tab=vulnerabilities"), &["SAMPLE-0003", "3 of 6 have a fix"]),
            ("sbom", &format!("{image}?tab=sbom&package=http"), &["demo-http", "1 matching", "has not verified it"]),
            ("scanned", "images/shop/checkout:pr-427?tab=sbom", &["demo-yaml", "scan (sample data)", "Denied: ", "none attached"]),
            ("history", &format!("{image}?tab=history"), &["2.13.2", "Roll back to this image", "Pulls"]),
            ("details", &format!("{image}?tab=details"), &["Attached artifacts", "65532"]),
            ("tags", "images/shop/checkout", &["1 critical", "none attached"]),
            ("by-image", "vulnerabilities/", &["8 images have findings", "sample data"]),
            ("by-id", "vulnerabilities/by-id", &["9 different vulnerabilities", "no fix", "sample data"]),
            ("team", "teams/shop", &["group:shop", "shop-dev, robot+shop-ci"]),
            ("access", "access/", &["push and delete on shop/**"]),
        ] {
            visit.open(page).await?;
            shows(browser, "main", words).await.context(name)?;
            browser.check_page(&format!("demo-{name}")).await?;
        }
        visit.open("vulnerabilities/by-id?fixable=true").await?;
        ensure!(browser.count("#by-id tbody tr").await? == 6);
        let colours = "return new Set([...document.querySelectorAll('.tiles .severity')].map(it => getComputedStyle(it).backgroundColor)).size";
        ensure!(browser.run(colours).await? == 4);
        visit.open(&format!("{image}?order=id&fixable=true")).await?;
        ensure!(browser.count("#findings tbody tr").await? == 3);
        visit.cluster.done();
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_colour_of_the_overview_follows_the_health_and_the_search_box_fits() {
    scenario("console-demo-outage", SCENARIO_LIMIT, async {
        let Some(mut visit) = Visit::start().await? else { return Ok(()) };
        let (browser, colour) =
            (&visit.browser, "return getComputedStyle(document.querySelector('h1 .icon')).color");
        browser.check_page("demo-overview").await?;
        let healthy = browser.run(colour).await?;
        let long_name = "document.querySelector('.who').textContent = 'a-long-name'.repeat(20);
            return document.querySelector('.find').offsetWidth";
        ensure!(browser.run(long_name).await?.as_u64() >= Some(200));

        visit.cluster.nodes[2].kill();
        browser.wait_for("h1.warn", "n3 is unreachable", STEP).await?;
        ensure!(browser.run(colour).await? != healthy);
        browser.reload().await?;
        browser.check_page("demo-overview-degraded").await?;
        browser.press("Recommended actions").await?;
        shows(browser, "#todo", &["n3"]).await?;
        visit.cluster.done();
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn open_pages_update_a_part_that_has_the_focus_and_their_slow_parts_once_a_minute() {
    scenario("console-demo-live", SCENARIO_LIMIT, async {
        let Some(visit) = Visit::start().await? else { return Ok(()) };
        let browser = &visit.browser;
        for (page, link, fast, slow) in [
            ("", "#critical a", ("#critical .figure", "3 of 8"), ("#denials .figure", "2 workloads")),
            (
                "images/shop/checkout:stable",
                "#admission a",
                ("#counts dd", "1 high"),
                ("#admission .state", "Allowed"),
            ),
        ] {
            visit.open(page).await?;
            let outdate = |css| format!("document.querySelector('{css}').textContent = 'outdated'");
            let script =
                format!("document.querySelector('{link}').focus(); {}; {}", outdate(fast.0), outdate(slow.0));
            browser.run(&script).await?;
            browser.wait_for(fast.0, fast.1, STEP).await?;
            browser.run("const now = Date.now; Date.now = () => now() + 61000").await?;
            browser.wait_for(slow.0, slow.1, STEP).await?;
            ensure!(browser.run(&format!("return document.activeElement.matches('{link}')")).await? == true);
        }
        visit.cluster.done();
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_open_image_page_keeps_the_summary_of_its_image_when_the_tag_moves() {
    scenario("console-demo-moved", SCENARIO_LIMIT, async {
        let Some(visit) = Visit::start().await? else { return Ok(()) };
        let (browser, cluster) = (&visit.browser, &visit.cluster);
        visit.open("images/shop/checkout:pr-427").await?;
        let before = browser.text(".states").await?;
        let words = ["tag", "add", "shop/checkout:stable", "shop/checkout:pr-427"];
        let (code, _, err) = cluster.admin.run(&cluster.nodes[0].client, &words).await?;
        ensure!(code == 0, "{err}");
        browser.wait_for("#newer", "This page has changed", STEP).await?;
        ensure!(browser.text(".states").await? == before);
        browser.reload().await?;
        ensure!(browser.text(".states").await? != before);
        visit.cluster.done();
        Ok(())
    })
    .await;
}
