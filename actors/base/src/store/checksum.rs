//! The checksum of spilled objects: CRC-64/XZ (the .xz File Format 1.0.4, section 6).
//!
//! The computation uses carry-less multiplication if the processor supports it.

use crc64fast::Digest;

/// The size of one read or write. It is small enough that the data is still in the processor's cache when its checksum is computed.
pub(crate) const STEP_BYTES: usize = 256 << 10;
/// The size of a checksum.
pub(crate) const SUM_BYTES: usize = 8;

/// The checksum of all added bytes.
pub struct Checksum(Digest);

impl Default for Checksum {
    fn default() -> Self {
        Self::new()
    }
}

impl Checksum {
    pub fn new() -> Self {
        Self(Digest::new())
    }

    pub fn add(&mut self, bytes: &[u8]) {
        self.0.write(bytes);
    }

    pub fn sum(&self) -> [u8; SUM_BYTES] {
        self.0.sum64().to_le_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The check value in the catalogue of CRCs (reveng.sourceforge.io/crc-catalogue).
    #[test]
    fn the_checksum_matches_the_specification_in_any_steps() {
        let check = 0x995d_c9bb_df19_39fa_u64.to_le_bytes();
        let mut whole = Checksum::new();
        whole.add(b"123456789");
        assert_eq!(whole.sum(), check);
        let mut parts = Checksum::new();
        for part in b"123456789".chunks(2) {
            parts.add(part);
        }
        assert_eq!(parts.sum(), check);
    }
}
