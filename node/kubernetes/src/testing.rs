//! A small Kubernetes API on loopback: objects by path, with the rules for making and changing them that nodes rely on.
//!
//! Tests of other crates use it too, so it is always compiled.
#![allow(missing_docs, reason = "test support")]

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes, to_bytes};
use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use axum::{Json, Router};
use futures::StreamExt as _;
use http::{Method, StatusCode};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::net::TcpListener;

use crate::names::Names;
use crate::{Kubernetes, OwnDaemonSet};

/// What is listed and watched.
const KINDS: [&str; 13] = [
    "/configmaps",
    "/nodes",
    "/imagepolicies",
    "/namespaces",
    "/roles",
    "/clusterroles",
    "/rolebindings",
    "/clusterrolebindings",
    "/pods",
    "/replicasets",
    "/controllerrevisions",
    "/jobs",
    "/cronjobs",
];
const SET: &str = "/apis/apps/v1/namespaces/apps/statefulsets/trow";

/// A client for nodes on loopback, whatever proxies this machine has.
pub fn client() -> reqwest::Client {
    reqwest::Client::builder().no_proxy().build().unwrap()
}

/// The API; it ends with the test.
#[derive(Clone)]
pub struct FakeApi {
    port: u16,
    world: Arc<Mutex<World>>,
}

#[derive(Default)]
struct World {
    objects: BTreeMap<String, Value>,
    version: u64,
    refuses: Option<u16>,
    revoked_token: Option<String>,
    hangs_up: bool,
    fails_next_watch: bool,
    /// Each change that was accepted: method, path, body.
    changes: Vec<(Method, String, Value)>,
    /// How often each path was asked for.
    reads: BTreeMap<String, usize>,
}

impl FakeApi {
    pub async fn start() -> FakeApi {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let api = FakeApi { port: listener.local_addr().unwrap().port(), world: Arc::default() };
        let router = Router::new().fallback(answer).with_state(api.clone());
        tokio::spawn(async move { axum::serve(listener, router).await });
        api
    }

    /// How a Pod reaches it.
    pub fn config(&self) -> kube::Config {
        trow_tls::crypto::install();
        let mut config = kube::Config::new(format!("http://127.0.0.1:{}", self.port).parse().unwrap());
        // Retries of the client would only make the tests slower.
        (config.root_cert, config.default_retry) = (Some(Vec::new()), false);
        config
    }

    /// The DaemonSet of this name, as its Pods ask for it.
    pub fn own_daemon_set(&self, name: &str) -> OwnDaemonSet {
        OwnDaemonSet::new(self.config(), name.parse().unwrap()).unwrap()
    }

    /// Sets what the StatefulSet `trow` asks for.
    pub fn scale(&self, start: i32, replicas: i32) {
        let spec =
            json!({ "replicas": replicas, "ordinals": { "start": start }, "selector": {}, "template": {} });
        self.put(SET, json!({ "metadata": { "name": "trow", "namespace": "apps" }, "spec": spec }));
    }

    /// Sets an annotation of the StatefulSet, or removes it.
    pub fn annotate(&self, name: &str, value: Option<&str>) {
        let mut set = self.object(SET).unwrap();
        merge(&mut set, &json!({ "metadata": { "annotations": { name: value } } }));
        self.put(SET, set);
    }

    /// Makes or replaces an object, as somebody else than the nodes.
    pub fn put(&self, path: &str, object: Value) {
        self.world.lock().store(path, object);
    }

    pub fn delete(&self, path: &str) {
        self.world.lock().objects.remove(path);
    }

    pub fn object(&self, path: &str) -> Option<Value> {
        self.world.lock().objects.get(path).cloned()
    }

    /// The changes that nodes have made to what is at `path` or below it.
    pub fn changes(&self, path: &str) -> Vec<(Method, String, Value)> {
        self.world.lock().changes.iter().filter(|(_, at, _)| at.starts_with(path)).cloned().collect()
    }

    /// How often somebody has asked for what is at `path`.
    pub fn reads(&self, path: &str) -> usize {
        self.world.lock().reads.get(path).copied().unwrap_or_default()
    }

    /// Answers everything with this status.
    pub fn refuse_all(&self, status: Option<u16>) {
        self.world.lock().refuses = status;
    }

    /// Responds with 401 to requests with this bearer token.
    pub fn revoke_token(&self, token: &str) {
        self.world.lock().revoked_token = Some(format!("Bearer {token}"));
    }

    /// Responds to the next watch request with 500.
    pub fn fail_next_watch(&self) {
        self.world.lock().fails_next_watch = true;
    }

    /// Answers so that no client understands it.
    pub fn hang_up(&self, hangs_up: bool) {
        self.world.lock().hangs_up = hangs_up;
    }
}

