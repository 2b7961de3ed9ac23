//! Every kind of page and form that links lead to, behind a proxy with a prefix that rewrites `Host`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use anyhow::{Result, ensure};
use chaos_tests::browser::Browser;
use chaos_tests::browser::proxy::Proxy;
use chaos_tests::report::scenario;
use reqwest::Url;
use serde::{Deserialize, Serialize};

use crate::fixture::{ConsoleFixture, PASSWORD, SCENARIO_LIMIT, STEP};

/// More kinds of pages than the console has.
const PAGES_MAX: usize = 130;

/// A form as its first button sends it.
#[derive(Clone, Debug, Deserialize, Serialize)]
struct Form {
    method: String,
    action: String,
    fields: Vec<(String, String)>,
}

const FORMS: &str = "return [...document.forms].map(form => ({ method: form.getAttribute('method') ?? 'get',
    action: new URL(form.getAttribute('action') ?? '', location).href,
    fields: [...new FormData(form, form.querySelector('button:not([type=button])'))] }))";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_links_and_forms_work_behind_a_prefix_and_no_form_from_another_origin() {
    scenario("console-prefix", SCENARIO_LIMIT, run()).await;
}

async fn run() -> Result<()> {
    let Some(browser) = Browser::start().await? else { return Ok(()) };
    let fixture = ConsoleFixture::start(3, "").await?;
    for tag in ["0.9", "1.0", "1.0"] {
        fixture.push("shop/team/checkout", tag, &[1000, 2000]).await?;
    }
    let proxy = Proxy::start("/registry", &fixture.addresses()).await?;
    let console = format!("http://registry.test:{}/registry/ui/", proxy.port);
    browser.open(&format!("http://registry.test:{}/registry/", proxy.port)).await?;
    browser.press("Log in").await?;
    browser.send_login("alice", PASSWORD).await?;
    ensure!(browser.cookies().await?[0]["path"] == "/registry/ui");
    let forms = walk(&browser, &console).await?;
    ensure!(forms.len() >= 6, "only {forms:#?}");

    let changes = async || {
        fixture
            .trow(&[
                "audit",
                "--type",
                "image.deleted",
                "--type",
                "image.pushed",
                "--type",
                "*.changed",
                "--output",
                "json",
            ])
            .await
    };
    let (before, elsewhere) = (changes().await?, Proxy::start("/nothing", &fixture.addresses()).await?);
    for form in &forms {
        // Another port of the host, so the cookie is sent. Over plain HTTP the browser does not say where the form is from.
        browser.open(&format!("http://registry.test:{}/", elsewhere.port)).await?;
        let fields = form.fields.iter().filter(|(name, _)| name != "form_key").cloned().collect();
        let said = send(&browser, &Form { fields, ..form.clone() }).await?;
        ensure!(said.contains("so nothing was changed"), "{}: {said}", form.action);
    }
    ensure!(changes().await? == before, "a form of another origin has changed something");

    // Those that take away what others need come last.
    let mut forms = forms;
    forms.sort_by_key(|form| {
        ["delete", "do=leave", "logout"].iter().position(|word| form.action.contains(word))
    });
    let mut has_changed = false;
    for form in forms.iter().filter(|form| !form.action.contains("do=remove")) {
        if form.action.contains("do=leave") {
            // Now, since the node that is asked may be the one that leaves.
            has_changed = changes().await? != before;
        }
        browser.open(&format!("{console}you")).await?;
        let said = send(&browser, form).await?;
        ensure!(
            browser.url().await?.starts_with(&console),
            "{} leads to {}",
            form.action,
            browser.url().await?
        );
        ensure!(
            !said.contains("so nothing was changed") && !said.contains("Page not found"),
            "{}: {said}",
            form.action
        );
    }
    ensure!(browser.cookies().await?.is_empty() && has_changed);
    fixture.cluster.done();
    Ok(())
}

/// Opens one page of each kind, and gives one posted form of each kind.
async fn walk(browser: &Browser, console: &str) -> Result<Vec<Form>> {
    let (mut next, mut seen, mut forms) =
        (VecDeque::from([Url::parse(console)?]), BTreeSet::new(), BTreeMap::new());
    while let Some(url) = next.pop_front() {
        ensure!(url.as_str().starts_with(console), "{url} is outside of the console");
        if !seen.insert(kind(&url)) {
            continue;
        }
        ensure!(seen.len() < PAGES_MAX, "{seen:#?}");
        browser.open(url.as_str()).await?;
        let loaded = "return performance.getEntries().filter(it => 'responseStatus' in it)
            .filter(it => it.responseStatus !== 200 || new URL(it.name).origin !== location.origin).map(it => it.name)";
        let (failed, console_errors) = (browser.run(loaded).await?, browser.console_errors().await?);
        ensure!(
            failed == serde_json::json!([]) && console_errors.is_empty(),
            "{url}: {failed} {console_errors:#?}"
        );
        for link in browser.attributes("a:not([download])", "href").await? {
            ensure!(["./", "../", "#"].iter().any(|start| link.starts_with(start)), "{url} links to {link}");
            next.push_back(url.join(&link)?);
        }
        for form in serde_json::from_value::<Vec<Form>>(browser.run(FORMS).await?)? {
            let mut action = Url::parse(&form.action)?;
            if form.method == "post" {
                forms.insert(kind(&action), form);
            } else {
                action.query_pairs_mut().clear().extend_pairs(form.fields);
                next.push_back(action);
            }
        }
    }
    eprintln!("{} kinds of pages, and these forms: {:?}", seen.len(), forms.keys());
    Ok(forms.into_values().collect())
}

/// A URL without the names and values that make many pages of one kind.
fn kind(url: &Url) -> String {
    let path = url.path().split_inclusive([':', '@']).next().unwrap_or_default();
    let pairs = url.query_pairs().map(|(name, value)| {
        if ["do", "tab"].contains(&&*name) { format!("{name}={value}") } else { name.into() }
    });
    format!("{path}?{}", pairs.collect::<Vec<_>>().join("&"))
}

/// Sends a form from the page that is open, and gives the text of the page that follows.
async fn send(browser: &Browser, form: &Form) -> Result<String> {
    let make = format!(
        "const {{ method, action, fields }} = {}, make = (tag, it) => Object.assign(document.createElement(tag), it);
         const form = make('form', {{ method, action }});
         form.append(...fields.map(([name, value]) => make('input', {{ type: 'hidden', name, value }})));
         form.append(make('button', {{ id: 'send', textContent: 'Send' }}));
         document.body.replaceChildren(form)",
        serde_json::to_string(form)?
    );
    browser.run(&make).await?;
    browser.click("#send").await?;
    browser.wait_for("main", "", STEP).await
}
