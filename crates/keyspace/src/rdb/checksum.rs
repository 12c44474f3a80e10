//! The CRC-64 that ends Redis's dumps and files, and Sihai's snapshot chunks. The library selects vector
//! instructions at run time.

use crc_fast::{CrcAlgorithm, Digest};

/// The CRC-64 of `bytes`, in Redis's variant.
pub fn crc64(bytes: &[u8]) -> u64 {
    let mut checksum = Checksum::default();
    checksum.update(bytes);
    checksum.finish()
}

/// An incremental `crc64`. Redis's variant begins with zero and has no final step, so the algorithm's whole
/// state is the checksum of the bytes so far.
#[derive(Clone, Copy, Debug, Default)]
pub struct Checksum(u64);

impl Checksum {
    /// Continues after bytes whose `crc64` is `checksum`.
    pub(super) fn resume(checksum: u64) -> Self {
        Self(checksum)
    }

    /// Adds bytes.
    pub fn update(&mut self, bytes: &[u8]) {
        let mut digest = Digest::new_with_init_state(CrcAlgorithm::Crc64Redis, self.0);
        digest.update(bytes);
        self.0 = digest.finalize();
    }

    /// The checksum of all bytes added.
    pub fn finish(self) -> u64 {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::Rng;

    fn by_definition(bytes: &[u8]) -> u64 {
        let shift = |crc: u64, _| (crc >> 1) ^ if crc & 1 == 1 { 0x95ac_9329_ac4b_c9b5 } else { 0 };
        bytes.iter().fold(0, |crc, byte| (0..8).fold(crc ^ u64::from(*byte), shift))
    }

    /// The library chooses its method by the input's length and address.
    #[test]
    fn checksums_match_the_definition_at_every_length_and_address() {
        let mut rng = Rng::new(1);
        let random = Vec::from_iter((0..70_000).map(|_| rng.below(256) as u8));
        for length in (0..1100).chain((1100..69_000).step_by(4099)) {
            let bytes = &random[rng.below(64) as usize..][..length];
            let (front, back) = bytes.split_at(rng.below(length as u64 + 1) as usize);
            let mut resumed = Checksum::resume(crc64(front));
            resumed.update(back);
            let expected = by_definition(bytes);
            assert_eq!((crc64(bytes), resumed.finish()), (expected, expected), "{length}");
        }
    }
}
