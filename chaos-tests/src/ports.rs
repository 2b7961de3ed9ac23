//! Reserves loopback ports for tests that run concurrently in many processes.
//!
//! A [`Ports`] is a block of TCP ports below the kernel's ephemeral range. It stays reserved for as long as the value
//! lives, so that a killed node finds its ports free when it restarts. The reservation is a UDP socket on the block's
//! first port: it excludes other processes and other users, and the kernel releases it if the test is killed.
//!
//! The integration tests of `node` include this file too.

use std::net::{TcpListener, UdpSocket};

use rand::RngExt;

/// The size of a block: ten ports for each of ten nodes.
const BLOCK: u16 = 100;
const FIRST: u16 = 10_000;
const LAST: u16 = 32_000;

/// A block of ports, exclusive among all processes that use this type.
#[derive(Debug)]
pub struct Ports {
    base: u16,
    _reservation: UdpSocket,
}

impl Ports {
    /// Reserves a random free block.
    ///
    /// # Panics
    /// No free block is found in 500 attempts.
    pub fn take() -> Self {
        let random_base = || FIRST + BLOCK * rand::rng().random_range(0..(LAST - FIRST) / BLOCK);
        let found = (0..500).find_map(|_| Self::reserve(random_base()));
        found.unwrap_or_else(|| panic!("no block of {BLOCK} free ports between {FIRST} and {LAST}"))
    }

    /// Reserves the block that starts at `base`, unless it is reserved or in use.
    fn reserve(base: u16) -> Option<Self> {
        let reservation = UdpSocket::bind(("127.0.0.1", base)).ok()?;
        let free = (base..base + BLOCK)
            .step_by(10)
            .all(|port| (0..4).all(|offset| TcpListener::bind(("127.0.0.1", port + offset)).is_ok()));
        free.then_some(Ports { base, _reservation: reservation })
    }

    /// Returns the first port of the block.
    pub fn base(&self) -> u16 {
        self.base
    }

    /// Returns a port of the node at `index`. `offset` selects the listener: 0 client, 1 peer, 2 ops, 3 webhook.
    pub fn of(&self, index: usize, offset: u16) -> u16 {
        self.base + 10 * index as u16 + offset
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_stays_reserved_while_nothing_listens_on_it() {
        let ports = Ports::take();
        assert!(Ports::reserve(ports.base()).is_none());
    }
}
