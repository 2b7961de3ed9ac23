//! Best-effort Kubernetes events about the StatefulSet.

use k8s_openapi::api::events::v1::Event;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use trow_api_admin::text::truncate;

use super::Kubernetes;

/// The API rejects a longer note.
const NOTE_MAX: usize = 1024;

/// Emits a `Normal` event for the StatefulSet.
pub async fn emit_event(kubernetes: &Kubernetes, reason: &str, note: &str) {
    write(kubernetes, "Normal", reason, note).await;
}

/// Emits a `Warning` event for the StatefulSet, and logs it.
pub async fn emit_warning(kubernetes: &Kubernetes, reason: &str, note: &str) {
    tracing::warn!(reason, "{note}");
    write(kubernetes, "Warning", reason, note).await;
}

async fn write(kubernetes: &Kubernetes, kind: &str, reason: &str, note: &str) {
    let names = &kubernetes.names;
    let now = OffsetDateTime::now_utc();
    let Ok(at) = now.format(&Rfc3339) else { return };
    let event = serde_json::from_value::<Event>(serde_json::json!({
        "metadata": { "name": format!("{}.{:x}", names.pod, now.unix_timestamp_nanos()), "namespace": names.namespace },
        "eventTime": at,
        "reportingController": "trow.io/node",
        "reportingInstance": names.pod,
        "action": reason,
        "reason": reason,
        "note": truncate(note, NOTE_MAX),
        "type": kind,
        "regarding": { "apiVersion": "apps/v1", "kind": "StatefulSet", "name": names.set, "namespace": names.namespace },
    }));
    let told = match event {
        Ok(event) => kubernetes.api.create(&event).await.map(|_| ()).map_err(|error| error.to_string()),
        Err(error) => Err(error.to_string()),
    };
    if let Err(cause) = told {
        tracing::debug!(cause, "failed to write Kubernetes event");
    }
}
