//! Checks the documents: the quick-start commands of the READMEs, and the targets of relative links.

use std::path::Path;
use tidy::tree;

/// The quick-start commands, in order.
const COMMANDS: [&str; 2] = ["cargo run --release -- serve", "cargo test --workspace"];

#[test]
fn both_readmes_open_with_the_same_two_commands() {
    for path in ["README.md", "README.zh-CN.md"] {
        let text = tree::read(path);
        let top: Vec<String> = code_blocks(&text).into_iter().take(2).flatten().collect();
        let commands: Vec<&str> = top
            .iter()
            .filter_map(|line| line.split('#').next())
            .map(str::trim)
            .filter(|l| l.starts_with("cargo"))
            .collect();
        assert_eq!(commands, COMMANDS, "the first blocks of {path}");
        let before = text.lines().position(|line| line.starts_with("```")).unwrap_or(usize::MAX);
        assert!(before < 15, "{path} says too much before the first command");
    }
}

#[test]
fn the_test_command_that_ci_runs_is_the_one_in_the_readme() {
    let text = tree::read("README.md");
    let (_, after) =
        text.split_once("<!-- ci: test -->\n").expect("README.md marks the command that .ci/run runs");
    assert_eq!(code_blocks(after).first().map(|block| block.join("\n")).as_deref(), Some(COMMANDS[1]));
    assert!(tree::read(".ci/run").contains("<!-- ci: test -->"), ".ci/run takes it from there");
}

#[test]
fn relative_links_resolve() {
    let root = tree::root();
    let mut violations = Vec::new();
    for file in tree::text_files().into_iter().filter(|file| file.has_extension("md")) {
        let folder = root.join(&file.path).parent().map(Path::to_path_buf).unwrap_or_default();
        for target in link_targets(&file.text) {
            let path = target.split('#').next().unwrap_or_default();
            let external = path.is_empty() || path.contains("://") || path.starts_with("mailto:");
            if !external && !folder.join(path).exists() {
                violations.push(format!("{} links to {target}, which isn't there", file.path));
            }
        }
    }
    assert!(violations.is_empty(), "\n{}", violations.join("\n"));
}

/// The lines of every fenced block.
fn code_blocks(text: &str) -> Vec<Vec<String>> {
    let (mut blocks, mut open) = (Vec::new(), None::<Vec<String>>);
    for line in text.lines() {
        match (line.starts_with("```"), open.as_mut()) {
            (true, Some(_)) => blocks.extend(open.take()),
            (true, None) => open = Some(Vec::new()),
            (false, Some(block)) => block.push(line.to_string()),
            (false, None) => {}
        }
    }
    blocks
}

/// The targets of all Markdown links.
fn link_targets(text: &str) -> Vec<&str> {
    text.split("](").skip(1).filter_map(|rest| rest.split(')').next()).collect()
}

#[test]
fn source_files_named_in_architecture_md_exist() {
    let page = tree::read("ARCHITECTURE.md");
    let named: Vec<&str> =
        page.split('`').filter(|text| text.contains("/src/") && text.ends_with(".rs")).collect();
    assert!(!named.is_empty(), "the path of a write names no file");
    let missing: Vec<_> =
        named.iter().filter(|file| !tree::root().join("crates").join(file).exists()).collect();
    assert!(missing.is_empty(), "{missing:?}");
}
