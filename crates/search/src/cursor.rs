//! The rows of an aggregation `WITHCURSOR`, which the gateway keeps and hands out in pages. All rows are
//! computed at once, so all pages show the same moment.

use crate::args::{Args, bad_value, count, unknown_option};
use crate::error::Result;
use crate::info::entry;
use crate::reply::{write_head, write_tail};
use base::Duration;
use bytes::{Buf, Bytes};
use resp::{Frame, Protocol, Writer};

/// The default and the maximum of `MAXIDLE`, as in Redis.
const IDLE_MAX: Duration = Duration::from_secs(300);

/// The options of `WITHCURSOR`.
#[derive(Clone, Copy, Debug)]
pub struct CursorOptions {
    /// The number of rows in a page.
    pub count: usize,
    /// How long the cursor lasts without a read.
    pub idle_max: Duration,
}

/// The rows of a cursor that haven't been sent yet.
#[derive(Debug)]
pub struct Pages {
    total: u64,
    /// The rows, encoded one after the other in RESP2.
    rows: Bytes,
    len: usize,
}

impl CursorOptions {
    pub(crate) fn parse(args: &mut Args<'_>) -> Result<Self> {
        Self { count: 1000, idle_max: IDLE_MAX }.change(args)
    }

    /// These options, overridden by the arguments of `FT.CURSOR READ`.
    pub fn with(self, args: &[&[u8]]) -> Result<Self> {
        let mut args = Args(args);
        let options = self.change(&mut args)?;
        args.keyword().map_or(Ok(options), |other| Err(unknown_option(&other, &[])))
    }

    fn change(mut self, args: &mut Args<'_>) -> Result<Self> {
        loop {
            if args.eat("COUNT") {
                self.count = positive(args.value("COUNT")?, "COUNT")?;
            } else if args.eat("MAXIDLE") {
                self.idle_max =
                    Duration::from_millis(positive(args.value("MAXIDLE")?, "MAXIDLE")? as u64).min(IDLE_MAX);
            } else {
                return Ok(self);
            }
        }
    }
}

impl Pages {
    /// The rows of a task's output; `None` if the output is an error.
    pub fn of(output: &Bytes) -> Option<Self> {
        let mut lines = output.strip_prefix(b"*")?.splitn(3, |byte| *byte == b'\n');
        let number = |line: &[u8]| count(line.trim_ascii(), "").ok();
        let (elements, total) = (number(lines.next()?)?, number(lines.next()?.get(1..)?)?);
        Some(Self { total: total as u64, rows: output.slice_ref(lines.next()?), len: elements - 1 })
    }

    /// Whether rows are left after a page of `count` rows.
    pub fn outlast(&self, count: usize) -> bool {
        self.len > count
    }

    /// Writes and removes the next page. The reply has the cursor's `id`, or 0 after the last page.
    pub fn write_next(&mut self, count: usize, id: u64, to: &mut Writer<'_>) {
        let count = count.min(self.len);
        self.len -= count;
        to.array(2);
        write_head(self.total, (count, 1), to);
        for _ in 0..count {
            let (row, length) = Frame::parse(&self.rows).ok().flatten().expect("a task has written it");
            match (to.protocol(), row.elements()) {
                (Protocol::Resp3, Some(fields)) => {
                    to.map(2);
                    entry(to, "extra_attributes").map(fields.len() / 2);
                    fields.iter().for_each(|field| write_value(field, to));
                    entry(to, "values").array(0);
                }
                _ => to.raw(&self.rows[..length]),
            }
            self.rows.advance(length);
        }
        write_tail(self.total, to);
        to.count(if self.len > 0 { id } else { 0 });
    }
}

fn write_value(value: &Frame, to: &mut Writer<'_>) {
    let Some(elements) = value.elements() else { return to.bulk_or_null(value.as_bytes()) };
    to.array(elements.len());
    elements.iter().for_each(|element| write_value(element, to));
}

fn positive(arg: &[u8], option: &str) -> Result<usize> {
    count(arg, option)
        .ok()
        .filter(|count| *count > 0)
        .ok_or_else(|| bad_value(option, arg, "a positive whole number"))
}
