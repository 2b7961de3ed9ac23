//! The listener, met with raw frames of HTTP/2.

use std::time::Instant;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::{BOUND, Limits, Server, start};

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const CONTINUATION: u8 = 9;
const END_STREAM: u8 = 1;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;

/// `GET /slow` of `http://x`, in HPACK.
const GET_SLOW: &[u8] = b"\x82\x86\x04\x05/slow\x01\x01x";
/// `GET /`, likewise.
const GET_ROOT: &[u8] = b"\x82\x86\x84\x01\x01x";

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let mut frame = (payload.len() as u32).to_be_bytes()[1..].to_vec();
    frame.extend([kind, flags]);
    frame.extend(stream.to_be_bytes());
    frame.extend_from_slice(payload);
    frame
}

/// A client that has said hello.
async fn hello(server: &Server) -> TcpStream {
    let mut stream = server.connect().await;
    stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
    stream.write_all(&frame(SETTINGS, 0, 0, &[])).await.unwrap();
    stream
}

/// The next frame's kind, flags, stream and payload; none at the connection's end.
async fn next(stream: &mut TcpStream) -> Option<(u8, u8, u32, Vec<u8>)> {
    let read = async {
        let mut head = [0; 9];
        stream.read_exact(&mut head).await.ok()?;
        let mut payload = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
        stream.read_exact(&mut payload).await.ok()?;
        Some((head[3], head[4], u32::from_be_bytes([head[5], head[6], head[7], head[8]]), payload))
    };
    tokio::time::timeout(BOUND, read).await.expect("the server says something in time")
}

/// Reads until the connection ends; the error code of the GOAWAY before that, if one came.
async fn end(stream: &mut TcpStream) -> Option<u32> {
    let mut code = None;
    while let Some((kind, _, _, payload)) = next(stream).await {
        if kind == GOAWAY {
            code = Some(u32::from_be_bytes(payload[4..8].try_into().unwrap()));
        }
    }
    code
}

/// Somebody else is served while this goes on.
async fn others_are_served(server: &Server) {
    let begun = Instant::now();
    let reply = server.ask(b"GET / HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n").await;
    assert!(reply.starts_with("HTTP/1.1 200 "), "{reply}");
    assert!(begun.elapsed().as_secs() < 5, "it took {:?}", begun.elapsed());
}

#[tokio::test]
async fn a_plain_request_over_http2_is_answered() {
    let server = start(Limits::default()).await;
    let mut stream = hello(&server).await;
    stream.write_all(&frame(HEADERS, END_HEADERS | END_STREAM, 1, GET_ROOT)).await.unwrap();
    loop {
        match next(&mut stream).await.expect("the connection stays open") {
            (DATA, _, 1, payload) if !payload.is_empty() => break assert_eq!(payload, b"here"),
            (GOAWAY, ..) => panic!("GOAWAY"),
            _ => {}
        }
    }
}

#[tokio::test]
async fn a_response_with_connection_close_is_delivered_and_ends_only_its_connection() {
    let server = start(Limits::default()).await;
    let mut stream = hello(&server).await;
    let request = frame(HEADERS, END_HEADERS | END_STREAM, 1, b"\x82\x86\x04\x05/last\x01\x01x");
    stream.write_all(&request).await.unwrap();
    let (mut body, mut code) = (Vec::new(), None);
    while body != b"last" || code.is_none() {
        match next(&mut stream).await.expect("the connection stays open") {
            (DATA, _, 1, payload) => body.extend(payload),
            (GOAWAY, _, _, payload) => code = Some(payload[4..8].to_vec()),
            _ => {}
        }
    }
    assert_eq!(code.unwrap(), [0; 4]);
    others_are_served(&server).await;
}

#[tokio::test]
async fn a_burst_of_resets_ends_the_connection() {
    let server = start(Limits::default()).await;
    let mut stream = hello(&server).await;
    let mut burst = Vec::new();
    for n in 0..2000 {
        burst.extend(frame(HEADERS, END_HEADERS | END_STREAM, 2 * n + 1, GET_SLOW));
        burst.extend(frame(RST_STREAM, 0, 2 * n + 1, &8_u32.to_be_bytes()));
    }
    // The server may close before it has read everything.
    let _ = stream.write_all(&burst).await;
    others_are_served(&server).await;
    let code = end(&mut stream).await;
    // ENHANCE_YOUR_CALM; it is lost when the server closes over bytes that it did not read.
    assert!(code.is_none_or(|code| code == 11), "{code:?}");
    others_are_served(&server).await;
}

#[tokio::test]
async fn resets_one_by_one_end_the_connection_too() {
    let server = start(Limits::default()).await;
    let mut stream = hello(&server).await;
    let mut begun = 0;
    'resets: for n in 0..5000_u32 {
        let mut some = frame(HEADERS, END_HEADERS | END_STREAM, 2 * n + 1, GET_SLOW);
        some.extend(frame(PING, 0, 0, &n.to_be_bytes().repeat(2)));
        if stream.write_all(&some).await.is_err() {
            break;
        }
        // When the ping is answered the request has been begun, and is given up one by one.
        loop {
            match next(&mut stream).await {
                Some((PING, ACK, ..)) => break,
                Some((GOAWAY, ..)) | None => break 'resets,
                Some(_) => {}
            }
        }
        begun += 1;
        if stream.write_all(&frame(RST_STREAM, 0, 2 * n + 1, &8_u32.to_be_bytes())).await.is_err() {
            break;
        }
    }
    assert!(begun < 1000, "{begun} requests were begun and given up");
    end(&mut stream).await;
    others_are_served(&server).await;
}

#[tokio::test]
async fn a_head_without_end_ends_the_connection() {
    let server = start(Limits::default()).await;
    // Empty pieces, and pieces that would add up to far more than a head may have.
    for piece in [&b""[..], &[&b"\x00\x01x\x7f\x81\x7c"[..], &[b'y'; 16_000][..]].concat()] {
        let mut stream = hello(&server).await;
        stream.write_all(&frame(HEADERS, END_STREAM, 1, GET_SLOW)).await.unwrap();
        let mut sent = 0_u64;
        let continuation = frame(CONTINUATION, 0, 1, piece);
        while sent < 4096 && stream.write_all(&continuation).await.is_ok() {
            sent += 1;
        }
        others_are_served(&server).await;
        let code = end(&mut stream).await;
        assert!(code != Some(0), "the connection ended without an error");
    }
    others_are_served(&server).await;
}
