//! The subset of HTTP that `trow bench run` uses.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;

use anyhow::{Context as _, Result, bail};

use crate::Node;
use crate::blobs::{CHUNK, Name};

pub(crate) fn serve(node: &Node, stream: TcpStream) -> Result<()> {
    let (mut from, mut to) = (BufReader::new(&stream), &stream);
    let mut buffer = Vec::new();
    while let Some((request, length)) = read_head(&mut from)? {
        let mut words = request.split(' ');
        let (method, path) = words.next().zip(words.next()).context("a request without a path")?;
        let name = || Name::parse(path.rsplit_once("sha256:").unwrap_or_default().1);
        let reply = match (method, path.contains("/manifests/")) {
            ("POST", _) => format!("HTTP/1.1 202 \r\nlocation: {path}1\r\ncontent-length: 0\r\n\r\n").into(),
            ("PUT", false) => {
                node.blobs.push(node.peers, name()?, length, &mut from, &mut buffer)?;
                node.log.commit(path, &[])?;
                node.blobs.committed(name()?)?;
                head(201, 0)
            }
            ("PUT", true) => {
                let mut manifest = Vec::new();
                from.by_ref().take(length).read_to_end(&mut manifest)?;
                node.log.commit(path, &manifest)?;
                head(201, 0)
            }
            ("GET", true) => with_body(&node.log.manifest(path).context("no such manifest")?),
            ("GET", false) if path == "/metrics" => with_body(metrics(node).as_bytes()),
            ("GET", false) => {
                let mut file = node.blobs.file(name()?)?;
                let length = file.metadata()?.len();
                if length > CHUNK as u64 {
                    to.write_all(&head(200, length))?;
                    crate::blobs::pass(&mut file, length, &mut buffer, |bytes| Ok(to.write_all(bytes)?))?;
                    continue;
                }
                let mut reply = head(200, length);
                file.read_to_end(&mut reply)?;
                reply
            }
            ("DELETE", _) => head(202, 0),
            _ => bail!("`trow bench run` does not ask this: {request}"),
        };
        to.write_all(&reply)?;
    }
    Ok(())
}

/// The first line of a request and the length of its body. None when the client has left.
fn read_head(from: &mut BufReader<&TcpStream>) -> Result<Option<(String, u64)>> {
    let mut lines = from.lines();
    let Some(Ok(request)) = lines.next() else { return Ok(None) };
    let mut length = 0;
    for line in lines {
        let line = line?;
        if line.is_empty() {
            break;
        }
        if let Some(value) = line.strip_prefix("content-length: ") {
            length = value.parse()?;
        }
    }
    Ok(Some((request, length)))
}

fn head(status: u16, length: u64) -> Vec<u8> {
    format!("HTTP/1.1 {status} \r\ncontent-length: {length}\r\n\r\n").into()
}

fn with_body(body: &[u8]) -> Vec<u8> {
    [&head(200, body.len() as u64), body].concat()
}

/// By these `trow bench` counts syncs, and sees when the third copies are there. Nothing is applied here.
fn metrics(node: &Node) -> String {
    format!(
        "trow_raft_log_fsyncs_total {}\ntrow_disk_bytes{{kind=\"blobs\"}} {}\n\
         trow_raft_apply_seconds_total 0\ntrow_raft_applied_entries_total 0\n",
        node.log.syncs(),
        node.blobs.bytes()
    )
}
