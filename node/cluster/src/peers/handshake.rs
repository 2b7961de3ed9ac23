//! The peer handshake: one line in each direction, after TLS and before HTTP.
//!
//! ```text
//! dialler:  trow/1 <raft|control|blob> <cluster id or -> <proof>\n
//! listener: ok <cluster id or -> <proof>\n      or      no <why>\n      or      no replaced <cluster id> <member|lost> <proof>\n
//! ```
//!
//! Both sides prove that they know the join secret and compare cluster IDs, so requests need not repeat either.
//! A proof is an HMAC over both node IDs, the cluster ID, the sending side and key material exported from the
//! TLS session, so it cannot be replayed on another connection. `authorization.rs` checks membership later.
//!
//! The last response is sent to a node whose cluster the listener's has replaced by a recovery or restore.

use std::str::FromStr;
use std::time::Duration;

use subtle::ConstantTimeEq as _;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use trow_raft_types::{ClusterId, NodeId};

use super::traffic::Kind;
use crate::directory::ClusterDir;
use crate::origin::{Replacement, Role};

/// The maximum line length, in bytes.
const LINE_MAX: usize = 256;
/// The timeout for reading a handshake line.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Label of the exported key material (RFC 8446, section 7.5).
pub(super) const EXPORTER: &[u8] = b"EXPORTER-trow-peer-greeting";

/// An error in the peer handshake.
#[derive(Debug, thiserror::Error)]
pub enum HandshakeError {
    /// The connection broke.
    #[error("handshake interrupted: {0}")]
    Io(#[from] std::io::Error),
    /// The handshake timed out.
    #[error("handshake timed out")]
    Timeout,
    /// The other side speaks another protocol.
    #[error("not a Trow peer handshake")]
    Malformed,
    /// The other side does not know the join secret of this cluster directory.
    #[error("the join secret does not match; is the other node's cluster directory stale?")]
    SecretMismatch,
    /// The other side belongs to another cluster.
    #[error("the other node belongs to cluster {theirs}, this one to {ours}")]
    OtherCluster {
        /// The other side's cluster.
        theirs: ClusterId,
        /// This node's cluster.
        ours: ClusterId,
    },
    /// The dialler's cluster was replaced by the listener's.
    #[error("its cluster was replaced by the cluster {}", .0.cluster)]
    Replaced(Replacement),
    /// The other side rejected the handshake with this reason.
    #[error("rejected: {0}")]
    Rejected(String),
}

/// The connection parameters that a proof covers.
pub(super) struct Session<'a> {
    /// The source of the join secret.
    pub(super) cluster_dir: &'a ClusterDir,
    pub(super) dialler: NodeId,
    pub(super) listener: NodeId,
    /// Key material of the TLS session.
    pub(super) exported: [u8; 32],
}

/// The dialler's handshake message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Handshake {
    /// The purpose of the connection.
    pub(super) kind: Kind,
    /// The dialler's cluster, if known.
    pub(super) cluster: Option<ClusterId>,
}

