//! Checks that a page logs no browser errors, is accessible, and fits a phone's screen.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};

use super::Browser;
use crate::report::target_dir;

/// The emulated screen.
#[derive(Clone, Copy, Debug)]
pub struct Viewport {
    /// The width in pixels.
    pub width: u32,
    /// Whether the system prefers dark mode.
    pub dark: bool,
}

impl Viewport {
    /// A desktop screen in light mode.
    pub const WIDE: Viewport = Viewport { width: 1360, dark: false };
}

const AXE: &str = "return axe.run(document, { preload: false, resultTypes: ['violations'] }).then(found =>
    found.violations.flatMap(rule => rule.nodes.map(node => `${rule.id}: ${node.html.slice(0, 200)}: ${node.failureSummary}`)))";
const TOO_WIDE: &str = "const width = document.documentElement.clientWidth;
    return document.documentElement.scrollWidth <= width ? [] : ['the page', ...[...document.body.querySelectorAll('*')]
        .filter(it => it.getBoundingClientRect().right > width).slice(-3).map(it => it.outerHTML.slice(0, 200))]";
const FROM_ELSEWHERE: &str = "return performance.getEntriesByType('resource').map(it => it.name).filter(url => new URL(url).origin !== location.origin)";

impl Browser {
    /// Sets the viewport of the active tab.
    pub async fn set_viewport(&self, look: Viewport) -> Result<()> {
        let screen = json!({ "width": look.width, "height": 800, "deviceScaleFactor": 1, "mobile": false });
        self.devtools("Emulation.setDeviceMetricsOverride", screen).await?;
        let scheme =
            json!({ "name": "prefers-color-scheme", "value": if look.dark { "dark" } else { "light" } });
        self.devtools("Emulation.setEmulatedMedia", json!({ "features": [scheme] })).await.map(drop)
    }

    /// Returns the CSP violations and script errors since the last call. HTTP error responses are ignored.
    pub async fn console_errors(&self) -> Result<Vec<String>> {
        let log = self.0.post("se/log", json!({ "type": "browser" })).await?;
        let lines =
            log.as_array().context("the log is a list")?.iter().filter(|line| line["source"] != "network");
        Ok(lines.map(|line| line["message"].to_string()).collect())
    }

    /// Saves a full-page screenshot as `target/console/<name>.png`, unless `TROW_SCREENSHOTS` is 0.
    pub async fn screenshot(&self, name: &str) -> Result<()> {
        if std::env::var_os("TROW_SCREENSHOTS").is_some_and(|value| value == "0") {
            return Ok(());
        }
        let whole = "const { clientWidth, offsetHeight } = document.documentElement;
            return { x: 0, y: 0, width: clientWidth, height: Math.min(Math.max(offsetHeight, 500), 4000), scale: 1 }";
        let file = target_dir().join("console").join(format!("{name}.png"));
        std::fs::create_dir_all(target_dir().join("console"))?;
        self.screenshot_region(self.run(whole).await?, &file).await
    }

    /// Saves a screenshot of the region `clip`, which has `x`, `y`, `width`, `height` and `scale`.
    pub async fn screenshot_region(&self, clip: Value, file: &Path) -> Result<()> {
        let wanted = json!({ "clip": clip, "captureBeyondViewport": true });
        let picture = self.devtools("Page.captureScreenshot", wanted).await?;
        Ok(std::fs::write(file, BASE64_STANDARD.decode(picture["data"].as_str().context("a picture")?)?)?)
    }

    /// Checks the current page in light and dark mode, wide and narrow, and saves a screenshot of each.
    pub async fn check_page(&self, name: &str) -> Result<()> {
        let console_errors = self.console_errors().await?;
        ensure!(console_errors.is_empty(), "{name}: the browser complains: {console_errors:#?}");
        self.finds_nothing(FROM_ELSEWHERE, &format!("{name} loads from elsewhere")).await?;
        let has_axe = self.load_axe().await?;
        for (width, size) in [(1360, "wide"), (390, "narrow")] {
            for (dark, scheme) in [(false, "light"), (true, "dark")] {
                self.set_viewport(Viewport { width, dark }).await?;
                self.screenshot(&format!("{name}-{size}-{scheme}")).await?;
                if has_axe {
                    self.finds_nothing(AXE, &format!("{name}, {size} and {scheme}: axe-core finds")).await?;
                }
            }
        }
        self.set_viewport(Viewport { width: 320, dark: false }).await?;
        self.finds_nothing(TOO_WIDE, &format!("{name}: wider than 320 pixels is")).await?;
        self.set_viewport(Viewport::WIDE).await
    }

    async fn finds_nothing(&self, script: &str, what: &str) -> Result<()> {
        let found = self.run(script).await?;
        ensure!(found == json!([]), "{what}: {found:#}");
        Ok(())
    }

    async fn load_axe(&self) -> Result<bool> {
        let Ok(axe) = std::fs::read_to_string(target_dir().join("axe/axe.min.js")) else {
            crate::require::not_run("axe-core is not in target/axe (`cargo xtask setup` installs it)");
            return Ok(false);
        };
        self.run(&axe).await.map(|_| true)
    }
}
