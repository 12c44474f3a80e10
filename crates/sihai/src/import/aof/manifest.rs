//! The manifest of an append-only directory (Redis 7.0 and later): which files make up the data, in which
//! order.

use std::path::{Path, PathBuf};

/// Redis's default name for the directory.
const DIRECTORY: &str = "appendonlydir";

/// Finds the manifest for `path`, which may be the manifest itself, its directory, or a file that it lists.
pub fn find(path: &Path) -> Result<Option<PathBuf>, String> {
    if path.is_dir() {
        let mut found = manifests_in(path);
        if found.is_empty() {
            found = manifests_in(&path.join(DIRECTORY));
        }
        return match found.len() {
            0 => Err(format!(
                "{} is a directory without the manifest of an append-only file (*.manifest). Name a file in it",
                path.display()
            )),
            1 => Ok(found.pop()),
            _ => Err(format!("{} holds several manifests (*.manifest). Name one of them", path.display())),
        };
    }
    if path.extension().is_some_and(|extension| extension == "manifest") {
        return Ok(Some(path.to_path_buf()));
    }
    // A file that can't be opened is reported by the caller.
    let Ok(path) = path.canonicalize() else { return Ok(None) };
    let lists_it = |manifest: &PathBuf| {
        entries(manifest).is_ok_and(|entries| entries.iter().any(|(_, listed)| *listed == path))
    };
    Ok(path.parent().map(manifests_in).unwrap_or_default().into_iter().find(lists_it))
}

/// The base file, then the incremental files in their order.
pub fn files(manifest: &Path) -> Result<Vec<PathBuf>, String> {
    let mut entries = entries(manifest)?;
    entries.retain(|(kind, _)| *kind != Kind::History);
    entries.sort_by_key(|(kind, _)| *kind);
    if entries.is_empty() {
        return Err(format!("{} lists no file", manifest.display()));
    }
    Ok(entries.into_iter().map(|(_, path)| path).collect())
}

/// Whether Redis gives this name to one file of an append-only directory.
pub fn is_name_of_part(name: &str) -> bool {
    let name = name.strip_suffix(".gz").unwrap_or(name);
    [".base.rdb", ".base.aof", ".incr.aof"].iter().any(|suffix| name.ends_with(suffix))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Base,
    Incremental,
    /// A file that a rewrite has replaced, and that Redis is about to delete.
    History,
}

fn manifests_in(directory: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let is_manifest = |entry: &std::fs::DirEntry| {
        let name = entry.file_name();
        let name = name.to_string_lossy();
        name.ends_with(".manifest") && !name.starts_with("temp-")
    };
    entries.filter(is_manifest).map(|entry| entry.path()).collect()
}

fn entries(manifest: &Path) -> Result<Vec<(Kind, PathBuf)>, String> {
    let text = std::fs::read_to_string(manifest)
        .map_err(|error| format!("{} can't be read: {error}", manifest.display()))?;
    let lines = (1..).zip(text.lines()).filter(|(_, line)| !line.trim().is_empty() && !line.starts_with('#'));
    lines
        .map(|(number, line)| {
            let (kind, name) = entry(line).ok_or_else(|| {
                format!(
                    "line {number} of {} isn't of the form `file NAME seq N type b|i|h`",
                    manifest.display()
                )
            })?;
            Ok((kind, manifest.with_file_name(name)))
        })
        .collect()
}

/// Parses one line of a manifest, which consists of pairs of a name and a value in any order.
fn entry(line: &str) -> Option<(Kind, String)> {
    let words = split(line)?;
    let value =
        |name: &str| words.as_chunks::<2>().0.iter().find(|pair| pair[0] == name).map(|pair| &pair[1]);
    let kind = match value("type")?.as_str() {
        "b" => Kind::Base,
        "i" => Kind::Incremental,
        "h" => Kind::History,
        _ => return None,
    };
    value("file").filter(|name| !name.contains('/')).map(|name| (kind, name.clone()))
}

/// Splits at spaces. Redis quotes a name with spaces or other special bytes, and escapes those as C does.
fn split(line: &str) -> Option<Vec<String>> {
    let mut words = Vec::new();
    let mut bytes = line.bytes().peekable();
    while let Some(first) = bytes.find(|byte| !byte.is_ascii_whitespace()) {
        let mut word = Vec::new();
        if first != b'"' {
            word.push(first);
            word.extend(std::iter::from_fn(|| bytes.next_if(|byte| !byte.is_ascii_whitespace())));
        } else {
            loop {
                word.push(match bytes.next()? {
                    b'"' => break,
                    b'\\' => match bytes.next()? {
                        b'x' => {
                            let digits = [bytes.next()?, bytes.next()?];
                            u8::from_str_radix(std::str::from_utf8(&digits).ok()?, 16).ok()?
                        }
                        b't' => b'\t',
                        b'n' => b'\n',
                        byte => byte,
                    },
                    byte => byte,
                });
            }
        }
        words.push(String::from_utf8(word).ok()?);
    }
    Some(words)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_read_with_quoted_names_and_further_pairs() {
        let line = "file a.1.incr.aof seq 1 type i startoffset 0";
        assert_eq!(entry(line), Some((Kind::Incremental, "a.1.incr.aof".into())));
        let line = r#"type b file "my \"caf\xc3\xa9\".1.base.rdb" seq 1"#;
        assert_eq!(entry(line), Some((Kind::Base, "my \"café\".1.base.rdb".into())));
        for line in ["file a seq 1", "file a type x", "file ../a type b", "type b file \"open"] {
            assert_eq!(entry(line), None, "{line}");
        }
    }
}
