//! An HTTP client that logs in to the console as a browser does, with the fake provider.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use reqwest::header::{CONTENT_TYPE, COOKIE, SET_COOKIE};
use reqwest::{Method, Url, redirect};

use crate::client::{Client, Response};

/// A client of one console, with its cookies. It follows no redirects.
#[derive(Clone)]
pub struct UserAgent {
    /// The console's URL, which ends with a slash.
    pub console: String,
    /// The cookies by name.
    pub cookies: BTreeMap<String, String>,
    http: reqwest::Client,
}

impl UserAgent {
    /// Creates a client without cookies.
    pub fn new(console: &str) -> Result<UserAgent> {
        let http =
            reqwest::Client::builder().no_proxy().tls_certs_only([]).redirect(redirect::Policy::none());
        Ok(UserAgent {
            console: console.to_owned(),
            cookies: BTreeMap::new(),
            http: http.timeout(Duration::from_secs(30)).build()?,
        })
    }

    /// Logs in as `account`, and returns the client with its session.
    pub async fn logged_in(console: &str, account: &str) -> Result<UserAgent> {
        let mut agent = UserAgent::new(console)?;
        let response = agent.log_in(account).await?;
        ensure!(
            response.status == 303,
            "the login of {account} failed: {}",
            String::from_utf8_lossy(&response.body)
        );
        Ok(agent)
    }

    /// Tries to log in as `account`, and returns the response to the callback.
    pub async fn log_in(&mut self, account: &str) -> Result<Response> {
        let callback = self.authorize(account).await?;
        self.get(&callback).await
    }

    /// Starts a login as `account`, and returns the callback URL to which the provider redirects.
    pub async fn authorize(&mut self, account: &str) -> Result<String> {
        let started = self.get("sso?next=you").await?;
        let provider =
            started.header("location").with_context(|| format!("no redirect to the provider: {started}"))?;
        let authorized = self.get(&format!("{provider}&account={account}")).await?;
        Ok(authorized.header("location").context("no redirect to the callback")?.to_owned())
    }

    /// Requests a URL, or a page relative to the console.
    pub async fn get(&mut self, page: &str) -> Result<Response> {
        self.send(Method::GET, page, String::new()).await
    }

    /// Submits a form with the session's CSRF token. `fields` is form-encoded.
    pub async fn post(&mut self, page: &str, fields: &str) -> Result<Response> {
        let key = between(&self.get("you").await?, "name=\"form_key\" value=\"", "\"").unwrap_or_default();
        self.send(Method::POST, page, format!("form_key={key}&{fields}")).await
    }

    /// Submits a form whose response shows a secret or a code with this prefix, and returns that.
    pub async fn post_for(&mut self, page: &str, fields: &str, prefix: &str) -> Result<String> {
        let response = self.post(page, fields).await?;
        let rest = between(&response, &format!("<code>{prefix}"), "<");
        Ok(prefix.to_owned()
            + &rest.with_context(|| {
                format!("no {prefix}: {}", between(&response, "<main", "</main").unwrap_or_default())
            })?)
    }

    /// Returns whether the client has a valid session.
    pub async fn has_session(&mut self) -> Result<bool> {
        Ok(self.get("you").await?.status == 200)
    }

    async fn send(&mut self, method: Method, page: &str, body: String) -> Result<Response> {
        let cookies: Vec<String> =
            self.cookies.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let request = self
            .http
            .request(method, Url::parse(&self.console)?.join(page)?)
            .header(COOKIE, cookies.join("; "));
        let request = request.header(CONTENT_TYPE, "application/x-www-form-urlencoded").body(body);
        let response = Client::new("the console", "").send(page, request).await?;
        for cookie in response.headers.get_all(SET_COOKIE) {
            match cookie
                .to_str()?
                .split(';')
                .next()
                .and_then(|pair| pair.split_once('='))
                .context("a cookie")?
            {
                (name, "") => self.cookies.remove(name),
                (name, value) => self.cookies.insert(name.to_owned(), value.to_owned()),
            };
        }
        Ok(response)
    }
}

fn between(response: &Response, before: &str, after: &str) -> Option<String> {
    Some(String::from_utf8_lossy(&response.body).split_once(before)?.1.split_once(after)?.0.to_owned())
}
