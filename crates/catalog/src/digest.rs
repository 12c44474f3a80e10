//! The hash by which replicas' states are compared.

/// The 64-bit FNV-1a hash of `bytes`, with `seed` mixed into its offset basis. The hash is good enough
/// against accidental collisions, but not against deliberate collisions.
pub fn fnv1a(seed: u64, bytes: &[u8]) -> u64 {
    const OFFSET_BASIS: u64 = 0xcbf2_9ce4_8422_2325;
    const PRIME: u64 = 0x0100_0000_01b3;
    bytes.iter().fold(seed ^ OFFSET_BASIS, |hash, &byte| (hash ^ u64::from(byte)).wrapping_mul(PRIME))
}
