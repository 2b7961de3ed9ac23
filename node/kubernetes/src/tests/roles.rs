//! Roles and bindings on their way into the agreed state.

use serde_json::json;
use trow_api_oci::current_rules::CurrentRules;
use trow_api_policy::access::AnonymousLimits;
use trow_raft_types::{Command, Outcome};

use super::namespaces::{eventually, metadata};
use super::*;

const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";
const WITH_ISSUER: &str = "version: 1\nissuers: { k8s: { kubernetes: true, audience: trow } }\n";

fn bind(api: &FakeApi, name: &str) {
    let binding = json!({
        "metadata": { "namespace": "team", "name": name },
        "roleRef": { "kind": "ClusterRole", "name": "pull" },
        "subjects": [{ "kind": "ServiceAccount", "name": "web" }],
    });
    api.put(&format!("{RBAC}/rolebindings/{name}"), binding);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn roles_are_followed_while_kubernetes_is_an_issuer_and_hold_while_the_api_is_away() {
    let (api, dir) = (FakeApi::start().await, tempfile::tempdir().unwrap());
    let metadata = metadata(dir.path()).await;
    let rule = json!({ "apiGroups": ["trow.io"], "resources": ["repositories"], "verbs": ["pull"] });
    api.put(&format!("{RBAC}/clusterroles/pull"), json!({ "metadata": { "name": "pull" }, "rules": [rule] }));
    bind(&api, "first");
    let limits = AnonymousLimits { pull: true, push: false };
    let rules = CurrentRules::new(metadata.clone(), limits, limits, None);
    let task =
        tokio::spawn(RoleWatch::new(Kubernetes::of_fake(&api, 0), metadata.clone(), rules, true).run());
    let propose = async |command| {
        assert_eq!(metadata.propose("test", command).await.unwrap().outcome, Outcome::Done);
    };
    let has = |name: &str| {
        let row = metadata.local().roles().unwrap();
        row.is_some_and(|row| String::from_utf8_lossy(&row.document).contains(&format!("team/{name}")))
    };

    propose(Command::SetAccess { base: None, document: WITH_ISSUER.into() }).await;
    eventually("the binding counts", async || has("first")).await;
    propose(Command::SetRoles { document: "[]".into() }).await;
    eventually("what a former leader proposed is replaced", async || has("first")).await;

    let revision = || metadata.local().access_versions().unwrap().roles;
    let lists = || api.reads(&format!("{RBAC}/roles"));
    let before = revision();
    api.hang_up(true);
    let asked = lists();
    eventually("it is tried again and again", async || lists() >= asked + 2).await;
    api.delete(&format!("{RBAC}/rolebindings/first"));
    bind(&api, "second");
    assert!(has("first") && revision() == before, "the last translation holds");
    api.hang_up(false);
    eventually("what changed meanwhile counts", async || has("second") && !has("first")).await;

    propose(Command::SetAccess { base: None, document: "version: 1\n".into() }).await;
    eventually("without the issuer nothing is kept", async || !has("second")).await;
    task.abort();
    metadata.shutdown().await;
}
