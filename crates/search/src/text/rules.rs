//! The rules by which an index folds case and finds the ends of words beyond ASCII.
//!
//! The rules are part of an index's definition, so that all replicas agree. Existing rules must never change:
//! newer Unicode data needs a new `TOKENIZER` name.

use super::{is_ideograph, lower};
use crate::args::{bad_value, is};
use crate::error::Result;
use std::borrow::Cow;
use unicode_general_category::{GeneralCategory as Category, get_general_category};
use unicode_normalization::UnicodeNormalization;

/// The value of `TOKENIZER`, for an index's language.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rules {
    /// Folds to lower case, and separates words at the punctuation of a few Unicode blocks.
    Basic,
    /// Applies normalization form C and simple case folding, and separates words by general category.
    Unicode { has_dotless_i: bool, keeps_invisible: bool },
}

impl Rules {
    pub(crate) fn named(name: &[u8], language: &str) -> Result<Self> {
        let all = [
            Rules::Basic,
            Rules::Unicode {
                has_dotless_i: matches!(language, "turkish" | "tr" | "tur"),
                keeps_invisible: false,
            },
        ];
        all.into_iter()
            .find(|it| is(name, it.name()))
            .ok_or_else(|| bad_value("TOKENIZER", name, "basic or unicode"))
    }

    pub(crate) fn name(self) -> &'static str {
        if self == Rules::Basic { "basic" } else { "unicode" }
    }

    /// The rules for tags. Tags are identifiers, so `ID` equals `id` in every language.
    pub(crate) fn for_tags(self) -> Self {
        if self == Rules::Basic {
            self
        } else {
            Rules::Unicode { has_dotless_i: false, keeps_invisible: true }
        }
    }

    /// The form in which a word or a tag is indexed. In invalid UTF-8, only ASCII letters change.
    #[inline]
    pub(crate) fn fold(self, text: &[u8]) -> Cow<'_, [u8]> {
        match self {
            Rules::Unicode { has_dotless_i, keeps_invisible }
                if (has_dotless_i || !text.is_ascii())
                    && let Ok(text) = str::from_utf8(text) =>
            {
                let kept = text.chars().filter(|it| keeps_invisible || !is_invisible(*it));
                let folded = kept.nfc().flat_map(|it| fold_character(it, has_dotless_i)).flatten();
                // Normalize again, because some letters compose only in lower case.
                String::from_iter(folded.nfc()).into_bytes().into()
            }
            _ => lower(text),
        }
    }

    /// Whether a character is a word by itself: an ideograph, an emoji or its skin tone.
    pub(crate) fn stands_alone(self, character: char) -> bool {
        let is_symbol = || {
            get_general_category(character) == Category::OtherSymbol
                || matches!(character, '\u{1f3fb}'..='\u{1f3ff}')
        };
        is_ideograph(character) || self != Rules::Basic && is_symbol() && !self.separates(character)
    }

    /// The single character that two adjacent characters become in a word, if they combine.
    pub(crate) fn compose(self, first: char, second: char) -> Option<char> {
        let composed = unicode_normalization::char::compose(first, second);
        composed.or(is_invisible(second).then_some(first)).filter(|_| self != Rules::Basic)
    }

    /// Whether a character beyond ASCII ends a word.
    pub(crate) fn separates(self, character: char) -> bool {
        let is_in_block = matches!(u32::from(character), 0xa0..=0xbf | 0x2000..=0x200b | 0x2010..=0x205f | 0x3000..=0x303f | 0x30fb | 0xff01..=0xff65);
        is_in_block && !character.is_alphanumeric() && character != '\u{ad}'
            || self != Rules::Basic && !character.is_ascii() && has_separating_category(character)
    }
}

/// The form in which `SORTABLE` text is sorted and grouped. As in Redis, that is full case folding, which
/// also expands the letters whose capitals are several letters, such as `ß` to `ss`.
pub(crate) fn fold_fully(text: &[u8]) -> Cow<'_, [u8]> {
    let simple = Rules::Unicode { has_dotless_i: false, keeps_invisible: true }.fold(text);
    let Some(letters) = str::from_utf8(&simple).ok().filter(|text| !text.is_ascii()) else { return simple };
    let mut full = String::new();
    for letter in letters.chars() {
        match unicode_case_mapping::to_uppercase(letter) {
            [_, 0, _] => full.push(letter),
            capitals => {
                let capitals = capitals.into_iter().filter(|it| *it != 0).filter_map(char::from_u32);
                full.extend(capitals.flat_map(|capital| fold_character(capital, false)).flatten());
            }
        }
    }
    full.into_bytes().into()
}

/// Whether a character changes only how a word is drawn, as soft hyphens, joiners and variation selectors do.
fn is_invisible(character: char) -> bool {
    matches!(u32::from(character), 0xad | 0x200d | 0x2060 | 0xfe00..=0xfe0f | 0xe0100..=0xe01ef)
}

/// Simple case folding of one character. Full folding would make Maße equal to Masse.
fn fold_character(character: char, has_dotless_i: bool) -> [Option<char>; 2] {
    match (character, has_dotless_i) {
        ('I', true) => [Some('ı'), None],
        ('İ', _) => [Some('i'), (!has_dotless_i).then_some('\u{307}')],
        _ => [
            unicode_case_mapping::case_folded(character)
                .map_or(Some(character), |it| char::from_u32(it.get())),
            None,
        ],
    }
}

/// Whether a character has a category that ASCII's separators have. Other symbols don't separate, because an
/// emoji is a word. Byte order marks and direction marks do, because they would hide the word beside them.
fn has_separating_category(character: char) -> bool {
    matches!(character, '\u{feff}' | '\u{200e}' | '\u{200f}' | '\u{61c}' | '\u{2066}'..='\u{2069}')
        || matches!(
            get_general_category(character),
            Category::SpaceSeparator
                | Category::Control
                | Category::DashPunctuation
                | Category::OpenPunctuation
                | Category::ClosePunctuation
                | Category::InitialPunctuation
                | Category::FinalPunctuation
                | Category::OtherPunctuation
                | Category::MathSymbol
                | Category::CurrencySymbol
        )
}
