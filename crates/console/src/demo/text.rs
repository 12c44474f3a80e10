//! Texts in both languages. A scene is recorded once, and each viewer reads it in their own language.

use crate::language::Language;

/// Formats a [`Text`]. Further arguments are variables with node ids, which appear as the brothers' names.
macro_rules! text {
    ($english:literal, $chinese:literal $(, $node:ident)* $(,)?) => {
        $crate::demo::text::Text::new(|language| {
            $(let $node = $crate::demo::text::name($node, language);)*
            tr!(language, $english, $chinese)
        })
    };
}

/// A text with its translation.
#[derive(Clone, Debug)]
pub(super) struct Text {
    english: String,
    chinese: String,
}

impl Text {
    pub(super) fn new(render: impl Fn(Language) -> String) -> Self {
        Self { english: render(Language::English), chinese: render(Language::Chinese) }
    }

    pub(super) fn get(&self, language: Language) -> &str {
        match language {
            Language::English => &self.english,
            Language::Chinese => &self.chinese,
        }
    }
}

/// The name of a demo node.
pub(super) fn name(node: u32, language: Language) -> String {
    super::brother(node, language).map_or_else(|| tr!(language, "Node {node}", "节点 {node}"), String::from)
}
