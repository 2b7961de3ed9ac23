//! A TCP load balancer with the health checks that the manual recommends outside Kubernetes.
//!
//! It sends new connections to the nodes that pass `/readyz/quorum`, or to the nodes that pass `/readyz` if there are none.
//! It never retries a connection, and leaves existing ones open.

use std::time::Duration;

use anyhow::Result;
use futures::future::join_all;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::client::http;
use crate::process::Node;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// A running load balancer. It stops on drop.
#[derive(Debug)]
pub struct CheckingBalancer {
    eligible: watch::Receiver<Vec<usize>>,
    tasks: JoinSet<()>,
}

impl CheckingBalancer {
    /// Starts checking the client ports of `nodes`, and waits for the first results.
    pub async fn start(nodes: &[Node]) -> Result<Self> {
        let addresses: Vec<String> = nodes.iter().map(|node| node.client.clone()).collect();
        let (results, mut eligible) = watch::channel(Vec::new());
        let mut tasks = JoinSet::new();
        tasks.spawn(async move {
            loop {
                let with_quorum = passing(&addresses, "/readyz/quorum").await;
                results.send_replace(if with_quorum.is_empty() {
                    passing(&addresses, "/readyz").await
                } else {
                    with_quorum
                });
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
        });
        eligible.changed().await?;
        Ok(CheckingBalancer { eligible, tasks })
    }

    /// Returns the indexes of the nodes that receive new connections.
    pub fn eligible(&self) -> Vec<usize> {
        self.eligible.borrow().clone()
    }

    /// Forwards connections to `backends`, which has an address for each node. Returns the address that it listens on.
    pub async fn listen(&mut self, backends: Vec<String>) -> Result<String> {
        let (listener, eligible) = (TcpListener::bind("127.0.0.1:0").await?, self.eligible.clone());
        let address = listener.local_addr()?.to_string();
        self.tasks.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((mut client, _)) = listener.accept().await {
                // A rotation could give each kind of request in a workload the same node.
                let Some(node) =
                    rand::seq::IndexedRandom::choose(&eligible.borrow()[..], &mut rand::rng()).copied()
                else {
                    continue;
                };
                let backend = backends[node].clone();
                connections.spawn(async move {
                    let mut server = TcpStream::connect(backend).await?;
                    client.set_nodelay(true).and(server.set_nodelay(true))?;
                    tokio::io::copy_bidirectional(&mut client, &mut server).await
                });
            }
        });
        Ok(address)
    }
}

async fn passing(addresses: &[String], path: &str) -> Vec<usize> {
    let client = http(CHECK_TIMEOUT);
    let responses =
        join_all(addresses.iter().map(|address| client.get(format!("http://{address}{path}")).send())).await;
    let passed = responses
        .iter()
        .enumerate()
        .filter(|(_, response)| response.as_ref().is_ok_and(|it| it.status() == 200));
    passed.map(|(node, _)| node).collect()
}
