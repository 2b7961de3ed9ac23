//! Automates Debian's Chromium in headless mode.
//!
//! It resolves only names below `.test`, to loopback. Browsers trust loopback addresses as they trust HTTPS, so a
//! test uses such a name to see how plain HTTP behaves on another host.

mod check;
mod driver;
pub mod proxy;

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use serde_json::{Value, json};

pub use check::Viewport;
use driver::Driver;

/// The timeout for navigation after a click.
const PAGE: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(100);

/// A running browser with a fresh profile. It is killed on drop.
pub struct Browser(Driver);

/// A handle to a browser tab.
#[derive(Clone, Debug)]
pub struct Tab(Value);

/// Special keys for [`Browser::keys`].
pub struct Key;

impl Key {
    /// Tab.
    pub const TAB: &str = "\u{e004}";
    /// Enter.
    pub const ENTER: &str = "\u{e007}";
    const CONTROL: &str = "\u{e009}";
}

impl Browser {
    /// Starts a browser with a 1360-pixel viewport in light mode. Reports `not run` if Chromium is not installed.
    pub async fn start() -> Result<Option<Browser>> {
        if !crate::require::tools(&["chromium", "chromedriver"]) {
            return Ok(None);
        }
        let browser = Browser(Driver::start().await?);
        browser.set_viewport(Viewport::WIDE).await?;
        Ok(Some(browser))
    }

    /// Loads a page.
    pub async fn open(&self, url: &str) -> Result<()> {
        self.0.post("url", json!({ "url": url })).await.map(drop).with_context(|| format!("open {url}"))
    }

    /// Reloads the page.
    pub async fn reload(&self) -> Result<()> {
        self.0.post("refresh", json!({})).await.map(drop)
    }

    /// Returns the page's URL.
    pub async fn url(&self) -> Result<String> {
        text(self.0.get("url").await?)
    }

    /// Returns the page's title.
    pub async fn title(&self) -> Result<String> {
        text(self.0.get("title").await?)
    }

    /// Logs in to the console at this URL, which ends with `/ui/`.
    pub async fn log_in(&self, console: &str, name: &str, password: &str) -> Result<()> {
        self.open(&format!("{console}login")).await?;
        self.send_login(name, password).await?;
        match self.texts(".login [role=alert]").await?.first() {
            Some(why) => bail!("{name} cannot log in: {why}"),
            None => Ok(()),
        }
    }

    /// Fills in and submits the open login form.
    pub async fn send_login(&self, name: &str, password: &str) -> Result<()> {
        self.fill("[name=name]", name).await?;
        self.fill("[name=password]", password).await?;
        self.click(".login button").await
    }

    /// Runs `script` as a function body in the page. It may return a promise.
    pub async fn run(&self, script: &str) -> Result<Value> {
        self.run_with(script, json!([])).await
    }

    async fn run_with(&self, script: &str, arguments: Value) -> Result<Value> {
        self.0.post("execute/sync", json!({ "script": script, "args": arguments })).await
    }

    /// Returns the text of the first matching element.
    pub async fn text(&self, css: &str) -> Result<String> {
        match self.texts(css).await?.into_iter().next() {
            Some(text) => Ok(text),
            None => bail!("there is no {css} in {}", self.described().await),
        }
    }

    /// Returns the text of every matching element.
    pub async fn texts(&self, css: &str) -> Result<Vec<String>> {
        self.each(css, "(it.innerText ?? it.textContent).trim()").await
    }

    /// Returns the number of elements that match a CSS selector.
    pub async fn count(&self, css: &str) -> Result<usize> {
        Ok(self.each(css, "''").await?.len())
    }

    /// Returns a raw attribute of every matching element, or an empty string where it is absent.
    pub async fn attributes(&self, css: &str, name: &str) -> Result<Vec<String>> {
        self.each(css, &format!("it.getAttribute({}) ?? ''", json!(name))).await
    }

    /// Returns the value of a form field.
    pub async fn value(&self, css: &str) -> Result<String> {
        self.each(css, "it.value").await?.into_iter().next().with_context(|| format!("there is no {css}"))
    }

    async fn each(&self, css: &str, of_it: &str) -> Result<Vec<String>> {
        let script = format!("return [...document.querySelectorAll(arguments[0])].map(it => {of_it})");
        Ok(serde_json::from_value(self.run_with(&script, json!([css])).await?)?)
    }

