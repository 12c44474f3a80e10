//! LCS: the longest common subsequence of two strings. The textbook dynamic program is computed for 64 cells
//! at once: Heikki Hyyrö, "Bit-parallel LCS-length computation revisited" (2004).

use crate::args::{integer, is};
use crate::charges::contiguous;
use crate::error::Error;
use crate::execute::Context;
use crate::families::strings::STRING_BYTES_MAX;
use crate::spec::{self, Flags as F, Group, KeyFlags as K, Scope, Spec};
use base::meter::Meter;

/// This family's entries in the command table.
pub(crate) const SPECS: &[Spec] = &[Spec::new(40, "lcs", -3, Group::String, Scope::Keys)
    .flags(&[F::READONLY])
    .keys_at(&[spec::at(1, 1, 1, &[K::RO, K::ACCESS])])
    .docs(
        "7.0.0",
        "O(N*M) for strings of N and M bytes",
        "Finds the longest sequence of bytes that two strings have in common.",
    )
    .handler(lcs)];

/// The options of LCS.
#[derive(Default)]
struct Options {
    length: bool,
    index: bool,
    with_lengths: bool,
    length_min: i64,
}

impl Options {
    fn parse(mut rest: &[&[u8]]) -> Result<Self, Error> {
        let mut options = Self::default();
        loop {
            rest = match rest {
                [] => break,
                [arg, tail @ ..] if is(arg, "len") => {
                    options.length = true;
                    tail
                }
                [arg, tail @ ..] if is(arg, "idx") => {
                    options.index = true;
                    tail
                }
                [arg, tail @ ..] if is(arg, "withmatchlen") => {
                    options.with_lengths = true;
                    tail
                }
                [arg, value, tail @ ..] if is(arg, "minmatchlen") => {
                    options.length_min = integer(value)?.max(0);
                    tail
                }
                _ => return Err(Error::Syntax),
            };
        }
        if options.length && options.index {
            return Err(Error::Other("ERR If you want both the length and indexes, please just use IDX."));
        }
        Ok(options)
    }
}

fn lcs(c: &mut Context<'_>) -> Result<(), Error> {
    let string = |key| {
        c.db.string(key)
            .map(Option::unwrap_or_default)
            .map_err(|_| Error::Other("ERR The specified keys must contain string values"))
    };
    let (a, b) = (string(c.args[1])?, string(c.args[2])?);
    let (a, b) = (&*contiguous(a, c.meter)?, &*contiguous(b, c.meter)?);
    let options = Options::parse(&c.args[3..])?;
    let table = Table::new(a, b, c.meter)?;
    if options.length {
        c.reply.count(u64::from(table.length()));
    } else if options.index {
        let mut matches = table.matches(a, b);
        matches.retain(|found| found.length as i64 >= options.length_min);
        c.reply.map(2);
        c.reply.text("matches");
        c.reply.array(matches.len());
        for found in &matches {
            c.reply.array(if options.with_lengths { 3 } else { 2 });
            for start in [found.in_a, found.in_b] {
                c.reply.array(2);
                c.reply.count(start as u64);
                c.reply.count((start + found.length - 1) as u64);
            }
            if options.with_lengths {
                c.reply.count(found.length as u64);
            }
        }
        c.reply.text("len");
        c.reply.count(u64::from(table.length()));
    } else {
        c.reply.bulk(&table.sequence(a, b));
    }
    Ok(())
}

/// The LCS length for every pair of prefixes, as differences. There is a row for each prefix of `a`, with a
/// bit for each byte of `b`. The bit is clear if appending that byte to the prefix of `b` lengthens the LCS.
struct Table {
    row_words: usize,
    rows: Vec<u64>,
}

/// A contiguous run of bytes common to both strings.
#[derive(Debug, PartialEq, Eq)]
struct Match {
    in_a: usize,
    in_b: usize,
    length: usize,
}

impl Table {
    fn new(a: &[u8], b: &[u8], meter: Meter<'_>) -> Result<Self, Error> {
        const TOO_LARGE: Error =
            Error::Other("ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len");
        // The limit counts four bytes for each cell, as Redis needs. It decides how logs replay.
        let cells = (a.len() + 1).checked_mul(b.len() + 1).ok_or(TOO_LARGE)?;
        if cells > STRING_BYTES_MAX / size_of::<u32>() {
            return Err(TOO_LARGE);
        }
        let (row_words, masks_max) = (b.len().div_ceil(64), a.len().min(256) + 1);
        meter.charge_work((a.len() + 1 + masks_max) * row_words * size_of::<u64>())?;
        // Each byte value of `a` gets a mask of its positions in `b`. All other values share mask 0.
        let (mut mask_of, mut count) = ([0u16; 256], 1);
        for byte in a {
            if mask_of[usize::from(*byte)] == 0 {
                mask_of[usize::from(*byte)] = count;
                count += 1;
            }
        }
        let mask_at = |byte: &u8| usize::from(mask_of[usize::from(*byte)]) * row_words;
        let mut masks = vec![0u64; usize::from(count) * row_words];
        for (column, byte) in b.iter().enumerate() {
            masks[mask_at(byte) + column / 64] |= 1 << (column % 64);
        }
        let mut rows = vec![u64::MAX; (a.len() + 1) * row_words];
        for (row, byte) in a.iter().enumerate() {
            let (above, below) = rows[row * row_words..].split_at_mut(row_words);
            let mut carry = false;
            for ((below, above), mask) in below.iter_mut().zip(&*above).zip(&masks[mask_at(byte)..]) {
                (*below, carry) = above.carrying_add(above & mask, carry);
                *below |= above & !mask;
            }
        }
        Ok(Self { row_words, rows })
    }

