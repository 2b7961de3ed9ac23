//! A minimal client for the admin API and the distribution API.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use futures::future::try_join_all;
use reqwest::header::CONTENT_TYPE;
use reqwest::{Certificate, Method, RequestBuilder, Response, StatusCode};
use serde::de::DeserializeOwned;
use serde_json::Value;
use trow_api_admin::client::IntoCall;
use trow_api_admin::endpoint::Json;
use trow_api_admin::types::errors::ErrorResponse;

use crate::content::{Blob, Manifest};

/// How often, and after what delay, a request is repeated while the new cluster is unavailable.
const RETRIES: (usize, Duration) = (40, Duration::from_millis(250));

/// Calls one node as one user.
pub(crate) struct Client {
    http: reqwest::Client,
    address: SocketAddr,
    user: String,
    password: String,
}

/// Creates an HTTP client that trusts only these certificates.
pub(crate) fn http(trusted: Vec<Certificate>) -> Result<reqwest::Client> {
    let builder = reqwest::Client::builder().no_proxy().user_agent("trow-demo").tls_certs_only(trusted);
    Ok(builder.timeout(Duration::from_secs(30)).build()?)
}

/// Sends a request that must succeed.
pub(crate) async fn send(request: RequestBuilder) -> Result<Response> {
    let attempt =
        async || Ok::<_, anyhow::Error>(request.try_clone().context("invalid request")?.send().await?);
    let mut response = attempt().await?;
    for _ in 0..RETRIES.0 {
        if response.status() != StatusCode::SERVICE_UNAVAILABLE {
            break;
        }
        tokio::time::sleep(RETRIES.1).await;
        response = attempt().await?;
    }
    if !response.status().is_success() {
        let what = format!("{} returned {}", response.url().path(), response.status());
        bail!("{what}: {}", ErrorResponse::parse(&response.bytes().await?).message("; ").unwrap_or_default());
    }
    Ok(response)
}

impl Client {
    pub(crate) fn new(address: SocketAddr, user: &str, password: &str) -> Result<Client> {
        Ok(Client { http: http(Vec::new())?, address, user: user.to_owned(), password: password.to_owned() })
    }

    fn request(&self, method: Method, path: &str) -> RequestBuilder {
        self.http
            .request(method, format!("http://{}{path}", self.address))
            .basic_auth(&self.user, Some(&self.password))
    }

    pub(crate) async fn call<T: DeserializeOwned>(
        &self,
        call: impl IntoCall<Response = Json<T>>,
    ) -> Result<T> {
        let call = call.into_call();
        let response = send(self.request(call.method.clone(), &call.uri).body(call.body.clone())).await?;
        Ok(call.decode(&response.bytes().await?)?)
    }

    /// Pushes a manifest with everything that it references, and then its tags.
    pub(crate) async fn push(&self, repo: &str, manifest: &Manifest, tags: &[&str]) -> Result<()> {
        for platform in manifest.platforms() {
            try_join_all(platform.blobs.iter().map(|blob| self.push_blob(repo, blob))).await?;
        }
        for child in &manifest.children {
            self.put_manifest(repo, &child.file.digest.to_string(), &child.file).await?;
        }
        if tags.is_empty() {
            self.put_manifest(repo, &manifest.file.digest.to_string(), &manifest.file).await?;
        }
        for tag in tags {
            self.put_manifest(repo, tag, &manifest.file).await?;
        }
        Ok(())
    }

    async fn push_blob(&self, repo: &str, blob: &Blob) -> Result<()> {
        let existing =
            self.request(Method::HEAD, &format!("/v2/{repo}/blobs/{}", blob.digest)).send().await?;
        if !existing.status().is_success() {
            let request =
                self.request(Method::POST, &format!("/v2/{repo}/blobs/uploads/?digest={}", blob.digest));
            send(request.header(CONTENT_TYPE, "application/octet-stream").body(blob.bytes.clone())).await?;
        }
        Ok(())
    }

    async fn put_manifest(&self, repo: &str, reference: &str, file: &Blob) -> Result<()> {
        let request = self.request(Method::PUT, &format!("/v2/{repo}/manifests/{reference}"));
        send(request.header(CONTENT_TYPE, file.media_type).body(file.bytes.clone())).await.map(drop)
    }

    /// Pulls an image for one platform, and discards it.
    pub(crate) async fn pull(&self, repo: &str, tag: &str) -> Result<()> {
        let get = async |path: String| send(self.request(Method::GET, &format!("/v2/{repo}/{path}"))).await;
        let manifest: Value = get(format!("manifests/{tag}")).await?.json().await?;
        for blob in manifest["layers"].as_array().into_iter().flatten().chain([&manifest["config"]]) {
            get(format!("blobs/{}", blob["digest"].as_str().unwrap_or_default())).await?.bytes().await?;
        }
        Ok(())
    }
}