    /// Waits, without reloading, until the text of a matching element contains `contains`. Returns that text.
    pub async fn wait_for(&self, css: &str, contains: &str, within: Duration) -> Result<String> {
        let began = Instant::now();
        loop {
            // This fails during navigation.
            let texts = self.texts(css).await.unwrap_or_default();
            if let Some(text) = texts.iter().find(|text| text.contains(contains)) {
                return Ok(text.clone());
            }
            if began.elapsed() > within {
                bail!(
                    "after {within:?} no {css} has {contains:?}, but {texts:?}, in {}",
                    self.described().await
                );
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Clicks the first matching element and waits for any resulting navigation.
    pub async fn click(&self, css: &str) -> Result<()> {
        self.click_on(self.element(css).await?).await.with_context(|| format!("click {css}"))
    }

    /// Like [`Self::click`], for the link or button with this text.
    pub async fn press(&self, text: &str) -> Result<()> {
        let script = "return [...document.querySelectorAll('a, button, summary')]
            .find(it => it.checkVisibility() && it.innerText.trim() === arguments[0])";
        match self.run_with(script, json!([text])).await? {
            Value::Null => bail!("there is no link or button {text:?} in {}", self.described().await),
            element => self.click_on(element).await.with_context(|| format!("press {text:?}")),
        }
    }

    async fn click_on(&self, element: Value) -> Result<()> {
        let script = "const it = arguments[0]; window.isOld = true;
            return it.matches('a[href]:not([download], [href^=\"#\"])') || it.type === 'submit' && !!it.form?.checkValidity()";
        let leads_on = self.run_with(script, json!([element])).await? == true;
        self.0.post(&driver::at(&element, "click")?, json!({})).await?;
        let (began, has_come) =
            (Instant::now(), "return !window.isOld && document.readyState === 'complete'");
        while leads_on && !self.run(has_come).await.is_ok_and(|has| has == true) {
            if began.elapsed() > PAGE {
                bail!("no page follows");
            }
            tokio::time::sleep(POLL).await;
        }
        Ok(())
    }

    /// Replaces a field's content with `text`, as pasting does.
    pub async fn fill(&self, css: &str, text: &str) -> Result<()> {
        let script = "const [it, text] = arguments; it.focus();
            if (it.select) { it.select(); document.execCommand(text ? 'insertText' : 'delete', false, text); }
            else { it.value = text; it.dispatchEvent(new Event('input', { bubbles: true })); }";
        self.run_with(script, json!([self.element(css).await?, text])).await.map(drop)
    }

    /// Types into the focused element.
    pub async fn keys(&self, keys: &str) -> Result<()> {
        let strokes = keys.chars().flat_map(|key| [("keyDown", key.to_string()), ("keyUp", key.to_string())]);
        self.strokes(strokes.collect()).await
    }

    async fn strokes(&self, strokes: Vec<(&str, String)>) -> Result<()> {
        let actions: Vec<Value> =
            strokes.iter().map(|(kind, key)| json!({ "type": kind, "value": key })).collect();
        let keyboard = json!({ "type": "key", "id": "keyboard", "actions": actions });
        self.0.post("actions", json!({ "actions": [keyboard] })).await.map(drop)
    }

    /// Returns the clipboard's content. It is pasted, because a page served over plain HTTP cannot read the clipboard.
    pub async fn clipboard(&self) -> Result<String> {
        let make = "const it = window.pasted = document.body.appendChild(document.createElement('textarea'));
            it.oninput = event => event.stopPropagation(); it.focus()";
        self.run(make).await?;
        let paste = [("keyDown", Key::CONTROL), ("keyDown", "v"), ("keyUp", "v"), ("keyUp", Key::CONTROL)];
        self.strokes(paste.map(|(kind, key)| (kind, key.to_owned())).to_vec()).await?;
        text(self.run("pasted.remove(); return pasted.value").await?)
    }

    /// Returns the active tab.
    pub async fn tab(&self) -> Result<Tab> {
        self.0.get("window").await.map(Tab)
    }

    /// Opens an empty tab and switches to it.
    pub async fn new_tab(&self) -> Result<Tab> {
        let tab = Tab(self.0.post("window/new", json!({ "type": "tab" })).await?["handle"].take());
        self.switch_to(&tab).await?;
        self.set_viewport(Viewport::WIDE).await?;
        Ok(tab)
    }

    /// Switches to another tab.
    pub async fn switch_to(&self, tab: &Tab) -> Result<()> {
        self.0.post("window", json!({ "handle": tab.0 })).await.map(drop)
    }

    /// Returns the page's cookies in WebDriver's format.
    pub async fn cookies(&self) -> Result<Vec<Value>> {
        Ok(serde_json::from_value(self.0.get("cookie").await?)?)
    }

    /// Sends a command of the Chrome DevTools Protocol.
    pub async fn devtools(&self, command: &str, parameters: Value) -> Result<Value> {
        self.0.post("goog/cdp/execute", json!({ "cmd": command, "params": parameters })).await
    }

    async fn element(&self, css: &str) -> Result<Value> {
        match self.run_with("return document.querySelector(arguments[0])", json!([css])).await? {
            Value::Null => bail!("there is no {css} in {}", self.described().await),
            element => Ok(element),
        }
    }

    /// Returns the page's URL and text, for failure messages.
    async fn described(&self) -> String {
        let page = self.run("return `${location}:\\n${document.body.innerText.slice(0, 2000)}`").await;
        page.and_then(text).unwrap_or_else(|error| format!("a page that cannot be read: {error}"))
    }
}

fn text(value: Value) -> Result<String> {
    Ok(serde_json::from_value(value)?)
}
