//! CRC-32C (Castagnoli), the checksum of log records and snapshot chunks. The server also uses it for frames
//! between peers and for backups. The library selects vector instructions at run time.

use crc_fast::{CrcAlgorithm, Digest};

/// The CRC-32C of `bytes`.
pub fn crc32c(bytes: &[u8]) -> u32 {
    crc_fast::crc32_iscsi(bytes)
}

/// The CRC-32C of some earlier bytes followed by `bytes`, where `crc` is the CRC-32C of the earlier bytes.
pub fn crc32c_append(crc: u32, bytes: &[u8]) -> u32 {
    // A finished checksum is the complement of the algorithm's state.
    let mut digest = Digest::new_with_init_state(CrcAlgorithm::Crc32Iscsi, u64::from(!crc));
    digest.update(bytes);
    digest.finalize() as u32
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::Rng;

    fn by_definition(bytes: &[u8]) -> u32 {
        let shift = |crc: u32, _| (crc >> 1) ^ if crc & 1 == 1 { 0x82f6_3b78 } else { 0 };
        !bytes.iter().fold(!0, |crc, byte| (0..8).fold(crc ^ u32::from(*byte), shift))
    }

    /// The library chooses its method by the input's length and address.
    #[test]
    fn checksums_match_the_definition_at_every_length_and_address() {
        assert_eq!(crc32c(b"123456789"), 0xe306_9283);
        let mut rng = Rng::new(1);
        let random = Vec::from_iter((0..70_000).map(|_| rng.below(256) as u8));
        for length in (0..1100).chain((1100..69_000).step_by(4099)) {
            let bytes = &random[rng.below(64) as usize..][..length];
            let (front, back) = bytes.split_at(rng.below(length as u64 + 1) as usize);
            let expected = by_definition(bytes);
            assert_eq!((crc32c(bytes), crc32c_append(crc32c(front), back)), (expected, expected), "{length}");
        }
    }
}
