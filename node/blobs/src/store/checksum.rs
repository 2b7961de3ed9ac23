//! Checksums of a blob's chunks, and the format of the sidecar file that stores them.
//!
//! They are computed when a blob of more than one chunk is written. They allow each chunk to be verified cheaply
//! when it is read, even in a range request.
//!
//! If a sidecar is missing or invalid, the blob is hashed again and the sidecar is rebuilt. Only a valid sidecar
//! can therefore prove that a blob is corrupt.
//!
//! ```text
//! 0   8  magic and version, "TROWCRC" 0x01
//! 8   4  chunk size in bytes, little endian as all that follows
//! 12  4  CRC-32C of everything else in the file
//! 16  8  length of the blob in bytes
//! 24 4n  CRC-32C of each chunk
//! ```

use trow_raft_disk::checksum::{Crc32c, crc32c};

use super::CHUNK;

const MAGIC: &[u8; 8] = b"TROWCRC\x01";
const HEADER: usize = 24;

/// The checksums of one blob.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Checksums {
    length: u64,
    chunks: Vec<u32>,
}

impl Checksums {
    /// Length of the blob in bytes.
    pub(super) fn length(&self) -> u64 {
        self.length
    }

    /// Returns whether `bytes` match the checksum of chunk `index`.
    pub(super) fn matches(&self, index: u64, bytes: &[u8]) -> bool {
        let known = usize::try_from(index).ok().and_then(|index| self.chunks.get(index));
        known.is_some_and(|crc| *crc == crc32c(bytes))
    }

    /// Returns the size of the sidecar for a blob of `length` bytes.
    pub(super) fn encoded_len(length: u64) -> u64 {
        HEADER as u64 + 4 * length.div_ceil(CHUNK as u64)
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(HEADER + 4 * self.chunks.len());
        out.extend_from_slice(MAGIC);
        out.extend_from_slice(&(CHUNK as u32).to_le_bytes());
        out.extend_from_slice(&[0; 4]);
        out.extend_from_slice(&self.length.to_le_bytes());
        for crc in &self.chunks {
            out.extend_from_slice(&crc.to_le_bytes());
        }
        let own = own_crc(&out);
        out[12..16].copy_from_slice(&own.to_le_bytes());
        out
    }

    /// Decodes a sidecar, or returns `None` if it is corrupt.
    pub(super) fn decode(file: &[u8]) -> Option<Checksums> {
        let chunk_size = u32_at(file, 8)?;
        if file.get(..8)? != MAGIC || chunk_size as usize != CHUNK || file.len() < HEADER {
            return None;
        }
        if u32_at(file, 12)? != own_crc(file) {
            return None;
        }
        let length = u64::from_le_bytes(file.get(16..24)?.try_into().ok()?);
        let table = file.get(HEADER..)?;
        if table.len() as u64 != length.div_ceil(CHUNK as u64).checked_mul(4)? {
            return None;
        }
        let chunks = table.as_chunks().0.iter().copied().map(u32::from_le_bytes);
        Some(Checksums { length, chunks: chunks.collect() })
    }
}

fn u32_at(file: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_le_bytes(file.get(at..at + 4)?.try_into().ok()?))
}

/// Computes the CRC of a sidecar, excluding the CRC field itself.
fn own_crc(file: &[u8]) -> u32 {
    crc32c(&[&file[..12], &file[16..]].concat())
}

/// Computes [`Checksums`] incrementally from pieces of any size.
#[derive(Default)]
pub(super) struct ChecksumBuilder {
    length: u64,
    chunks: Vec<u32>,
    current: Crc32c,
}

impl ChecksumBuilder {
    pub(super) fn update(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let into = (self.length % CHUNK as u64) as usize;
            let (now, later) = bytes.split_at(bytes.len().min(CHUNK - into));
            self.current.update(now);
            self.length += now.len() as u64;
            if into + now.len() == CHUNK {
                self.chunks.push(self.current.finish());
            }
            bytes = later;
        }
    }

    pub(super) fn finish(mut self) -> Checksums {
        if !self.length.is_multiple_of(CHUNK as u64) {
            self.chunks.push(self.current.finish());
        }
        Checksums { length: self.length, chunks: self.chunks }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(bytes: &[u8], piece: usize) -> Checksums {
        let mut builder = ChecksumBuilder::default();
        bytes.chunks(piece).for_each(|piece| builder.update(piece));
        builder.finish()
    }

    #[test]
    fn pieces_do_not_matter_and_each_chunk_is_known() {
        for length in [0, 1, CHUNK - 1, CHUNK, CHUNK + 1, 3 * CHUNK] {
            let bytes: Vec<u8> = (0..length).map(|i| (i * 31 % 251) as u8).collect();
            let sums = of(&bytes, 1000);
            assert_eq!(sums, of(&bytes, 3 * CHUNK), "{length} bytes");
            for (index, chunk) in bytes.chunks(CHUNK).enumerate() {
                assert!(sums.matches(index as u64, chunk));
                assert!(!sums.matches(index as u64, &chunk[1..]));
            }
            assert!(!sums.matches(bytes.chunks(CHUNK).count() as u64, b""));
            assert_eq!(Checksums::decode(&sums.encode()), Some(sums));
        }
    }

    /// The examples of RFC 3720, appendix B.4.
    #[test]
    fn the_checksum_is_crc_32c() {
        let rising: Vec<u8> = (0..32).collect();
        for (bytes, crc) in [(&[0; 32][..], 0x8a91_36aa), (&[0xff; 32], 0x62a8_ab43), (&rising, 0x46dd_794e)]
        {
            assert_eq!(of(bytes, 5).chunks, [crc]);
        }
    }

    #[test]
    fn a_sidecar_with_any_flipped_bit_or_missing_byte_is_invalid() {
        let good = of(&vec![7; CHUNK + 5], CHUNK).encode();
        for at in 0..good.len() {
            for bit in 0..8 {
                let mut bad = good.clone();
                bad[at] ^= 1 << bit;
                assert_eq!(Checksums::decode(&bad), None, "bit {bit} of byte {at}");
            }
            assert_eq!(Checksums::decode(&good[..at]), None, "cut at {at}");
        }
        assert_eq!(Checksums::decode(&vec![0; good.len()]), None);
    }
}
