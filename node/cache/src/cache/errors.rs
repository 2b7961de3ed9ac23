//! Converts errors on their way from an upstream, through the fetcher, to the client.
//!
//! An upstream's error reaches the client unchanged, whichever node the client contacted. A failure between
//! nodes becomes "try again", never "not found".

use std::time::Duration;

use trow_api_oci::upstreams::PullError;
use trow_blobs::peers::PeerError;
use trow_blobs::peers::wire::{Fault, UpstreamFailure};
use trow_raft_state::StateError;

use crate::upstream::UpstreamError;

/// The `Retry-After` for a failure between nodes.
const PEER_RETRY_AFTER: Duration = Duration::from_secs(2);

/// Converts an upstream's error to the error for the client.
pub fn from_upstream(error: UpstreamError) -> PullError {
    let is_egress = error.is_egress();
    match error {
        UpstreamError::Unavailable { why, retry, .. } if is_egress => PullError::Egress { why, retry },
        UpstreamError::NotFound => PullError::NotFound,
        UpstreamError::Denied(why) => PullError::Denied(why),
        UpstreamError::Unavailable { why, retry, .. } => PullError::Unavailable { why, retry },
        UpstreamError::Bad(why) => PullError::Bad(why),
    }
}

/// Logs and converts a failure to read the metadata store, which terminates the process elsewhere.
pub fn from_state(error: StateError) -> PullError {
    tracing::error!(cause = %error, "pull failed because the metadata store is unreadable");
    PullError::Failed
}

/// Converts an error to its representation between nodes.
pub fn to_peer(error: PullError) -> Fault {
    let said = match &error {
        PullError::NotFound => UpstreamFailure::NotFound,
        PullError::Offline => UpstreamFailure::Offline,
        PullError::Denied(_) => UpstreamFailure::Denied,
        PullError::InCooldown { digest, .. } => UpstreamFailure::InCooldown(*digest),
        PullError::Unavailable { .. } | PullError::Egress { .. } => UpstreamFailure::Unavailable,
        PullError::Bad(_) => UpstreamFailure::Bad,
        PullError::LoginNeeded => UpstreamFailure::LoginNeeded,
        PullError::Range { size } => return Fault::OutOfOrder { have: *size },
        PullError::Failed => return Fault::unavailable("internal error; see the node's log"),
    };
    let retry = match &error {
        PullError::Unavailable { retry, .. } | PullError::Egress { retry, .. } => *retry,
        _ => Duration::ZERO,
    };
    let retry = u64::try_from(retry.as_millis()).unwrap_or(u64::MAX);
    Fault::Upstream {
        said,
        why: error.to_string(),
        retry,
        is_egress: matches!(error, PullError::Egress { .. }),
    }
}

/// Converts a peer's error to the error for the client.
pub fn from_peer(error: PeerError) -> PullError {
    match error {
        PeerError::Fault(Fault::Upstream { said, why, retry, is_egress }) => match said {
            UpstreamFailure::Unavailable if is_egress => {
                PullError::Egress { why, retry: Duration::from_millis(retry) }
            }
            UpstreamFailure::NotFound => PullError::NotFound,
            UpstreamFailure::Offline => PullError::Offline,
            UpstreamFailure::Denied => PullError::Denied(why),
            UpstreamFailure::InCooldown(digest) => PullError::InCooldown { digest, why },
            UpstreamFailure::Unavailable => {
                PullError::Unavailable { why, retry: Duration::from_millis(retry) }
            }
            UpstreamFailure::Bad => PullError::Bad(why),
            UpstreamFailure::LoginNeeded => PullError::LoginNeeded,
        },
        PeerError::Fault(Fault::OutOfOrder { have }) => PullError::Range { size: have },
        error => {
            tracing::debug!(%error, "cache request to peer failed");
            PullError::Unavailable {
                why: "the node that fetches from this upstream is unreachable".into(),
                retry: PEER_RETRY_AFTER,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_heard_of_an_upstream_reaches_the_client_of_another_node() {
        let retry = Duration::from_millis(1500);
        for error in [
            PullError::NotFound,
            PullError::Offline,
            PullError::Denied("upstream.deny".into()),
            PullError::Unavailable { why: "upstream quay.io: 502".into(), retry },
            PullError::Egress { why: "upstream quay.io: timed out".into(), retry },
            PullError::Bad("upstream quay.io: wrong bytes".into()),
            PullError::LoginNeeded,
            PullError::Range { size: 7 },
            PullError::InCooldown { digest: trow_raft_types::Digest::sha256(b""), why: "wait 3d".into() },
        ] {
            let text = serde_json::to_vec(&to_peer(error.clone())).unwrap();
            let heard = from_peer(PeerError::Fault(serde_json::from_slice(&text).unwrap()));
            assert_eq!(format!("{heard:?}"), format!("{error:?}"));
        }
        let ours = from_peer(PeerError::Fault(to_peer(PullError::Failed)));
        assert!(matches!(ours, PullError::Unavailable { .. }), "{ours:?}");
        assert!(matches!(from_peer(PeerError::Fault(Fault::Unknown)), PullError::Unavailable { .. }));
    }
}