impl Session<'_> {
    /// Computes the proof of `speaker`, which is "dialler" or "listener".
    pub(super) fn proof(&self, speaker: &str, cluster: &str) -> String {
        let (dialler, listener) = (self.dialler.0.to_be_bytes(), self.listener.0.to_be_bytes());
        let parts = [b"greeting".as_slice(), speaker.as_bytes(), cluster.as_bytes(), &dialler, &listener];
        hex::encode(self.cluster_dir.mac(&[&parts[..], &[&self.exported]].concat()))
    }

    fn verify_proof(&self, speaker: &str, cluster: &str, proof: &str) -> Result<(), HandshakeError> {
        let right = self.proof(speaker, cluster);
        if right.as_bytes().ct_eq(proof.as_bytes()).into() {
            Ok(())
        } else {
            Err(HandshakeError::SecretMismatch)
        }
    }

    /// Performs the handshake as the dialler, and returns the listener's cluster.
    pub(super) async fn dial<S>(
        &self,
        stream: &mut S,
        ours: Handshake,
    ) -> Result<Option<ClusterId>, HandshakeError>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let cluster = format_cluster(ours.cluster);
        let line = format!("trow/1 {} {cluster} {}\n", ours.kind.as_str(), self.proof("dialler", &cluster));
        stream.write_all(line.as_bytes()).await?;
        stream.flush().await?;
        let reply = read_line(stream).await?;
        if let Some(rest) = reply.strip_prefix("no replaced ") {
            return Err(HandshakeError::Replaced(self.read_replacement(rest, &cluster)?));
        }
        if let Some(why) = reply.strip_prefix("no ") {
            return Err(HandshakeError::Rejected(why.to_owned()));
        }
        let words: Vec<&str> = reply.split(' ').collect();
        let ["ok", cluster, proof] = words[..] else { return Err(HandshakeError::Malformed) };
        self.verify_proof("listener", cluster, proof)?;
        check_same_cluster(parse_cluster(cluster)?, ours.cluster)
    }

    /// Parses and verifies the notice that the cluster `old` was replaced.
    fn read_replacement(&self, text: &str, old: &str) -> Result<Replacement, HandshakeError> {
        let (said, proof) = text.rsplit_once(' ').ok_or(HandshakeError::Malformed)?;
        self.verify_proof("replaced", &format!("{old} {said}"), proof)?;
        let (cluster, role) = match said.split_once(' ') {
            Some((cluster, "member")) => (cluster, Role::Member),
            Some((cluster, "lost")) => (cluster, Role::Lost),
            _ => return Err(HandshakeError::Malformed),
        };
        Ok(Replacement { cluster: parse_cluster(cluster)?.ok_or(HandshakeError::Malformed)?, role })
    }

    /// Performs the handshake as the listener, and returns the dialler's message. A rejection is sent to the peer
    /// before it is returned. `role_after` returns the dialler's role if this cluster replaced the given one.
    pub(super) async fn listen<S>(
        &self,
        stream: &mut S,
        ours: Option<ClusterId>,
        role_after: impl Fn(ClusterId) -> Option<Role>,
    ) -> Result<Handshake, HandshakeError>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let mut result = read_line(stream).await.and_then(|line| self.verify_request(&line, ours));
        let reply = match &result {
            &Err(HandshakeError::OtherCluster { theirs, ours }) if let Some(role) = role_after(theirs) => {
                result = Err(HandshakeError::Replaced(Replacement { cluster: ours, role }));
                let said = format!("{ours} {}", if role == Role::Member { "member" } else { "lost" });
                format!("no replaced {said} {}\n", self.proof("replaced", &format!("{theirs} {said}")))
            }
            Ok(_) => {
                format!("ok {} {}\n", format_cluster(ours), self.proof("listener", &format_cluster(ours)))
            }
            Err(HandshakeError::Malformed) => {
                "HTTP/1.1 400 Bad Request\r\nconnection: close\r\n\r\n".to_owned()
            }
            Err(error) => format!("no {error}\n"),
        };
        stream.write_all(reply.as_bytes()).await?;
        stream.flush().await?;
        result
    }

    /// Parses and verifies the dialler's line.
    pub(super) fn verify_request(
        &self,
        line: &str,
        ours: Option<ClusterId>,
    ) -> Result<Handshake, HandshakeError> {
        let words: Vec<&str> = line.split(' ').collect();
        let ["trow/1", kind, cluster, proof] = words[..] else { return Err(HandshakeError::Malformed) };
        self.verify_proof("dialler", cluster, proof)?;
        let kind = Kind::ALL.into_iter().find(|known| known.as_str() == kind);
        let kind = kind.ok_or(HandshakeError::Malformed)?;
        Ok(Handshake { kind, cluster: check_same_cluster(parse_cluster(cluster)?, ours)? })
    }
}

/// Returns `theirs`, unless both cluster IDs are known and differ.
fn check_same_cluster(
    theirs: Option<ClusterId>,
    ours: Option<ClusterId>,
) -> Result<Option<ClusterId>, HandshakeError> {
    match (theirs, ours) {
        (Some(theirs), Some(ours)) if theirs != ours => Err(HandshakeError::OtherCluster { theirs, ours }),
        _ => Ok(theirs),
    }
}

fn format_cluster(cluster: Option<ClusterId>) -> String {
    cluster.map_or_else(|| "-".to_owned(), |cluster| cluster.to_string())
}

fn parse_cluster(text: &str) -> Result<Option<ClusterId>, HandshakeError> {
    if text == "-" {
        return Ok(None);
    }
    ClusterId::from_str(text).map(Some).map_err(|_| HandshakeError::Malformed)
}

