//! The longest element that the target takes. Strings are sent in chunks, but an element of a collection must
//! fit into one command.

use crate::load::sender::Target;
use crate::query::field;
use resp::Frame;
use shard::limits::{SPLIT_WRITE_BYTES_MAX, WRITE_BYTES_MAX};

/// The room that a command needs besides the element.
const MARGIN_BYTES: usize = 1 << 20;

/// Every release takes an element of this size, in every kind of database.
pub const ELEMENT_BYTES_SAFE: usize = WRITE_BYTES_MAX - MARGIN_BYTES;

/// The size limit of an element in a database of `target`. Without a target, the highest limit that a node
/// can have.
pub fn element_bytes_max(target: Option<&Target>, database: u64) -> Result<usize, String> {
    let Some(target) = target else { return Ok(SPLIT_WRITE_BYTES_MAX - MARGIN_BYTES) };
    let mut connection = target.connect()?;
    let mut call = |args: &[&[u8]]| connection.call(args).map_err(|error| target.failed(&error));
    let config = call(&[b"CONFIG", b"GET", b"write-bytes-max"])?;
    let info = call(&[b"DATABASE", b"INFO", database.to_string().as_bytes()])?;
    Ok(limit_of(&config, &info))
}

/// The size limit of an element, from the replies to CONFIG GET and DATABASE INFO. If the user may not send
/// those commands, the limit is `ELEMENT_BYTES_SAFE`.
fn limit_of(config: &Frame, info: &Frame) -> usize {
    let is_split = text(info, "mode").is_some_and(|mode| mode != "available");
    let write_bytes_max = text(config, "write-bytes-max").and_then(|bytes| bytes.parse::<usize>().ok());
    write_bytes_max
        .filter(|_| is_split)
        .map_or(ELEMENT_BYTES_SAFE, |bytes| bytes.saturating_sub(MARGIN_BYTES))
}

fn text<'a>(reply: &'a Frame, name: &str) -> Option<&'a str> {
    str::from_utf8(field(reply, name)?.as_bytes()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pair(name: &str, value: &str) -> Frame {
        Frame::Array(vec![Frame::Bulk(name.into()), Frame::Bulk(value.into())])
    }

    #[test]
    fn limit_follows_the_targets_version_and_the_mode_of_the_database() {
        let (old, new) = (pair("write-bytes-max", "33554432"), pair("write-bytes-max", "1073741824"));
        assert_eq!(limit_of(&new, &pair("mode", "consistent")), 1023 << 20);
        assert_eq!(limit_of(&new, &pair("mode", "available")), 31 << 20);
        assert_eq!(limit_of(&old, &pair("mode", "consistent")), 31 << 20);
        assert_eq!(limit_of(&new, &Frame::Error(b"NOPERM".to_vec())), 31 << 20);
    }
}
