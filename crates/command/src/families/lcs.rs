//! LCS: the longest common subsequence of two strings, by the textbook dynamic program.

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

/// The LCS length for every pair of prefixes.
struct Table {
    width: usize,
    lengths: Vec<u32>,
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
        let width = b.len() + 1;
        let cells = (a.len() + 1).checked_mul(width).ok_or(TOO_LARGE)?;
        if cells > STRING_BYTES_MAX / size_of::<u32>() {
            return Err(TOO_LARGE);
        }
        meter.charge_work(cells * size_of::<u32>())?;
        let mut lengths = vec![0; cells];
        for (row, byte) in a.iter().enumerate() {
            let (above, below) = lengths[row * width..(row + 2) * width].split_at_mut(width);
            for (column, other) in b.iter().enumerate() {
                below[column + 1] =
                    if byte == other { above[column] + 1 } else { above[column + 1].max(below[column]) };
            }
        }
        Ok(Self { width, lengths })
    }

    fn at(&self, in_a: usize, in_b: usize) -> u32 {
        self.lengths[in_a * self.width + in_b]
    }

    fn length(&self) -> u32 {
        self.lengths[self.lengths.len() - 1]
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
            } else if self.at(in_a - 1, in_b) > self.at(in_a, in_b - 1) {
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