/// Reads a line byte by byte, since what follows it belongs to HTTP.
async fn read_line<S: AsyncRead + Unpin>(stream: &mut S) -> Result<String, HandshakeError> {
    let read = async {
        let mut line = Vec::with_capacity(128);
        loop {
            match stream.read_u8().await? {
                b'\n' => return String::from_utf8(line).map_err(|_| HandshakeError::Malformed),
                _ if line.len() == LINE_MAX => return Err(HandshakeError::Malformed),
                byte => line.push(byte),
            }
        }
    };
    tokio::time::timeout(HANDSHAKE_TIMEOUT, read).await.map_err(|_| HandshakeError::Timeout)?
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::directory;

    const A: NodeId = NodeId(1);
    const B: NodeId = NodeId(2);
    const REPLACED: ClusterId = ClusterId(9);

    fn dir() -> (tempfile::TempDir, ClusterDir) {
        let temp = tempfile::tempdir().unwrap();
        let made = directory::create(&temp.path().join("cluster")).unwrap();
        (temp, made)
    }

    async fn greet(
        dialler: (&ClusterDir, [u8; 32], Option<ClusterId>),
        listener: (&ClusterDir, [u8; 32], Option<ClusterId>),
    ) -> (Result<Option<ClusterId>, HandshakeError>, Result<Handshake, HandshakeError>) {
        let (mut near, mut far) = tokio::io::duplex(1024);
        let dial = Session { cluster_dir: dialler.0, dialler: A, listener: B, exported: dialler.1 };
        let listen = Session { cluster_dir: listener.0, dialler: A, listener: B, exported: listener.1 };
        let wanted = Handshake { kind: Kind::Raft, cluster: dialler.2 };
        let role_after = |cluster| (cluster == REPLACED).then_some(Role::Lost);
        tokio::join!(dial.dial(&mut near, wanted), listen.listen(&mut far, listener.2, role_after))
    }

    #[tokio::test]
    async fn same_secret_and_cluster_agree() {
        let (_temp, dir) = dir();
        let cluster = Some(ClusterId(7));
        let (dialled, listened) = greet((&dir, [1; 32], cluster), (&dir, [1; 32], cluster)).await;
        assert_eq!(dialled.unwrap(), cluster);
        assert_eq!(listened.unwrap(), Handshake { kind: Kind::Raft, cluster });
        let (dialled, listened) = greet((&dir, [1; 32], None), (&dir, [1; 32], cluster)).await;
        assert_eq!((dialled.unwrap(), listened.unwrap().cluster), (cluster, None));
    }

    #[tokio::test]
    async fn foreign_cluster_is_told_so() {
        let (_temp, dir) = dir();
        let (one, two) = (Some(ClusterId(1)), Some(ClusterId(2)));
        let (dialled, listened) = greet((&dir, [1; 32], one), (&dir, [1; 32], two)).await;
        assert!(matches!(dialled, Err(HandshakeError::Rejected(_))));
        assert!(matches!(listened, Err(HandshakeError::OtherCluster { .. })));
    }

    #[tokio::test]
    async fn a_node_believes_that_its_cluster_was_replaced_only_with_a_proof() {
        let (_temp, dir) = dir();
        let (dialled, _) = greet((&dir, [1; 32], Some(REPLACED)), (&dir, [1; 32], Some(ClusterId(2)))).await;
        let told = Replacement { cluster: ClusterId(2), role: Role::Lost };
        assert!(matches!(dialled, Err(HandshakeError::Replaced(found)) if found == told));
        let session = Session { cluster_dir: &dir, dialler: A, listener: B, exported: [1; 32] };
        let unproven = format!("{} lost {}", ClusterId(2), "0".repeat(64));
        assert!(matches!(
            session.read_replacement(&unproven, &REPLACED.to_string()),
            Err(HandshakeError::SecretMismatch)
        ));
    }

    #[tokio::test]
    async fn foreign_secret_and_replayed_proof_are_refused() {
        let ((_one, dir), (_two, other)) = (dir(), dir());
        let (dialled, listened) = greet((&dir, [1; 32], None), (&other, [1; 32], None)).await;
        assert!(matches!(dialled, Err(HandshakeError::Rejected(_))));
        assert!(matches!(listened, Err(HandshakeError::SecretMismatch)));
        let (_, listened) = greet((&dir, [1; 32], None), (&dir, [2; 32], None)).await;
        assert!(matches!(listened, Err(HandshakeError::SecretMismatch)));
    }

    #[tokio::test]
    async fn something_else_gets_a_400() {
        let (_temp, dir) = dir();
        let (mut near, mut far) = tokio::io::duplex(1024);
        let session = Session { cluster_dir: &dir, dialler: A, listener: B, exported: [0; 32] };
        near.write_all(b"GET /blob/../../etc/passwd HTTP/1.1\r\n\r\n").await.unwrap();
        assert!(matches!(session.listen(&mut far, None, |_| None).await, Err(HandshakeError::Malformed)));
        drop(far);
        let mut reply = String::new();
        near.read_to_string(&mut reply).await.unwrap();
        assert!(reply.starts_with("HTTP/1.1 400 "), "{reply}");
    }
}