    /// Whether the LCS of the prefixes with these lengths is shorter without the last byte of the prefix of
    /// `b`.
    fn needs_last_of_b(&self, in_a: usize, in_b: usize) -> bool {
        self.rows[in_a * self.row_words + (in_b - 1) / 64] >> ((in_b - 1) % 64) & 1 == 0
    }

    fn length(&self) -> u32 {
        self.rows[self.rows.len() - self.row_words..].iter().map(|word| word.count_zeros()).sum()
    }

    /// Backtracks from the ends of both strings and visits the positions of each byte of the subsequence. On
    /// a tie it steps back in `b`, as Redis does.
    fn backtrack(&self, a: &[u8], b: &[u8], mut visit: impl FnMut(usize, usize)) {
        let (mut in_a, mut in_b) = (a.len(), b.len());
        while in_a > 0 && in_b > 0 {
            if a[in_a - 1] == b[in_b - 1] {
                in_a -= 1;
                in_b -= 1;
                visit(in_a, in_b);
            } else if self.needs_last_of_b(in_a, in_b) {
                in_a -= 1;
            } else {
                in_b -= 1;
            }
        }
    }

    fn sequence(&self, a: &[u8], b: &[u8]) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.length() as usize);
        self.backtrack(a, b, |in_a, _| bytes.push(a[in_a]));
        bytes.reverse();
        bytes
    }

    /// The matching runs, from last to first.
    fn matches(&self, a: &[u8], b: &[u8]) -> Vec<Match> {
        let mut runs: Vec<Match> = Vec::new();
        self.backtrack(a, b, |in_a, in_b| match runs.last_mut() {
            Some(run) if run.in_a == in_a + 1 && run.in_b == in_b + 1 => {
                *run = Match { in_a, in_b, length: run.length + 1 };
            }
            _ => runs.push(Match { in_a, in_b, length: 1 }),
        });
        runs
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn oversized_table_is_rejected_before_allocation() {
        let long = vec![b'x'; 1 << 16];
        assert!(Table::new(&long, &long, Meter::NONE).is_err());
    }

    fn is_subsequence(part: &[u8], of: &[u8]) -> bool {
        let mut rest = of.iter();
        part.iter().all(|byte| rest.any(|other| other == byte))
    }

    proptest! {
        #[test]
        fn table_matches_the_textbook_table(a in "[a-d]{0,80}", b in "[b-e]{0,200}|b{0,70}e{0,140}[a-d]{0,9}") {
            let (a, b) = (a.as_bytes(), b.as_bytes());
            let table = Table::new(a, b, Meter::NONE).expect("small");
            let mut lengths = vec![vec![0; b.len() + 1]; a.len() + 1];
            for (i, j) in (1..=a.len()).flat_map(|i| (1..=b.len()).map(move |j| (i, j))) {
                let (above, left) = (lengths[i - 1][j], lengths[i][j - 1]);
                if a[i - 1] == b[j - 1] {
                    lengths[i][j] = lengths[i - 1][j - 1] + 1;
                } else {
                    lengths[i][j] = above.max(left);
                    prop_assert_eq!(table.needs_last_of_b(i, j), above > left);
                }
            }
            prop_assert_eq!(table.length(), lengths[a.len()][b.len()]);
        }

        #[test]
        fn sequence_is_longest_and_equals_the_matches(a in "[abc]{0,12}", b in "[abc]{0,12}") {
            let (a, b) = (a.as_bytes(), b.as_bytes());
            let table = Table::new(a, b, Meter::NONE).expect("small");
            let sequence = table.sequence(a, b);
            prop_assert_eq!(sequence.len(), table.length() as usize);
            prop_assert!(is_subsequence(&sequence, a) && is_subsequence(&sequence, b));
            // No longer one exists: try every subsequence of `a`.
            let longest = (0u32..1 << a.len())
                .map(|chosen| (0..a.len()).filter(|at| chosen >> at & 1 == 1).map(|at| a[at]).collect::<Vec<_>>())
                .filter(|part| is_subsequence(part, b))
                .map(|part| part.len())
                .max();
            prop_assert_eq!(longest, Some(sequence.len()));
            let mut spelled = Vec::new();
            for run in table.matches(a, b).iter().rev() {
                prop_assert_eq!(&a[run.in_a..run.in_a + run.length], &b[run.in_b..run.in_b + run.length]);
                spelled.extend_from_slice(&a[run.in_a..run.in_a + run.length]);
            }
            prop_assert_eq!(spelled, sequence);
        }
    }
}
