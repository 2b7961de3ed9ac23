//! Lets a node prove that it knows an admin token, before the CLI sends it the default token.
//!
//! Each proof is bound to an address, so another server gains nothing by relaying the request to a real node.

use ring::hmac;
use sha2::{Digest as _, Sha256};

use super::admin_token::{AdminHash, AdminToken};

/// Returns the address in the proof for a client on the node's own machine.
pub fn same_machine(port: u16) -> String {
    format!(":{port}")
}

/// Returns the proof that a node with this token gives for `address`.
pub fn expected(token: &str, nonce: &str, address: &str) -> String {
    sign(&Sha256::digest(token).into(), nonce, address)
}

/// Returns a node's proofs for each of its tokens and `addresses`.
pub fn all(tokens: &AdminToken, nonce: &str, addresses: &[String]) -> Vec<String> {
    tokens
        .hashes()
        .iter()
        .flat_map(|key| addresses.iter().map(move |address| sign(key, nonce, address)))
        .collect()
}

fn sign(key: &AdminHash, nonce: &str, address: &str) -> String {
    let message = format!("trow node proof\n{}\n{nonce}", address.to_ascii_lowercase());
    hex::encode(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), message.as_bytes()))
}
