//! A manifest says `doctest = false` or `test = false` to save a rustdoc pass or an empty executable. Cargo
//! then skips such tests without a word, so these checks fail as soon as the target has one.

use tidy::source::code_of;
use tidy::tree::{self, TextFile};
use toml::{Table, Value};

#[test]
fn no_doctest_is_switched_off() {
    assert_none_switched_off("doctest", has_doctest);
}

#[test]
fn no_unit_test_is_switched_off() {
    assert_none_switched_off("test", has_unit_test);
}

#[test]
fn only_blocks_of_rust_count_as_doctests() {
    for text in ["/// ```\n/// f();\n/// ```", "//! ~~~no_run", "/// A.\n///\n///     f();", "#[doc = a!()]"]
    {
        assert!(has_doctest(text), "{text}");
    }
    for text in ["//! ```text\n//!\n//!     a\n//! ```", "/// - a\n///     b", "// ```", "#[doc(hidden)]"] {
        assert!(!has_doctest(text), "{text}");
    }
}

#[test]
fn a_target_consists_of_its_root_and_the_modules_below_it() {
    let file = |path: &str, text: &str| TextFile { path: path.into(), text: text.into() };
    let files = [
        file("src/a.rs", "mod tests;"),
        file("src/a/tests.rs", "#[test]"),
        file("src/ab.rs", ""),
        file("src/lib.rs", "pub mod a;\n// mod ab;"),
        file("src/main.rs", "mod ab;"),
    ];
    let paths = |root| files_of(root, &files).iter().map(|file| file.path.as_str()).collect::<Vec<_>>();
    assert_eq!(paths("src/lib.rs"), ["src/a.rs", "src/a/tests.rs", "src/lib.rs"]);
    assert_eq!(paths("src/main.rs"), ["src/ab.rs", "src/main.rs"]);
}

/// Fails if a library or binary sets `key` to false although one of its files `has_test`.
fn assert_none_switched_off(key: &str, has_test: fn(&str) -> bool) {
    let files: Vec<TextFile> = tree::text_files().into_iter().filter(TextFile::is_rust).collect();
    let mut violations = Vec::new();
    for name in tree::crates() {
        let manifest: Table = tree::read(&format!("crates/{name}/Cargo.toml")).parse().expect("it is TOML");
        let library = manifest.get("lib").map(|target| (target, "src/lib.rs"));
        let binaries = manifest.get("bin").and_then(Value::as_array).into_iter().flatten();
        for (target, default_path) in binaries.map(|target| (target, "src/main.rs")).chain(library) {
            if target.get(key).and_then(Value::as_bool) != Some(false) {
                continue;
            }
            let path = target.get("path").and_then(Value::as_str).unwrap_or(default_path);
            let own = files_of(&format!("crates/{name}/{path}"), &files);
            violations.extend(own.iter().filter(|file| has_test(&file.text)).map(|file| {
                format!("{} has a test that never runs: remove `{key} = false` from its manifest", file.path)
            }));
        }
    }
    assert!(violations.is_empty(), "\n{}", violations.join("\n"));
}

/// A target's root file, and the files and folders of the modules that it declares.
fn files_of<'a>(root: &str, files: &'a [TextFile]) -> Vec<&'a TextFile> {
    let code = code_of(&files.iter().find(|file| file.path == root).expect("the root file exists").text);
    let modules: Vec<&str> =
        code.lines().filter_map(|line| line.split_once("mod ")?.1.split([';', ' ']).next()).collect();
    let folder = root.trim_end_matches(|letter| letter != '/');
    let module_of = |file: &'a TextFile| file.path.strip_prefix(folder)?.split(['/', '.']).next();
    let is_declared = |file| module_of(file).is_some_and(|module| modules.contains(&module));
    files.iter().filter(|file| file.path == root || is_declared(file)).collect()
}

fn has_unit_test(text: &str) -> bool {
    let code = code_of(text);
    code.contains("#[test]") || code.contains("::test]") || code.contains("::test(")
}

/// Errs on the safe side: any block that isn't fenced as `text` or `sh` counts, and so does documentation in
/// a form that this function doesn't read.
fn has_doctest(text: &str) -> bool {
    let (mut is_fenced, mut follows_blank) = (false, true);
    for line in text.lines().map(str::trim_start) {
        let Some(line) = line.strip_prefix("///").or_else(|| line.strip_prefix("//!")) else {
            if ["/**", "/*!", "#[doc =", "#![doc ="].iter().any(|start| line.starts_with(start)) {
                return true;
            }
            follows_blank = true;
            continue;
        };
        if let Some((_, language)) = line.split_once("```").or_else(|| line.split_once("~~~")) {
            if !is_fenced && !["text", "sh"].contains(&language) {
                return true;
            }
            is_fenced = !is_fenced;
        } else if !is_fenced && follows_blank && line.starts_with("     ") {
            return true;
        }
        follows_blank = line.is_empty();
    }
    false
}
