//! Line limits for files and functions. The limits only ratchet down: the tests fail if an item exceeds its
//! limit, and also if a limit is higher than needed.

use tidy::source::{code_of, functions, without_test_modules};
use tidy::tree;

/// The current limit and the target for one kind of item.
struct Limit {
    kind: &'static str,
    /// The limit. Lower it when the test says so. Never raise it: split the long item instead.
    lines_max: usize,
    /// The target. The limit needn't drop below it.
    lines_target: usize,
    /// How far the limit may exceed the longest item, so that not every shortening needs a change here.
    slack: usize,
}

const FILES: Limit = Limit { kind: "file", lines_max: 700, lines_target: 600, slack: 100 };
const FUNCTIONS: Limit = Limit { kind: "function", lines_max: 90, lines_target: 70, slack: 20 };

/// A length in lines, and the item's location.
type Measured = (usize, String);

#[test]
fn files_are_within_the_line_limit() {
    check(&FILES, measure().0);
}

#[test]
fn functions_are_within_the_line_limit() {
    check(&FUNCTIONS, measure().1);
}

/// The lines of every file and of every function, without tests.
fn measure() -> (Vec<Measured>, Vec<Measured>) {
    let (mut of_files, mut of_functions) = (Vec::new(), Vec::new());
    for file in tree::text_files().into_iter().filter(|file| file.is_rust() && !file.is_test()) {
        let (code, test_lines) = without_test_modules(&code_of(&file.text));
        of_files.push((code.lines().count() - test_lines, file.path.clone()));
        for function in functions(&code) {
            of_functions.push((function.lines, format!("{}:{} {}", file.path, function.line, function.name)));
        }
    }
    (of_files, of_functions)
}

fn check(limit: &Limit, mut measured: Vec<Measured>) {
    measured.sort_by(|a, b| b.cmp(a));
    let Some(longest) = measured.first().map(|(lines, _)| *lines) else {
        panic!("there is no {}", limit.kind)
    };
    let listed = |measured: &[Measured]| {
        measured.iter().map(|(lines, location)| format!("  {lines:5}  {location}\n")).collect::<String>()
    };
    println!("the longest {}s:\n{}", limit.kind, listed(&measured[..measured.len().min(8)]));

    let too_long = measured.partition_point(|(lines, _)| *lines > limit.lines_max);
    assert!(
        too_long == 0,
        "a {} may have {} lines; split these:\n{}",
        limit.kind,
        limit.lines_max,
        listed(&measured[..too_long])
    );
    let needed = longest.max(limit.lines_target);
    assert!(
        limit.lines_max <= needed + limit.slack,
        "the longest {} has {longest} lines: lower the limit in this test from {} to {needed}",
        limit.kind,
        limit.lines_max
    );
}
