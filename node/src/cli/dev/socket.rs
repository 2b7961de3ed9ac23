//! The control socket of `trow dev`: a Unix socket in the data directory that only its owner can use.
//!
//! A connection carries one request and one response, both in JSON.

use std::fs::{File, Permissions};
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{FileTypeExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{UnixListener, UnixStream};
use trow_cli::failure::Failure;

const FILE_NAME: &str = "dev.sock";
const MAX_REQUEST_BYTES: u64 = 64 << 10;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// A response may have to wait for the shutdown of a node.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Action {
    Stop,
    Start,
    Restart,
    /// Queries the nodes' readiness. Fails if one has exited.
    Check,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Request {
    pub(super) action: Action,
    /// Node names. An empty list selects all nodes.
    pub(super) nodes: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct NodeState {
    pub(super) name: String,
    /// The reason that [`Action::Check`] found the node not ready.
    pub(super) not_ready: Option<String>,
}

impl NodeState {
    /// Returns the node's name with the reason that it is not ready.
    pub(super) fn waiting_for(&self) -> Option<String> {
        self.not_ready.as_ref().map(|reason| format!("{}: {reason}", self.name))
    }
}

#[derive(Serialize, Deserialize)]
enum Response {
    Done(Vec<NodeState>),
    Usage(String),
    Failed(String),
}

/// The listening socket, which is deleted when dropped.
pub(super) struct Listener {
    listener: UnixListener,
    path: PathBuf,
}

impl Listener {
    /// Listens in `data_dir`, replacing the socket of a `trow dev` that was killed.
    pub(super) fn bind(data_dir: &Path) -> io::Result<Listener> {
        let path = data_dir.join(FILE_NAME);
        if path.symlink_metadata().is_ok_and(|file| file.file_type().is_socket()) {
            std::fs::remove_file(&path)?;
        }
        let listener = UnixListener::bind(short_path(&File::open(data_dir)?))?;
        std::fs::set_permissions(&path, Permissions::from_mode(0o600))?;
        Ok(Listener { listener, path })
    }

    /// Waits for a connection. Cancel safe.
    pub(super) async fn accept(&self) -> io::Result<Connection> {
        Ok(Connection(self.listener.accept().await?.0))
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.path);
    }
}

/// An accepted connection.
pub(super) struct Connection(UnixStream);

impl Connection {
    pub(super) async fn request(&mut self) -> Result<Request, Failure> {
        let mut bytes = Vec::new();
        let mut limited = (&mut self.0).take(MAX_REQUEST_BYTES);
        // An incomplete request fails to parse.
        let _ = tokio::time::timeout(REQUEST_TIMEOUT, limited.read_to_end(&mut bytes)).await;
        serde_json::from_slice(&bytes).map_err(|error| Failure::Usage(format!("invalid request: {error}")))
    }

    pub(super) async fn respond(mut self, result: Result<Vec<NodeState>, Failure>) {
        let response = match result {
            Ok(states) => Response::Done(states),
            Err(Failure::Usage(why)) => Response::Usage(why),
            Err(failure) => Response::Failed(failure.to_string()),
        };
        let bytes = serde_json::to_vec(&response).expect("a response is JSON");
        // The client may have been interrupted.
        let _ = tokio::time::timeout(REQUEST_TIMEOUT, self.0.write_all(&bytes)).await;
    }
}

/// Sends a request to the `trow dev` that runs in `data_dir`.
pub(super) fn send(data_dir: &Path, request: &Request) -> Result<Vec<NodeState>, Failure> {
    let dir = data_dir.display();
    match exchange(data_dir, request) {
        Ok(Response::Done(states)) => Ok(states),
        Ok(Response::Usage(why)) => Err(Failure::Usage(why)),
        Ok(Response::Failed(why)) => Err(Failure::Failed(why)),
        Err(error) => Err(Failure::Unavailable(match error.kind() {
            ErrorKind::NotFound | ErrorKind::ConnectionRefused => format!(
                "no `trow dev` is running in {dir}, or it is still starting: run `trow dev` first, or name its \
                 directory with --data-dir"
            ),
            ErrorKind::PermissionDenied => {
                format!("the `trow dev` in {dir} belongs to another user: run this command as that user")
            }
            _ => format!("the `trow dev` in {dir} did not respond ({error}): check its terminal"),
        })),
    }
}

fn exchange(data_dir: &Path, request: &Request) -> io::Result<Response> {
    let mut stream = std::os::unix::net::UnixStream::connect(short_path(&File::open(data_dir)?))?;
    stream.set_write_timeout(Some(REQUEST_TIMEOUT))?;
    stream.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
    stream.write_all(&serde_json::to_vec(request)?)?;
    stream.shutdown(std::net::Shutdown::Write)?;
    let mut bytes = Vec::new();
    stream.read_to_end(&mut bytes)?;
    Ok(serde_json::from_slice(&bytes)?)
}

/// Returns the socket's path through its open directory, because a socket address is limited to 107 bytes.
fn short_path(data_dir: &File) -> String {
    format!("/proc/self/fd/{}/{FILE_NAME}", data_dir.as_raw_fd())
}
