//! The regular expressions of `=~`.
//!
//! Compiling a Unicode class takes far more time and memory than its few bytes suggest. So a compilation is
//! charged in the same steps as the evaluation of a path (`json-path-steps-max`).

use super::BadPath;
use regex_automata::meta;
use regex_automata::nfa::thompson::WhichCaptures;
use regex_syntax::ast::{self, Ast, ClassSetItem};

/// The greatest size of a compiled expression, for each alphabet. The limit for Unicode is Redis's.
const ASCII_BYTES_MAX: usize = 256 << 10;
const UNICODE_BYTES_MAX: usize = 10 << 20;

/// The cost of looking up the characters of a class, and of folding their case.
const CLASS_STEPS: usize = 1 << 14;

/// The characters that `\w`, `\d`, `\s`, `\b` and `(?i)` know.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Alphabet {
    /// ASCII only, for the commands and index definitions from before cluster version 27.
    Ascii,
    /// All characters, as in Redis.
    Unicode,
}

/// A compiled regular expression.
#[derive(Debug)]
pub(super) struct Pattern {
    /// The length of the expression's text.
    length: usize,
    engine: Engine,
}

#[derive(Debug)]
enum Engine {
    Ascii(regex_lite::Regex),
    Unicode(meta::Regex),
}

/// Counts the sets of characters that the translation of an expression builds.
struct ClassCounter(usize);

impl Pattern {
    /// Compiles an expression; `None` if it is invalid or too large. `charge` is called with the steps that
    /// compiling costs.
    pub(super) fn compile(
        text: &[u8],
        alphabet: Alphabet,
        charge: impl FnMut(usize) -> Result<(), BadPath>,
    ) -> Result<Option<Self>, BadPath> {
        let Ok(text) = str::from_utf8(text) else { return Ok(None) };
        let engine = match alphabet {
            Alphabet::Ascii => regex_lite::RegexBuilder::new(text)
                .size_limit(ASCII_BYTES_MAX)
                .build()
                .ok()
                .map(Engine::Ascii),
            Alphabet::Unicode => compile_unicode(text, charge)?.map(Engine::Unicode),
        };
        Ok(engine.map(|engine| Self { length: text.len(), engine }))
    }

    /// The steps that matching the expression against one byte costs.
    pub(super) fn steps_per_byte(&self) -> usize {
        1 + self.length / 256
    }

    pub(super) fn is_match(&self, text: &str) -> bool {
        match &self.engine {
            Engine::Ascii(regex) => regex.is_match(text),
            Engine::Unicode(regex) => regex.is_match(text),
        }
    }
}

fn compile_unicode(
    text: &str,
    mut charge: impl FnMut(usize) -> Result<(), BadPath>,
) -> Result<Option<meta::Regex>, BadPath> {
    let Ok(tree) = ast::parse::Parser::new().parse(text) else { return Ok(None) };
    let Ok(classes) = ast::visit(&tree, ClassCounter(0));
    charge(classes * CLASS_STEPS)?;
    let Ok(translated) = regex_syntax::hir::translate::Translator::new().translate(text, &tree) else {
        return Ok(None);
    };
    // Disable the optional engines, which exist only if some crate enables their features. They would change
    // the memory that is charged, and so which commands fail.
    let config = meta::Config::new()
        .auto_prefilter(false)
        .backtrack(false)
        .dfa(false)
        .hybrid(false)
        .onepass(false)
        .which_captures(WhichCaptures::Implicit)
        .nfa_size_limit(Some(UNICODE_BYTES_MAX));
    let regex = meta::Builder::new().configure(config).build_from_hir(&translated).ok();
    charge(regex.as_ref().map_or(UNICODE_BYTES_MAX, meta::Regex::memory_usage))?;
    Ok(regex)
}

impl ast::Visitor for ClassCounter {
    type Output = usize;
    type Err = !;

    fn finish(self) -> Result<usize, Self::Err> {
        Ok(self.0)
    }

    fn visit_pre(&mut self, node: &Ast) -> Result<(), Self::Err> {
        self.0 +=
            usize::from(matches!(node, Ast::ClassPerl(_) | Ast::ClassUnicode(_) | Ast::ClassBracketed(_)));
        Ok(())
    }

    fn visit_class_set_item_pre(&mut self, item: &ClassSetItem) -> Result<(), Self::Err> {
        self.0 += usize::from(matches!(
            item,
            ClassSetItem::Perl(_) | ClassSetItem::Unicode(_) | ClassSetItem::Bracketed(_)
        ));
        Ok(())
    }

    fn visit_class_set_binary_op_pre(&mut self, _: &ast::ClassSetBinaryOp) -> Result<(), Self::Err> {
        self.0 += 1;
        Ok(())
    }
}
