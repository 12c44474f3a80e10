//! Checks on file contents: white space, comment width, machine-specific paths, placeholder macros, and
//! module headers.

use tidy::source::{calls_macro, code_of};
use tidy::tree::{self, TextFile};

/// Absolute paths that are specific to an author's machine. Each is split in two, so that this file passes
/// the check.
const MACHINE_FOLDERS: &[(&str, &str)] =
    &[("/wo", "rk/"), ("/ro", "ot/"), ("/ho", "me/"), ("/tm", "p/"), ("/Use", "rs/")];

/// Macros that mark unfinished code.
const UNFINISHED: &[&str] = &["todo", "unimplemented", "dbg"];

#[test]
fn no_tabs_or_trailing_whitespace() {
    let checked =
        |file: &TextFile| ["rs", "toml", "md", "py", "sh"].iter().any(|kind| file.has_extension(kind));
    report(tree::text_files().iter().filter(|file| checked(file)), |line| {
        if line.contains('\t') {
            Some("a tab".to_string())
        } else if line.ends_with(char::is_whitespace) {
            Some("white space at its end".to_string())
        } else {
            None
        }
    });
}

/// Stable rustfmt doesn't wrap comments.
#[test]
fn comment_lines_fit_the_width_of_rustfmt() {
    let settings: toml::Table = tree::read("rustfmt.toml").parse().expect("it is TOML");
    let width_max = settings["max_width"].as_integer().expect("it is a number") as usize;
    report(tree::text_files().iter().filter(|file| file.is_rust()), |line| {
        let width = line.chars().count();
        (line.trim_start().starts_with("//") && width > width_max)
            .then(|| format!("a comment of {width} columns, over the limit of {width_max}"))
    });
}

#[test]
fn no_machine_specific_paths() {
    let folders: Vec<String> = MACHINE_FOLDERS.iter().map(|(head, tail)| format!("{head}{tail}")).collect();
    report(tree::text_files().iter(), |line| {
        folders
            .iter()
            .find(|folder| names_absolute(line, folder))
            .map(|folder| format!("the folder {folder}"))
    });
}

#[test]
fn no_placeholder_or_debug_macros() {
    let mut violations = Vec::new();
    for file in tree::text_files().iter().filter(|file| file.is_rust()) {
        for (number, line) in (1..).zip(code_of(&file.text).lines()) {
            for name in UNFINISHED.iter().filter(|name| calls_macro(line, name)) {
                violations.push(format!("{}:{number} calls {name}!", file.path));
            }
        }
    }
    assert!(violations.is_empty(), "\n{}", violations.join("\n"));
}

#[test]
fn every_module_has_a_header_comment() {
    let undocumented: Vec<_> = tree::text_files()
        .into_iter()
        .filter(|file| file.is_rust() && !file.is_test())
        .filter(|file| !file.text.trim_start().starts_with("//! "))
        .map(|file| file.path)
        .collect();
    assert!(
        undocumented.is_empty(),
        "these don't open with `//! ` and a sentence:\n{}",
        undocumented.join("\n")
    );
}

/// Fails with a list of all lines for which `check` reports a violation.
fn report<'a>(files: impl Iterator<Item = &'a TextFile>, check: impl Fn(&str) -> Option<String>) {
    let mut violations = Vec::new();
    for file in files {
        for (number, line) in (1..).zip(file.text.split_terminator('\n')) {
            violations.extend(check(line).map(|what| format!("{}:{number} has {what}", file.path)));
        }
    }
    assert!(violations.is_empty(), "\n{}", violations.join("\n"));
}

/// True if `folder` occurs in `line` as the start of a path, not in the middle of one.
fn names_absolute(line: &str, folder: &str) -> bool {
    let inside_a_path = |before: char| before.is_alphanumeric() || "._-~}/".contains(before);
    line.match_indices(folder).any(|(at, _)| !line[..at].ends_with(inside_a_path))
}
