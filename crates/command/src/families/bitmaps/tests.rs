//! Compares the bit operations with models that work on one bit at a time.

use super::*;
use base::database::strings::Pages;
use proptest::collection::vec;
use proptest::prelude::*;

/// A string in pages of any size.
#[derive(Debug)]
struct Paged {
    bytes: Vec<u8>,
    page_bytes: usize,
}

impl Pages for Paged {
    fn length(&self) -> usize {
        self.bytes.len()
    }

    fn page_from(&self, offset: usize) -> &[u8] {
        &self.bytes[offset..self.bytes.len().min((offset + 1).next_multiple_of(self.page_bytes))]
    }
}

impl Paged {
    fn bit(&self, at: usize) -> bool {
        self.bytes.get(at / 8).is_some_and(|byte| byte & mask(at) != 0)
    }
}

/// Strings that consist of a few runs of equal bytes.
fn strings(run_bytes_max: usize) -> impl Strategy<Value = Paged> {
    let run = (prop_oneof![Just(0), Just(255), any::<u8>()], prop_oneof![1..4usize, 1..run_bytes_max]);
    (vec(run, 0..8), 1..2000usize).prop_map(|(runs, page_bytes)| Paged {
        bytes: runs.into_iter().flat_map(|(byte, length)| std::iter::repeat_n(byte, length)).collect(),
        page_bytes,
    })
}

proptest! {
    #[test]
    fn count_and_find_match_naive_scan(value in strings(800), ends: [usize; 2], on: bool) {
        prop_assume!(!value.bytes.is_empty());
        let [a, b] = ends.map(|at| at % (8 * value.bytes.len()));
        let (first, last, string) = (a.min(b), a.max(b), StringRef::Paged(&value));
        let ones = (first..=last).filter(|at| value.bit(*at)).count();
        prop_assert_eq!(count_ones(string, first, last), ones as u64);
        prop_assert_eq!(find_bit(string, first, last, on), (first..=last).find(|at| value.bit(*at) == on));
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn operations_match_their_definitions(values in vec(strings(BLOCK_BYTES), 1..5)) {
        use BitOp::*;
        let sources: Vec<_> = values.iter().map(|value| StringRef::Paged(value)).collect();
        let length = sources.iter().map(|source| source.len()).max().unwrap_or(0);
        let ops = [And, Or, Xor, Not, Diff, Diff1, AndOr, One];
        let results = ops.map(|op| Paged { bytes: op.combine(&sources, length), page_bytes: 1 });
        prop_assert!(results.iter().all(|result| result.bytes.len() == length));
        // A step of 7 reaches every byte, and each position within a byte.
        for at in (0..8 * length).step_by(7) {
            let (first, count) = (values[0].bit(at), values.iter().filter(|value| value.bit(at)).count());
            for (op, result) in ops.iter().zip(&results) {
                let expected = match op {
                    And => count == values.len(),
                    Or => count > 0,
                    Xor => count % 2 == 1,
                    Not => !first,
                    Diff => first && count == 1,
                    Diff1 => !first && count > 0,
                    AndOr => first && count > 1,
                    One => count == 1,
                };
                prop_assert_eq!(result.bit(at), expected, "{:?} at {}", op, at);
            }
        }
    }
}