async fn answer(State(api): State<FakeApi>, request: Request) -> Response {
    let (head, body) = request.into_parts();
    let body = to_bytes(body, 1 << 20).await.unwrap();
    let mut world = api.world.lock();
    if head.method == Method::GET {
        *world.reads.entry(head.uri.path().to_owned()).or_default() += 1;
    }
    if world.hangs_up {
        return "nonsense".into_response();
    }
    let query = head.uri.query().unwrap_or_default();
    let is_watch = query.contains("watch=true");
    // Whether a watch may begin without a version depends on the etcd of a cluster.
    let is_begun_right = !is_watch || !query.split('&').any(|pair| pair == "resourceVersion=");
    let fails = is_watch && std::mem::take(&mut world.fails_next_watch);
    let token = head.headers.get(http::header::AUTHORIZATION);
    let is_revoked = token.zip(world.revoked_token.as_ref()).is_some_and(|(sent, revoked)| sent == revoked);
    let answer = match world.refuses.or(is_revoked.then_some(401)).or(fails.then_some(500)) {
        None if is_watch && is_begun_right => {
            let seconds =
                query.split('&').find_map(|pair| pair.strip_prefix("timeoutSeconds=")?.parse().ok());
            let timeout = seconds.map_or(Duration::MAX, Duration::from_secs);
            return watch_all(api.clone(), format!("{}/", head.uri.path()), timeout);
        }
        None if is_watch => Err((400, "BadRequest")),
        Some(status) => Err((status, "Refused")),
        None => world.answer(&head.method, head.uri.path(), &body),
    };
    match answer {
        Ok(object) => Json(object).into_response(),
        Err((code, reason)) => {
            let message = format!("{} {}: {reason}", head.method, head.uri.path());
            let status = json!({
                "kind": "Status", "apiVersion": "v1", "status": "Failure", "code": code, "reason": reason, "message": message
            });
            (StatusCode::from_u16(code).unwrap(), Json(status)).into_response()
        }
    }
}

/// Streams the objects directly below a path, and then their changes. Ends after `timeout`, or when the API is told to hang
/// up.
fn watch_all(api: FakeApi, below: String, timeout: Duration) -> Response {
    let events = futures::stream::unfold(BTreeMap::new(), move |mut told: BTreeMap<String, Value>| {
        let (api, below) = (api.clone(), below.clone());
        async move {
            loop {
                let (now, hangs_up) = {
                    let world = api.world.lock();
                    let is_one =
                        |path: &str| path.strip_prefix(&*below).is_some_and(|name| !name.contains('/'));
                    let objects = world.objects.iter().filter(|(path, _)| is_one(path));
                    let now: BTreeMap<_, _> =
                        objects.map(|(path, object)| (path.clone(), object.clone())).collect();
                    (now, world.hangs_up)
                };
                if hangs_up {
                    return None;
                }
                let changed = now.iter().find(|(path, object)| told.get(*path) != Some(*object));
                let gone = told.iter().find(|(path, _)| !now.contains_key(*path));
                let event = match (changed, gone) {
                    (Some((path, object)), _) => {
                        let kind = if told.contains_key(path) { "MODIFIED" } else { "ADDED" };
                        (path.clone(), json!({ "type": kind, "object": object }))
                    }
                    (None, Some((path, object))) => {
                        (path.clone(), json!({ "type": "DELETED", "object": object }))
                    }
                    (None, None) => {
                        tokio::time::sleep(Duration::from_millis(10)).await;
                        continue;
                    }
                };
                let (path, event) = event;
                match now.get(&path) {
                    Some(object) => drop(told.insert(path, object.clone())),
                    None => drop(told.remove(&path)),
                }
                return Some((Ok::<_, Infallible>(format!("{event}\n")), told));
            }
        }
    });
    Body::from_stream(events.take_until(tokio::time::sleep(timeout))).into_response()
}

impl World {
    fn store(&mut self, path: &str, mut object: Value) -> Value {
        self.version += 1;
        object["metadata"]["resourceVersion"] = self.version.to_string().into();
        self.objects.insert(path.to_owned(), object.clone());
        object
    }

    fn answer(&mut self, method: &Method, path: &str, body: &Bytes) -> Result<Value, (u16, &'static str)> {
        let path = path.strip_suffix("/status").unwrap_or(path);
        let found = self.objects.get(path).cloned();
        if method == Method::GET && KINDS.iter().any(|kind| path.ends_with(kind)) {
            let below = |other: &&String| other.rsplit_once('/').is_some_and(|(folder, _)| folder == path);
            let items: Vec<_> = self.objects.keys().filter(below).map(|path| &self.objects[path]).collect();
            return Ok(
                json!({ "metadata": { "resourceVersion": self.version.to_string() }, "items": items }),
            );
        }
        if method == Method::GET {
            return found.ok_or((404, "NotFound"));
        }
        let sent: Value = serde_json::from_slice(body).map_err(|_| (400, "BadRequest"))?;
        let (path, object) = match method.as_str() {
            "POST" => {
                let path = format!("{path}/{}", sent["metadata"]["name"].as_str().ok_or((422, "Invalid"))?);
                if self.objects.contains_key(&path) {
                    return Err((409, "AlreadyExists"));
                }
                (path, sent.clone())
            }
            "PUT" => {
                let found = found.ok_or((404, "NotFound"))?;
                let version = &sent["metadata"]["resourceVersion"];
                if !version.is_null() && *version != found["metadata"]["resourceVersion"] {
                    return Err((409, "Conflict"));
                }
                (path.to_owned(), sent.clone())
            }
            "PATCH" => {
                let mut object = found.ok_or((404, "NotFound"))?;
                merge(&mut object, &sent);
                (path.to_owned(), object)
            }
            _ => return Err((405, "MethodNotAllowed")),
        };
        self.changes.push((method.clone(), path.clone(), sent));
        Ok(self.store(&path, object))
    }
}

/// RFC 7386.
fn merge(into: &mut Value, patch: &Value) {
    let Value::Object(fields) = patch else {
        *into = patch.clone();
        return;
    };
    if !into.is_object() {
        *into = json!({});
    }
    for (key, value) in fields {
        match value {
            Value::Null => drop(into.as_object_mut().unwrap().remove(key)),
            value => merge(&mut into[key.as_str()], value),
        }
    }
}

impl Kubernetes {
    /// The node in the Pod `trow-<ordinal>` of the namespace `apps`.
    pub fn of_fake(api: &FakeApi, ordinal: i32) -> Kubernetes {
        let names = Names::new("trow", &format!("trow-{ordinal}"), "apps").unwrap();
        Kubernetes::new(api.config(), names).unwrap()
    }
}
