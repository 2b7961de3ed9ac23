//! The CRCs used in Trow's file formats.
//!
//! `crc-fast` inlines its kernels into the caller. These wrappers keep them in this crate, which is optimized
//! even in debug builds.

use crc_fast::{CrcAlgorithm, Digest};

/// Returns the CRC-32C of `bytes`.
#[inline(never)]
pub fn crc32c(bytes: &[u8]) -> u32 {
    crc_fast::crc32_iscsi(bytes)
}

/// Returns the CRC-64/NVME of the concatenation of `parts`.
#[inline(never)]
pub fn crc64(parts: &[&[u8]]) -> u64 {
    let mut crc = Digest::new(CrcAlgorithm::Crc64Nvme);
    parts.iter().for_each(|part| crc.update(part));
    crc.finalize()
}

/// An incremental [`crc32c`].
#[derive(Debug)]
pub struct Crc32c(Digest);

impl Default for Crc32c {
    fn default() -> Self {
        Crc32c(Digest::new(CrcAlgorithm::Crc32Iscsi))
    }
}

impl Crc32c {
    /// Appends `bytes` to the input.
    #[inline(never)]
    pub fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    /// Returns the checksum of the input so far, and resets the input.
    pub fn finish(&mut self) -> u32 {
        self.0.finalize_reset() as u32
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_checksums_match_their_published_check_values() {
        assert_eq!(crc32c(b"123456789"), 0xe306_9283);
        assert_eq!(crc64(&[b"1234", b"56789"]), 0xae8b_1486_0a79_9888);
        let mut crc = Crc32c::default();
        for _ in 0..2 {
            crc.update(b"1234");
            crc.update(b"56789");
            assert_eq!(crc.finish(), 0xe306_9283);
        }
    }
}
