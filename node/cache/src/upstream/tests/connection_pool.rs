//! Idle connections that a gateway has silently dropped.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Barrier, watch};

use super::fake::{Fake, manifest, name, registries, tag};
use crate::upstream::HostSettings;

const CONNECTIONS: usize = 4;

#[tokio::test]
async fn after_a_timeout_no_other_idle_connection_is_used() {
    let all_open = Arc::new(Barrier::new(CONNECTIONS));
    let fake = Fake::slow(move |seen| {
        let all_open = all_open.clone();
        Box::pin(async move {
            if seen.path.ends_with("/first") {
                all_open.wait().await;
            }
            manifest("{\"schemaVersion\":2}")
        })
    });
    let fake = fake.await;
    let (gateway, restarts) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), watch::Sender::new(()));
    let endpoint = format!("http://{}", gateway.local_addr().unwrap()).parse().ok();
    let (restart, upstream) = (restarts.clone(), fake.address);
    tokio::spawn(async move {
        while let Ok((mut client, _)) = gateway.accept().await {
            let (mut server, mut restarted) =
                (TcpStream::connect(upstream).await.unwrap(), restarts.subscribe());
            tokio::spawn(async move {
                tokio::select! {
                    biased;
                    _ = restarted.changed() => std::future::pending().await,
                    _ = tokio::io::copy_bidirectional(&mut client, &mut server) => {}
                }
            });
        }
    });
    let registries =
        registries(HostSettings { endpoint, timeout: Duration::from_secs(3), ..fake.settings() });
    let pull = async |reference| registries.manifest(&name("app"), &tag(reference)).await.map(drop);
    assert_eq!(join_all(["first"; CONNECTIONS].map(pull)).await, [const { Ok(()) }; CONNECTIONS]);

    restart.send_replace(());
    assert!(pull("later").await.unwrap_err().is_egress());
    assert_eq!(pull("later").await, Ok(()));
}
