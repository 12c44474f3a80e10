use super::{BLOCK_BYTES, BUFFER_BYTES_MAX, DirectWriter, Outcome};
use crate::disk::{RealDisk, RealFile};
use base::Rng;
use std::fs::File;
use std::path::Path;
use storage::{Disk, DiskFile};

/// The bytes of a recycled segment.
const STALE: u8 = 0xee;
const END_MARK_BYTES: usize = 64;

/// A segment with a direct writer. Where the file system has no direct I/O, the writer gets an ordinary
/// descriptor, so that its handling of blocks is still tested.
fn segment(dir: &Path, length: usize) -> RealFile {
    std::fs::write(dir.join("segment"), vec![STALE; length]).unwrap();
    let file = RealDisk::new(dir).open_for_batches("segment").unwrap();
    file.direct().get_or_insert_with(|| DirectWriter::new(file.file.try_clone().unwrap()));
    file
}

fn read(file: &RealFile, offset: usize, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    let count = file.read_at(offset as u64, &mut bytes).unwrap();
    bytes.truncate(count);
    bytes
}

/// Calls `write` with a copy of `bytes` whose address equals `position` modulo the block size.
fn with_address<T>(bytes: &[u8], position: usize, write: impl FnOnce(&[u8]) -> T) -> T {
    let mut memory = vec![0; bytes.len() + BLOCK_BYTES];
    let lead = position.wrapping_sub(memory.as_ptr().addr()) % BLOCK_BYTES;
    memory[lead..][..bytes.len()].copy_from_slice(bytes);
    write(&memory[lead..][..bytes.len()])
}

#[test]
fn a_long_batch_is_written_directly_only_if_it_is_aligned() {
    let dir = crate::test_dir("direct-long");
    let file = segment(&dir, 2 * BUFFER_BYTES_MAX);
    let batch = Vec::from_iter((0..BUFFER_BYTES_MAX + 100).map(|at| (at % 251) as u8));
    let write =
        |offset: usize, batch: &[u8]| file.direct().as_mut().unwrap().write(offset as u64, batch).unwrap();
    assert_eq!(with_address(&batch, 16, |batch| write(8, batch)), Outcome::Unsuitable);
    assert_eq!(with_address(&batch, 8, |batch| write(8, batch)), Outcome::Durable);
    assert_eq!(write(8 + batch.len(), b"next"), Outcome::Durable);
    assert!(read(&file, 0, batch.len() + 13) == [&[STALE; 8][..], &batch, b"next\0"].concat());
    std::fs::remove_dir_all(dir).unwrap();
}

#[test]
fn batches_change_no_earlier_byte_and_readers_see_them() {
    let dir = crate::test_dir("direct");
    for seed in 0..6 {
        let mut rng = Rng::new(seed);
        // The length of a segment needn't be a multiple of the block size.
        let length = [20_000, 1 << 16, 8 * BUFFER_BYTES_MAX + 8][seed as usize % 3];
        let file = segment(&dir, length);
        let random = Vec::from_iter((0..length).map(|_| rng.between(1, 200) as u8));
        let mut model = random[..1000].to_vec();
        file.write_at(0, &model).unwrap();
        while model.len() + END_MARK_BYTES < length {
            let (offset, left) = (model.len(), length - model.len() - END_MARK_BYTES);
            let counted = match rng.below(10) {
                0 => BLOCK_BYTES - offset % BLOCK_BYTES,
                1 => rng.between(1, length as u64 / 3) as usize,
                2 => (BUFFER_BYTES_MAX - offset % BLOCK_BYTES - 8) % (length / 2),
                _ => rng.between(1, 1500) as usize,
            };
            let counted = counted.min(left);
            // The next batch overwrites the end mark, and the zeros that sometimes follow the mark.
            let zeros = if rng.below(5) == 0 { rng.below(9000) as usize } else { 0 };
            let mut batch = random[length - counted - END_MARK_BYTES..].to_vec();
            batch.resize(batch.len() + zeros.min(left - counted), 0);
            let misalignment = if rng.below(5) == 0 { 8 } else { 0 };
            with_address(&batch, offset + misalignment, |batch| file.write_batch(offset as u64, batch))
                .unwrap();
            if rng.below(2) == 0 {
                assert!(read(&file, offset, batch.len()) == batch, "seed {seed}, offset {offset}");
            }
            model.extend_from_slice(&batch[..counted]);
            if rng.below(8) == 0 {
                // The repair of a corrupt record writes through the page cache.
                let at = model.len() - 1 - rng.below(100) as usize;
                model[at] ^= 1;
                file.write_at(at as u64, &model[at..=at]).unwrap();
            }
        }
        assert!(read(&file, 0, model.len()) == model, "seed {seed}");
        assert_eq!(file.len().unwrap(), length as u64);
        assert!(file.direct().is_some(), "every transfer was aligned");
    }
    std::fs::remove_dir_all(dir).unwrap();
}

#[test]
fn only_the_rest_of_the_last_block_is_zeroed() {
    let dir = crate::test_dir("direct-rest");
    let file = segment(&dir, 2 * BLOCK_BYTES);
    file.write_batch(2, &[7; 100]).unwrap();
    file.write_batch(4, &[8; 2]).unwrap();
    let expected = [&[STALE, STALE, 7, 7, 8, 8][..], &[0; BLOCK_BYTES - 6], &[STALE; BLOCK_BYTES]].concat();
    assert_eq!(read(&file, 0, 3 * BLOCK_BYTES), expected);
    std::fs::remove_dir_all(dir).unwrap();
}

#[test]
fn a_failed_direct_write_is_reported_and_not_retried() {
    let dir = crate::test_dir("direct-failure");
    let file = segment(&dir, BLOCK_BYTES);
    *file.direct() = Some(DirectWriter::new(File::open(dir.join("segment")).unwrap()));
    file.write_batch(8, b"batch").expect_err("the descriptor is read-only");
    assert_eq!(read(&file, 0, BLOCK_BYTES), [STALE; BLOCK_BYTES]);
    std::fs::remove_dir_all(dir).unwrap();
}

#[test]
fn a_refused_batch_is_left_to_the_page_cache() {
    let dir = crate::test_dir("direct-refusal");
    let file = segment(&dir, BLOCK_BYTES);
    // The kernel rejects an offset beyond `i64::MAX` with the same error as a misaligned transfer.
    file.direct().as_mut().unwrap().file_bytes = u64::MAX;
    file.write_batch(1 << 63, b"batch").expect_err("the page cache rejects the offset too");
    assert!(file.direct().is_none());
    file.write_batch(1, b"a").unwrap();
    assert_eq!(read(&file, 0, 3), [STALE, b'a', STALE]);
    std::fs::remove_dir_all(dir).unwrap();
}
