//! Real S3 servers on loopback, each with one bucket.

use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result};
use object_store::aws::{AmazonS3, AmazonS3Builder, AwsAuthorizer, AwsCredential};
use object_store::client::{HttpConnector as _, HttpRequestBody, ReqwestConnector};
use object_store::{ClientOptions, ObjectStoreExt as _};

use crate::ports::Ports;
use crate::require;
use crate::tool::Tool;
use crate::wait::until;

/// The name of the bucket.
pub const BUCKET: &str = "backups";
/// The credentials, in the format that Garage requires.
const KEY_ID: &str = "GK111111111111111111111111";
const SECRET: &str = "2222222222222222222222222222222222222222222222222222222222222222";
const START_TIMEOUT: Duration = Duration::from_secs(90);

/// An implementation of S3.
#[derive(Clone, Copy, Debug)]
pub enum Server {
    /// MinIO. Its bucket has versioning and Object Lock.
    Minio,
    /// Garage, which ignores conditional writes.
    Garage,
}

/// A running server. It is killed when this is dropped.
#[derive(Debug)]
pub struct S3 {
    /// The listen address, `host:port`.
    pub address: String,
    /// A client for the bucket.
    pub bucket: AmazonS3,
    process: Child,
    _ports: Ports,
}

impl S3 {
    /// Starts a server with its data below `dir`. Returns `None` if it is not installed.
    pub async fn start(server: Server, dir: &Path) -> Result<Option<S3>> {
        S3::at("127.0.0.1", server, dir).await
    }

    /// Like [`S3::start`], but listens on the IP address `host`.
    pub async fn at(host: &str, server: Server, dir: &Path) -> Result<Option<S3>> {
        let name = format!("{server:?}").to_lowercase();
        let Some(program) = require::installed_tool(&name, "run .ci/tools") else { return Ok(None) };
        let (tool, ports) = (Tool::new(&name, dir)?.program(&program), Ports::take());
        let address = format!("{host}:{}", ports.of(0, 0));
        let mut command = Command::new(program);
        command.env_clear().env("HOME", tool.home()).current_dir(tool.home());
        match server {
            Server::Minio => {
                std::fs::create_dir_all(tool.home().join("data"))?;
                command.args(["server", "--address", &address, "data"]);
                command.envs([("MINIO_ROOT_USER", KEY_ID), ("MINIO_ROOT_PASSWORD", SECRET)]);
                command.envs([("MINIO_UPDATE", "off"), ("MINIO_BROWSER", "off")]);
            }
            Server::Garage => {
                let rpc = format!("127.0.0.1:{}", ports.of(0, 1));
                let config = format!(
                    "metadata_dir = 'meta'\ndata_dir = 'data'\nreplication_factor = 1\nrpc_bind_addr = '{rpc}'\n\
                     rpc_public_addr = '{rpc}'\nrpc_secret = '{SECRET}'\n\
                     [s3_api]\ns3_region = 'us-east-1'\napi_bind_addr = '{address}'\n"
                );
                std::fs::write(tool.home().join("garage.toml"), config)?;
                command.args(["-c", "garage.toml", "server"]);
            }
        }
        crate::crypto::install();
        let client =
            variables(&address).into_iter().try_fold(AmazonS3Builder::new(), |client, (name, value)| {
                anyhow::Ok(client.with_config(name.to_lowercase().parse()?, value))
            })?;
        let options = ClientOptions::new()
            .with_allow_http(true)
            .with_no_system_certificates(true)
            .with_proxy_url(crate::tool::NOWHERE)
            .with_proxy_excludes(host);
        let bucket = client.with_bucket_name(BUCKET).with_client_options(options.clone()).build()?;
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        let process =
            command.process_group(crate::cleanup::group()).spawn().context("start the S3 server")?;
        let s3 = S3 { address, bucket, process, _ports: ports };
        match server {
            Server::Minio => set_up_minio(&s3.address, &options).await?,
            Server::Garage => set_up_garage(&tool.with(&["-c", "garage.toml"])).await?,
        }
        let is_ready = async || Ok(s3.bucket.put(&"ready".into(), "x".into()).await.map(|_| true)?);
        until("the bucket accepts writes", START_TIMEOUT, is_ready).await?;
        Ok(Some(s3))
    }
}

/// Returns the variables that make a client use the server at `address`.
pub fn variables(address: &str) -> [(&'static str, String); 3] {
    [
        ("AWS_ENDPOINT_URL", format!("http://{address}")),
        ("AWS_ACCESS_KEY_ID", KEY_ID.to_owned()),
        ("AWS_SECRET_ACCESS_KEY", SECRET.to_owned()),
    ]
}

/// Creates the bucket. Object Lock also enables versioning.
async fn set_up_minio(address: &str, options: &ClientOptions) -> Result<()> {
    let client = ReqwestConnector::default().connect(options)?;
    let key = AwsCredential { key_id: KEY_ID.to_owned(), secret_key: SECRET.to_owned(), token: None };
    let create = async || {
        let mut request = hyper::Request::put(format!("http://{address}/{BUCKET}"))
            .header("x-amz-bucket-object-lock-enabled", "true")
            .body(HttpRequestBody::empty())?;
        AwsAuthorizer::new(&key, "s3", "us-east-1").try_authorize(&mut request, None)?;
        Ok(client.execute(request).await?.status().is_success())
    };
    until("MinIO creates the bucket", START_TIMEOUT, create).await.map(drop)
}

async fn set_up_garage(garage: &Tool) -> Result<()> {
    until("Garage responds", START_TIMEOUT, async || garage.run(&["status"]).await.map(|_| true)).await?;
    let id = garage.run(&["node", "id", "-q"]).await?;
    garage.run(&["layout", "assign", "-z", "a", "-c", "10G", id.get(..16).context("no node ID")?]).await?;
    garage.run(&["layout", "apply", "--version", "1"]).await?;
    garage.run(&["key", "import", "--yes", KEY_ID, SECRET]).await?;
    garage.run(&["bucket", "create", BUCKET]).await?;
    garage.run(&["bucket", "allow", "--read", "--write", BUCKET, "--key", KEY_ID]).await.map(drop)
}

impl Drop for S3 {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
