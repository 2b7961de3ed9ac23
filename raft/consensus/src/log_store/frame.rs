//! The checksummed frames of the write-ahead log.
//!
//! Frames are page-aligned, so a torn write cannot affect an earlier frame. A frame consists of its turn
//! (8 bytes), its length (4 bytes), the content and a CRC-64 (8 bytes), all big-endian. The CRC also covers
//! the frame's offset and a secret, so that the bytes of a manifest cannot be mistaken for a frame.

use std::ops::Range;

use bytes::{Buf as _, BufMut as _};
use trow_raft_disk::checksum::crc64;

pub(crate) const PAGE: usize = 4 << 10;
/// The size of the header before the content, in bytes.
pub(super) const HEADER_LEN: usize = 12;
const CRC_LEN: usize = 8;
/// The header bits that contain the length.
const LENGTH_BITS: Range<usize> = 64..96;
/// The polynomial of CRC-64/NVME, reflected.
const POLYNOMIAL: u64 = 0x9a6c_9329_ac4b_c9b5;

/// Returns the size on disk of a frame with this content.
pub(super) fn size(content: &[u8]) -> usize {
    (HEADER_LEN + content.len() + CRC_LEN).next_multiple_of(PAGE)
}

/// Encodes a frame for offset `at`, padded to whole pages.
pub(super) fn encode(secret: u64, turn: u64, at: usize, content: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(size(content));
    bytes.put_u64(turn);
    bytes.put_u32(content.len() as u32);
    bytes.put_slice(content);
    bytes.put_u64(checksum(secret, at, &bytes));
    bytes.resize(size(content), 0);
    bytes
}

/// Returns the turn and content of the frame at offset `at`, if it is intact.
pub(super) fn decode(secret: u64, file: &[u8], at: usize) -> Option<(u64, &[u8])> {
    let (covered, stored) = split(file, at)?;
    (stored == checksum(secret, at, covered)).then_some((claimed_turn(file, at)?, &covered[HEADER_LEN..]))
}

/// Returns the turn field at `at` without verifying the frame.
pub(super) fn claimed_turn(file: &[u8], at: usize) -> Option<u64> {
    file.get(at..)?.try_get_u64().ok()
}

/// Corrects the frame at `at` if exactly one of its bits is flipped, and returns whether it did.
///
/// A frame has fewer than 2^23 bits and the CRC has 64, so the probability of mistaking other corruption for a
/// flipped bit is below 2^-41.
pub(super) fn correct(secret: u64, file: &mut [u8], at: usize) -> bool {
    if at >= file.len() || decode(secret, file, at).is_some() {
        return false;
    }
    // A corrupt length also changes where the CRC is read, so the length bits are tried individually.
    flipped_bit(secret, file, at).into_iter().chain(LENGTH_BITS).any(|bit| {
        file[at + bit / 8] ^= 1 << (bit % 8);
        let is_intact = decode(secret, file, at).is_some();
        if !is_intact {
            file[at + bit / 8] ^= 1 << (bit % 8);
        }
        is_intact
    })
}

/// Returns the single bit that would explain the frame's CRC mismatch. A CRC is linear, so the mismatch
/// depends only on that bit's distance from the end.
fn flipped_bit(secret: u64, file: &[u8], at: usize) -> Option<usize> {
    let (covered, stored) = split(file, at)?;
    let (mismatch, bits) = (stored ^ checksum(secret, at, covered), covered.len() * 8);
    if mismatch.is_power_of_two() {
        let bit = mismatch.trailing_zeros() as usize;
        return Some(bits + (CRC_LEN - 1 - bit / 8) * 8 + bit % 8);
    }
    let mut register = 1_u64;
    (0..bits).rev().find(|_| {
        register = (register >> 1) ^ ((register & 1) * POLYNOMIAL);
        register == mismatch
    })
}

/// Returns the bytes that the CRC covers, and the stored CRC.
fn split(file: &[u8], at: usize) -> Option<(&[u8], u64)> {
    let length = file.get(at + 8..)?.try_get_u32().ok()? as usize;
    let (covered, mut rest) = file[at..].split_at_checked(HEADER_LEN.checked_add(length)?)?;
    Some((covered, rest.try_get_u64().ok()?))
}

fn checksum(secret: u64, at: usize, bytes: &[u8]) -> u64 {
    crc64(&[&secret.to_be_bytes(), &(at as u64).to_be_bytes(), bytes])
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONTENT: &[u8] = b"the content of a record";

    #[test]
    fn every_single_flipped_bit_is_corrected() {
        let intact = encode(7, 3, 0, CONTENT);
        for bit in 0..(HEADER_LEN + CONTENT.len() + CRC_LEN) * 8 {
            let mut file = intact.clone();
            file[bit / 8] ^= 1 << (bit % 8);
            assert!(correct(7, &mut file, 0) && file == intact, "bit {bit}");
        }
    }

    #[test]
    fn two_flipped_bits_are_left_as_they_are() {
        for (first, second) in [(0, 1), (9, 20), (15, 40)] {
            let mut corrupt = encode(7, 3, 0, CONTENT);
            corrupt[first] ^= 1;
            corrupt[second] ^= 4;
            let mut file = corrupt.clone();
            assert!(!correct(7, &mut file, 0) && file == corrupt, "bytes {first} and {second}");
        }
    }
}
