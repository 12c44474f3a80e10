//! Counts error replies by their first word, for `INFO errorstats`.

use base::OrdMap;

/// The longest error name that gets its own counter, and the most distinct names that are counted.
const ERROR_NAME_MAX: usize = 32;

const ERROR_NAMES_MAX: usize = 128;

/// The first word of an error reply. Scripts can return any error text, so a word that isn't a valid name
/// counts as ERR.
#[inline]
pub(crate) fn error_name(reply: &[u8]) -> Option<&str> {
    let word = reply.strip_prefix(b"-")?.split(u8::is_ascii_whitespace).next()?;
    let is_name =
        word.len() <= ERROR_NAME_MAX && word.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'_');
    Some(std::str::from_utf8(word).ok().filter(|_| is_name).unwrap_or("ERR"))
}

/// Counts an error reply by its name.
#[inline]
pub fn count_error(errors: &mut OrdMap<String, u64>, reply: &[u8]) {
    if let Some(name) = error_name(reply) {
        add_errors(errors, name, 1);
    }
}

/// Adds `count` errors of one name. Beyond `ERROR_NAMES_MAX` distinct names, a new name counts as ERR.
pub fn add_errors(errors: &mut OrdMap<String, u64>, name: &str, count: u64) {
    let has_room = errors.len() < ERROR_NAMES_MAX || errors.contains_key(name);
    *errors.entry(if has_room { name } else { "ERR" }.to_string()).or_default() += count;
}
