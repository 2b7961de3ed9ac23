//! Ports on loopback that nobody else uses, for tests that run at once in many processes.
//!
//! A [`Ports`] is a block of TCP ports below the kernel's ephemeral range. It stays reserved for as long as the value
//! lives, so that a killed node finds its ports free when it restarts. The reservation is a UDP socket on the block's
//! first port: it excludes other processes and other users, and the kernel releases it if the test is killed.
//!
//! The integration tests of `node` include this file too.

use std::net::{TcpListener, UdpSocket};

use rand::Rng;

/// Ports in a block; room for ten nodes of ten ports each.
const BLOCK: u16 = 100;
const FIRST: u16 = 10_000;
const LAST: u16 = 32_000;

/// A block of ports that are this value's alone among the processes that ask this way.
#[derive(Debug)]
pub struct Ports {
    base: u16,
    _reservation: UdpSocket,
}

impl Ports {
    /// Takes a block.
    ///
    /// # Panics
    /// None is free after many tries.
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

    /// The first port of the block.
    pub fn base(&self) -> u16 {
        self.base
    }

    /// Node `index`'s (from 0) port number `offset` (0 clients, 1 peers, 2 ops, 3 webhook).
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
