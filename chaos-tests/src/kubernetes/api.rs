//! A client for the Kubernetes API server.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use reqwest::Method;
use serde_json::Value;

use super::OUTSIDE;

/// A client with all rights.
#[derive(Clone, Debug)]
pub struct Api {
    http: reqwest::Client,
}

/// What a Pod looks like from outside.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pod {
    /// Its name.
    pub name: String,
    /// Which of all Pods that had this name.
    pub uid: String,
    /// Its machine; empty until it has one.
    pub machine: String,
    /// Its address; empty until it has one.
    pub address: String,
    /// Whether it is ready.
    pub ready: bool,
    /// Whether it was told to go.
    pub ending: bool,
    /// `Pending`, `Running`, `Succeeded`, `Failed`.
    pub phase: String,
    /// How often its containers started again.
    pub restarts: u64,
}

impl Pod {
    fn of(pod: &Value) -> Pod {
        let text = |at: &Value| at.as_str().unwrap_or_default().to_owned();
        let list = |at: &Value| at.as_array().cloned().unwrap_or_default();
        let ready = |condition: &Value| condition["type"] == "Ready" && condition["status"] == "True";
        Pod {
            name: text(&pod["metadata"]["name"]),
            uid: text(&pod["metadata"]["uid"]),
            machine: text(&pod["spec"]["nodeName"]),
            address: text(&pod["status"]["podIP"]),
            ready: list(&pod["status"]["conditions"]).iter().any(ready),
            ending: pod["metadata"]["deletionTimestamp"].is_string(),
            phase: text(&pod["status"]["phase"]),
            restarts: list(&pod["status"]["containerStatuses"])
                .iter()
                .filter_map(|container| container["restartCount"].as_u64())
                .sum(),
        }
    }
}

impl Api {
    pub(super) fn of(cluster: &Path) -> Result<Self> {
        crate::client::crypto();
        let certificate = std::fs::read(cluster.join("etc/kubernetes/apiserver.crt"))?;
        let trusted = reqwest::Certificate::from_pem_bundle(&certificate)?;
        let builder = reqwest::Client::builder().no_proxy().tls_certs_only(trusted);
        Ok(Api { http: builder.timeout(Duration::from_secs(30)).build()? })
    }

    /// Any request; the status and the object that is answered.
    ///
    /// # Errors
    /// There is no answer.
    pub async fn ask(&self, method: Method, path: &str, body: Option<&Value>) -> Result<(u16, Value)> {
        let request = self.http.request(method, format!("https://{OUTSIDE}:6443{path}")).bearer_auth("admin");
        let request = match body {
            Some(body) => request.json(body),
            None => request,
        };
        let reply = request.send().await.with_context(|| format!("ask the API server for {path}"))?;
        Ok((reply.status().as_u16(), reply.json().await.context("read what the API server answers")?))
    }

    /// An object, if it is there.
    ///
    /// # Errors
    /// That cannot be told.
    pub async fn find(&self, path: &str) -> Result<Option<Value>> {
        let (status, object) = self.ask(Method::GET, path, None).await?;
        ensure!([200, 404].contains(&status), "{path} is answered {status}: {object}");
        Ok((status == 200).then_some(object))
    }

    /// An object that must be there.
    ///
    /// # Errors
    /// It is not.
    pub async fn get(&self, path: &str) -> Result<Value> {
        self.find(path).await?.with_context(|| format!("there is no {path}"))
    }

    /// The Pods of a namespace with a label `key=value`, by name; all of them with ``.
    ///
    /// # Errors
    /// They cannot be listed.
    pub async fn pods(&self, namespace: &str, label: &str) -> Result<Vec<Pod>> {
        let label = label.replace('=', "%3D").replace('/', "%2F");
        let found = self.get(&format!("/api/v1/namespaces/{namespace}/pods?labelSelector={label}")).await?;
        let mut pods: Vec<Pod> = found["items"].as_array().into_iter().flatten().map(Pod::of).collect();
        pods.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(pods)
    }

    /// A Pod, if it is there.
    ///
    /// # Errors
    /// That cannot be told.
    pub async fn pod(&self, namespace: &str, name: &str) -> Result<Option<Pod>> {
        let found = self.find(&format!("/api/v1/namespaces/{namespace}/pods/{name}")).await?;
        Ok(found.as_ref().map(Pod::of))
    }
}
