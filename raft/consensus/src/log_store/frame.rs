//! The checksummed frames of the write-ahead file.
//!
//! A frame begins a page, so that a torn write touches no earlier one. It has its turn in 8 bytes, its length in 4, the
//! content, and a CRC-64 in 8, all big-endian. The CRC also covers the frame's offset and a secret, so that the bytes of a
//! manifest cannot pass for a frame.

use std::ops::Range;

use bytes::{Buf as _, BufMut as _};
use trow_raft_disk::checksum::crc64;

pub(crate) const PAGE: usize = 4 << 10;
/// Bytes before and after the content.
pub(super) const HEAD: usize = 12;
const CRC: usize = 8;
/// The bits of the head that hold the length.
const LENGTH_BITS: Range<usize> = 64..96;
/// The polynomial of CRC-64/NVME, reflected.
const POLYNOMIAL: u64 = 0x9a6c_9329_ac4b_c9b5;

/// The bytes that a frame with this content takes in the file.
pub(super) fn size(content: &[u8]) -> usize {
    (HEAD + content.len() + CRC).next_multiple_of(PAGE)
}

/// The pages of a frame that is written at offset `at`.
pub(super) fn encode(secret: u64, turn: u64, at: usize, content: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(size(content));
    bytes.put_u64(turn);
    bytes.put_u32(content.len() as u32);
    bytes.put_slice(content);
    bytes.put_u64(checksum(secret, at, &bytes));
    bytes.resize(size(content), 0);
    bytes
}

/// The turn and the content of the frame at offset `at`, if an intact one is there.
pub(super) fn decode(secret: u64, file: &[u8], at: usize) -> Option<(u64, &[u8])> {
    let (covered, stored) = split(file, at)?;
    (stored == checksum(secret, at, covered)).then_some((claimed_turn(file, at)?, &covered[HEAD..]))
}

/// The turn that the bytes at `at` claim, whether or not they are an intact frame.
pub(super) fn claimed_turn(file: &[u8], at: usize) -> Option<u64> {
    file.get(at..)?.try_get_u64().ok()
}

/// Corrects the frame at `at` if exactly one of its bits is flipped, and returns whether it did.
///
/// A frame has fewer than 2^23 bits and the CRC has 64, so other damage passes for a flipped bit less than once in 2^41.
pub(super) fn correct(secret: u64, file: &mut [u8], at: usize) -> bool {
    if at >= file.len() || decode(secret, file, at).is_some() {
        return false;
    }
    // A wrong length also moves the CRC, so those bits are tried one by one.
    flipped_bit(secret, file, at).into_iter().chain(LENGTH_BITS).any(|bit| {
        file[at + bit / 8] ^= 1 << (bit % 8);
        let is_intact = decode(secret, file, at).is_some();
        if !is_intact {
            file[at + bit / 8] ^= 1 << (bit % 8);
        }
        is_intact
    })
}

/// The single bit that would explain the frame's CRC mismatch. A CRC is linear, so the mismatch depends only on how far
/// that bit is from the end.
fn flipped_bit(secret: u64, file: &[u8], at: usize) -> Option<usize> {
    let (covered, stored) = split(file, at)?;
    let (mismatch, bits) = (stored ^ checksum(secret, at, covered), covered.len() * 8);
    if mismatch.is_power_of_two() {
        let bit = mismatch.trailing_zeros() as usize;
        return Some(bits + (CRC - 1 - bit / 8) * 8 + bit % 8);
    }
    let mut register = 1_u64;
    (0..bits).rev().find(|_| {
        register = (register >> 1) ^ ((register & 1) * POLYNOMIAL);
        register == mismatch
    })
}

/// The bytes that the CRC covers, and the stored CRC.
fn split(file: &[u8], at: usize) -> Option<(&[u8], u64)> {
    let length = file.get(at + 8..)?.try_get_u32().ok()? as usize;
    let (covered, mut rest) = file[at..].split_at_checked(HEAD.checked_add(length)?)?;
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
        for bit in 0..(HEAD + CONTENT.len() + CRC) * 8 {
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
