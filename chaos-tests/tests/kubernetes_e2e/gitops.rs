//! Applying the same values repeatedly, with Helm and as GitOps tools do.

use std::time::Duration;

use anyhow::{Result, ensure};
use chaos_tests::kubernetes::{Kubernetes, Release, e2e};
use chaos_tests::wait::until;
use serde_json::{Value, json};

const WAIT_LIMIT: Duration = Duration::from_secs(60);
const POLICY: &str = "version: 1\ndefault: allow\ndeny: [{ image: docker.io/library/evil }]\n";
const WEBHOOK: &str = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations/trow.trow";
const BUDGET: &str = "/apis/policy/v1/namespaces/trow/poddisruptionbudgets/trow";
const SET: &str = "/apis/apps/v1/namespaces/trow/statefulsets/trow";
const SECRET: &str = "/api/v1/namespaces/trow/secrets/trow-cluster";

/// Argo CD applies on the server if it is told to, as the manual does, and otherwise like `kubectl apply`.
const WAYS: [&str; 2] =
    ["apply --server-side --force-conflicts --field-manager=argocd-controller -f -", "apply -f -"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_same_values_again_restart_nothing_and_undo_nothing() {
    e2e(1, Duration::from_secs(600), run).await;
}

/// What nodes wrote, and how often each object was changed.
async fn written(kubernetes: &Kubernetes) -> Result<(Value, Value)> {
    let mut objects = Vec::new();
    for path in [WEBHOOK, BUDGET, SET, SECRET] {
        objects.push(kubernetes.api.get(path).await?);
    }
    let [webhook, budget, set, secret] = &objects[..] else { unreachable!("four were asked for") };
    let written = json!({
        "webhooks": webhook["webhooks"],
        "webhooks written": webhook["metadata"]["annotations"]["trow.io/webhooks"],
        "maxUnavailable": budget["spec"]["maxUnavailable"],
        "keys": secret["data"],
    });
    let changes = json!([webhook, budget, set].map(|object| &object["metadata"]["generation"]));
    Ok((written, changes))
}

async fn run(kubernetes: Kubernetes) -> Result<()> {
    let (trow, values) = (Release::new(&kubernetes)?, "mirror: { enabled: true }");
    trow.install(values).await?;
    trow.set_policy(POLICY).await?;
    let complete = async || {
        let (written, _) = written(&kubernetes).await?;
        Ok(written["webhooks"][0].is_object() && written["maxUnavailable"] == 1)
    };
    until("the nodes wrote webhooks and budget", WAIT_LIMIT, complete).await?;
    let (pods, before) = (trow.pods().await?, written(&kubernetes).await?);

    for turn in 1..=3 {
        trow.upgrade(values).await?;
        trow.expect_no_restarts(&pods).await?;
        ensure!(written(&kubernetes).await? == before, "upgrade {turn} changed what nodes wrote");
    }
    kubernetes
        .log_step("upgraded three times with the same values: no node restarted, and no object changed");

    for way in WAYS {
        let words: Vec<&str> = way.split(' ').collect();
        for turn in 1..=5 {
            let rendered = trow.render(values).await?;
            kubernetes.kubectl_with(&words, &rendered).await?;
            let now = written(&kubernetes).await?;
            ensure!(now == before, "`kubectl {way}`, turn {turn}: before {before:?}, now {now:?}");
        }
        kubernetes.log_step(format_args!("applied five times by `kubectl {way}`: no object changed"));
    }
    // Whoever makes a change in answer to another's would have done so by now: the leader reads its objects every 30 s.
    let end = std::time::Instant::now() + Duration::from_secs(35);
    while std::time::Instant::now() < end {
        ensure!(written(&kubernetes).await? == before, "nodes changed something afterwards");
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    trow.expect_no_restarts(&pods).await?;
    ensure!(!kubernetes.is_admitted("evil:1").await?, "the policy does not count any more");
    kubernetes.log_step("the same Pods run, the policy counts, and nobody answers a change with another");
    Ok(())
}
