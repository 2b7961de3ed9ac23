//! Calls between the nodes over persistent TLS connections: a header, the payload, and a one-byte response.

use std::fs;
use std::io::{self, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use anyhow::{Result, bail};
use rustls::pki_types::PrivateKeyDer;
use rustls::{ClientConfig, ClientConnection, RootCertStore, ServerConfig, ServerConnection, StreamOwned};

use crate::blobs::Name;
use crate::{NODES, Node, lock, port};

#[derive(Clone, Copy)]
pub(crate) enum Call {
    Hold,
    Propose,
    Append,
}

type Stream = StreamOwned<ClientConnection, Socket>;

pub(crate) struct Peers {
    root: PathBuf,
    first_port: u16,
    server: Arc<ServerConfig>,
    idle: [Mutex<Vec<Stream>>; NODES],
}

/// A call whose bytes are being sent.
pub(crate) struct Calling<'a> {
    stream: Stream,
    /// It goes out with the first bytes.
    head: Vec<u8>,
    idle: &'a Mutex<Vec<Stream>>,
}

impl Peers {
    /// The others find this node's certificate in `root`.
    pub(crate) fn open(root: &Path, me: usize, first_port: u16) -> Result<&'static Peers> {
        chaos_tests::crypto::install();
        let made = rcgen::generate_simple_self_signed(["localhost".to_owned()])?;
        fs::write(root.join(format!("{me}/certificate")), made.cert.der())?;
        let key = PrivateKeyDer::Pkcs8(made.signing_key.serialize_der().into());
        let server = ServerConfig::builder_with_provider(chaos_tests::crypto::provider().into())
            .with_safe_default_protocol_versions()?
            .with_no_client_auth();
        let server = Arc::new(server.with_single_cert(vec![made.cert.der().clone()], key)?);
        Ok(Box::leak(Box::new(Peers { root: root.to_owned(), first_port, server, idle: Default::default() })))
    }

    pub(crate) fn ask(&self, node: usize, call: Call, bytes: &[u8]) -> Result<()> {
        let mut calling = self.call(node, call, &[0; 32], bytes.len() as u64)?;
        calling.send(bytes)?;
        calling.finish()
    }

    pub(crate) fn call(&self, node: usize, call: Call, name: &[u8; 32], length: u64) -> Result<Calling<'_>> {
        let kept = lock(&self.idle[node]).pop();
        let stream = kept.map_or_else(|| self.dial(node), Ok)?;
        let head = [&[call as u8][..], name, &length.to_be_bytes()].concat();
        Ok(Calling { stream, head, idle: &self.idle[node] })
    }

    fn dial(&self, node: usize) -> Result<Stream> {
        let mut roots = RootCertStore::empty();
        roots.add(fs::read(self.root.join(format!("{node}/certificate")))?.into())?;
        let config = ClientConfig::builder_with_provider(chaos_tests::crypto::provider().into())
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_no_client_auth();
        let tcp = TcpStream::connect((Ipv4Addr::LOCALHOST, port(self.first_port, node) + 1))?;
        tcp.set_nodelay(true)?;
        let mut tls = ClientConnection::new(Arc::new(config), "localhost".try_into()?)?;
        tls.set_buffer_limit(None);
        Ok(StreamOwned::new(tls, Socket::new(tcp)))
    }
}

impl Calling<'_> {
    pub(crate) fn send(&mut self, bytes: &[u8]) -> Result<()> {
        self.stream.conn.writer().write_all(&std::mem::take(&mut self.head))?;
        self.stream.write_all(bytes)?;
        Ok(self.stream.flush()?)
    }

    /// Waits for the answer.
    pub(crate) fn finish(mut self) -> Result<()> {
        self.stream.read_exact(&mut [0])?;
        lock(self.idle).push(self.stream);
        Ok(())
    }
}

pub(crate) fn serve(node: &Node, tcp: TcpStream) -> Result<()> {
    let mut stream = StreamOwned::new(ServerConnection::new(node.peers.server.clone())?, Socket::new(tcp));
    let (mut call, mut name, mut length, mut buffer) = ([0], [0; 32], [0; 8], Vec::new());
    while stream.read_exact(&mut call).is_ok() {
        stream.read_exact(&mut name)?;
        stream.read_exact(&mut length)?;
        let length = u64::from_be_bytes(length);
        if call[0] == Call::Hold as u8 {
            node.blobs.hold(Name(name), length, &mut stream, &mut buffer, |_| Ok(()))?;
        } else {
            buffer.clear();
            Read::by_ref(&mut stream).take(length).read_to_end(&mut buffer)?;
            match call[0] {
                call if call == Call::Propose as u8 => node.log.lead(&buffer)?,
                call if call == Call::Append as u8 => node.log.append(&buffer)?,
                call => bail!("there is no call {call}"),
            }
        }
        stream.write_all(&[1])?;
        stream.flush()?;
    }
    Ok(())
}

/// Reads ahead, since TLS would read in system calls of 4 KiB.
struct Socket(BufReader<TcpStream>);

impl Socket {
    fn new(tcp: TcpStream) -> Socket {
        Socket(BufReader::with_capacity(128 << 10, tcp))
    }
}

impl Read for Socket {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer)
    }
}

impl Write for Socket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.get_mut().write(bytes)
    }

    fn write_vectored(&mut self, pieces: &[io::IoSlice<'_>]) -> io::Result<usize> {
        self.0.get_mut().write_vectored(pieces)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
