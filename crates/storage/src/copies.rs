//! Gets the intact bytes of a record or a chunk from its copies on the mirrors.
//!
//! Usually one copy is intact. If all copies are corrupt, but in different places, they are merged. At each
//! place where two copies differ, one copy is right, and the checksum tells which.
//!
//! Every candidate that a merge tries could match the checksum by chance, so the number of candidates is
//! bounded.

use crate::disk::DiskFile;
use std::io;
use std::ops::Range;

/// A merge chooses a copy for at most this many places, which leaves 24 of the checksum's 32 bits as proof.
const PLACES_MAX: usize = 8;
/// If two copies differ in at most this many bytes, each run of differing bytes is a place of its own, even
/// beyond `PLACES_MAX`. With so few flipped bits, the same byte is almost never hit in both copies, so the
/// right candidate is among those that are tried.
const FLIPPED_BYTES_MAX: usize = 20;

/// The result of a successful read.
#[derive(Debug)]
pub struct Intact<T> {
    /// The bytes as they were written.
    pub bytes: Vec<u8>,
    /// The result of `decode` for these bytes.
    pub decoded: T,
    /// How many mirrors, from the first on, have a bad copy.
    pub bad_copies: usize,
}

/// Reads `length` bytes, or fewer at the end of the file.
pub fn read(file: &impl DiskFile, offset: u64, length: usize) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; length];
    let count = file.read_at(offset, &mut bytes)?;
    bytes.truncate(count);
    Ok(bytes)
}

/// Returns the first copy that `decode` accepts, or else the result of `merge`. If both fail, the error is
/// the first I/O error, if there was one. An I/O error doesn't prove that the data is lost.
pub fn find_intact<T>(
    copies: impl Iterator<Item = io::Result<Vec<u8>>>,
    decode: impl Fn(&[u8]) -> Option<T>,
    merge: impl FnOnce(&[&[u8]]) -> Option<Vec<u8>>,
) -> Result<Intact<T>, Option<io::Error>> {
    let (mut corrupt, mut failure, mut bad_copies) = (Vec::new(), None, 0);
    for copy in copies {
        match copy {
            Ok(bytes) => match decode(&bytes) {
                Some(decoded) => return Ok(Intact { bytes, decoded, bad_copies }),
                None => corrupt.push(bytes),
            },
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => failure = failure.or(Some(error)),
        }
        bad_copies += 1;
    }
    let merged = merge(&Vec::from_iter(corrupt.iter().map(Vec::as_slice)));
    merged.and_then(|bytes| Some(Intact { decoded: decode(&bytes)?, bytes, bad_copies })).ok_or(failure)
}

/// Combines two of the corrupt copies into the bytes whose CRC-32C is `crc`.
pub fn merge(copies: &[&[u8]], crc: u32) -> Option<Vec<u8>> {
    let mut pairs = (1..copies.len()).flat_map(|second| (0..second).map(move |first| (first, second)));
    pairs.find_map(|(first, second)| merge_pair(copies[first], copies[second], crc))
}

fn merge_pair(one: &[u8], other: &[u8], crc: u32) -> Option<Vec<u8>> {
    if one.len() != other.len() {
        return None;
    }
    let places = differing_places(one, other);
    // Bit `n` of a choice says that place `n` is taken from `other`.
    let candidate = |choice: u32| {
        let mut bytes = one.to_vec();
        for (_, place) in places.iter().enumerate().filter(|(nth, _)| choice & (1 << nth) != 0) {
            bytes[place.clone()].copy_from_slice(&other[place.clone()]);
        }
        bytes
    };
    // A CRC is linear, so each place changes the CRC by a fixed pattern, whatever is chosen for the other
    // places. In Gray code, each choice differs from the previous choice in a single place.
    let first = crate::crc32c(one);
    let changes = Vec::from_iter((0..places.len()).map(|nth| crate::crc32c(&candidate(1 << nth)) ^ first));
    let (mut current, mut matches) = (first, Vec::from_iter((first == crc).then_some(0)));
    for step in 1..1u32 << places.len() {
        current ^= changes[step.trailing_zeros() as usize];
        if current == crc {
            matches.push(step ^ (step >> 1));
        }
    }
    match matches[..] {
        [only] => Some(candidate(only)),
        _ => None,
    }
}

/// The ranges in which two copies differ. If there are too many, the closest ones are joined.
fn differing_places(one: &[u8], other: &[u8]) -> Vec<Range<usize>> {
    let mut runs: Vec<Range<usize>> = Vec::new();
    for at in (0..one.len()).filter(|at| one[*at] != other[*at]) {
        match runs.last_mut() {
            Some(run) if run.end == at => run.end += 1,
            _ => runs.push(at..at + 1),
        }
    }
    if runs.iter().map(Range::len).sum::<usize>() <= FLIPPED_BYTES_MAX {
        return runs;
    }
    // The widest gaps separate the places.
    let mut firsts = Vec::from_iter(1..runs.len());
    firsts.sort_by_key(|nth| std::cmp::Reverse(runs[*nth].start - runs[nth - 1].end));
    firsts.truncate(PLACES_MAX - 1);
    firsts.extend([0, runs.len()]);
    firsts.sort_unstable();
    firsts.windows(2).map(|pair| runs[pair[0]].start..runs[pair[1] - 1].end).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::Rng;

    fn original(rng: &mut Rng) -> (Vec<u8>, u32) {
        let bytes = Vec::from_iter((0..40_000).map(|_| rng.below(4) as u8));
        let crc = crate::crc32c(&bytes);
        (bytes, crc)
    }

    #[test]
    fn flipped_bits_in_different_bytes_are_merged() {
        for flips in 1..=FLIPPED_BYTES_MAX / 2 {
            let mut rng = Rng::new(flips as u64);
            let (bytes, crc) = original(&mut rng);
            let mut copies = [bytes.clone(), bytes.clone()];
            for nth in 0..2 * flips {
                copies[nth % 2][nth * 1_000 + rng.below(900) as usize] ^= 1 << rng.below(8);
            }
            assert_eq!(merge(&[&copies[0], &copies[1]], crc), Some(bytes), "{flips} flips");
        }
    }

    #[test]
    fn different_zeroed_sectors_are_merged() {
        let (bytes, crc) = original(&mut Rng::new(1));
        let mut copies = [bytes.clone(), bytes.clone()];
        for (copy, start) in [(0, 0), (1, 8_192), (0, 16_384), (1, 32_768)] {
            copies[copy][start..start + 4_096].fill(0);
        }
        assert_eq!(merge(&[&bytes[..100], &copies[0], &copies[1]], crc), Some(bytes));
    }

    #[test]
    fn a_byte_that_is_corrupt_in_both_copies_is_not_guessed() {
        let (bytes, crc) = original(&mut Rng::new(1));
        for masks in [[1, 1], [1, 2]] {
            let mut copies = [bytes.clone(), bytes.clone()];
            for (nth, copy) in copies.iter_mut().enumerate() {
                copy[7] ^= masks[nth];
                copy[100 + 100 * nth] ^= 1;
            }
            assert_eq!(merge(&[&copies[0], &copies[1]], crc), None);
        }
    }
}
