//! A client for the Kubernetes API server.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use reqwest::Method;
use serde_json::Value;

use super::CONTROL_PLANE_IP;

/// A client with cluster administrator permissions.
#[derive(Clone, Debug)]
pub struct Api {
    http: reqwest::Client,
}

/// A summary of a Pod's state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pod {
    /// Its name.
    pub name: String,
    /// The UID, which distinguishes Pods with the same name.
    pub uid: String,
    /// Its Kubernetes node; empty until it is scheduled.
    pub machine: String,
    /// Its address; empty until it has one.
    pub address: String,
    /// Whether it is ready.
    pub ready: bool,
    /// Whether it is terminating.
    pub ending: bool,
    /// `Pending`, `Running`, `Succeeded`, `Failed`.
    pub phase: String,
    /// The total restart count of its containers.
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

    /// Sends a request, and returns the response's status and JSON body.
    pub async fn ask(&self, method: Method, path: &str, body: Option<&Value>) -> Result<(u16, Value)> {
        let request =
            self.http.request(method, format!("https://{CONTROL_PLANE_IP}:6443{path}")).bearer_auth("admin");
        let request = match body {
            Some(body) => request.json(body),
            None => request,
        };
        let reply = request.send().await.with_context(|| format!("ask the API server for {path}"))?;
        Ok((reply.status().as_u16(), reply.json().await.context("read what the API server answers")?))
    }

    /// Returns an object, or `None` if it does not exist.
    pub async fn find(&self, path: &str) -> Result<Option<Value>> {
        let (status, object) = self.ask(Method::GET, path, None).await?;
        ensure!([200, 404].contains(&status), "{path} is answered {status}: {object}");
        Ok((status == 200).then_some(object))
    }

    /// Returns an object that must exist.
    pub async fn get(&self, path: &str) -> Result<Value> {
        self.find(path).await?.with_context(|| format!("there is no {path}"))
    }

    /// Lists a namespace's Pods with the label `key=value`, sorted by name. An empty `label` selects all.
    pub async fn pods(&self, namespace: &str, label: &str) -> Result<Vec<Pod>> {
        let label = label.replace('=', "%3D").replace('/', "%2F");
        let found = self.get(&format!("/api/v1/namespaces/{namespace}/pods?labelSelector={label}")).await?;
        let mut pods: Vec<Pod> = found["items"].as_array().into_iter().flatten().map(Pod::of).collect();
        pods.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(pods)
    }

    /// Returns a Pod, or `None` if it does not exist.
    pub async fn pod(&self, namespace: &str, name: &str) -> Result<Option<Pod>> {
        let found = self.find(&format!("/api/v1/namespaces/{namespace}/pods/{name}")).await?;
        Ok(found.as_ref().map(Pod::of))
    }
}
