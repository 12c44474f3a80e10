//! Splits text into terms, for documents and queries alike.
//!
//! Words end at white space and at punctuation other than `_`. A backslash escapes ASCII punctuation and
//! white space. Chinese, Japanese and Korean need no dictionary: each character is a word, and each adjacent
//! pair is a further term.

use crate::error::{Result, shown, unsupported};
use frostem::Stemmer;
use std::borrow::Cow;
use std::cmp::Ordering;
use std::fmt;
use std::ops::{Range, RangeInclusive};

mod rules;

pub(crate) use rules::{Rules, fold_fully};

/// The default stop words of Redis.
const STOP_WORDS: &str = "a an and are as at be but by for if in into is it no not of on or such that the their \
    then there these they this to was will with";

/// The shortest word of a document that is stemmed, as in Redis.
const STEMMED_BYTES_MIN: usize = 4;

/// The longest word that is stemmed. Some stemmers take quadratic time.
const STEMMED_BYTES_MAX: usize = 128;

/// The bytes of text that are indexed in about a millisecond.
pub(crate) const PIECE_BYTES: usize = 4096;

/// A term of a text, in lower case.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Token<'a> {
    Word(Cow<'a, [u8]>),
    /// The two preceding words together, which are adjacent ideographs. A pair has no position of its own.
    Pair(Cow<'a, [u8]>),
}

/// Splits the texts of one index.
#[derive(Clone, Debug)]
pub(crate) struct Tokenizer {
    pub(crate) rules: Rules,
    /// The words that aren't indexed, sorted. Each is paired with its `head`.
    stop_words: Vec<(u64, Vec<u8>)>,
}

/// A language, which chooses the stemmer.
#[derive(Clone)]
pub(crate) struct Language {
    pub(crate) name: String,
    stemmer: Option<Stemmer>,
}

impl Tokenizer {
    /// A tokenizer with these stop words, or else with the default stop words.
    pub(crate) fn new(rules: Rules, stop_words: Option<&[&[u8]]>) -> Self {
        let given =
            stop_words.map_or_else(|| STOP_WORDS.split(' ').map(str::as_bytes).collect(), <[_]>::to_vec);
        let folded = given.into_iter().map(|word| rules.fold(word));
        let mut stop_words = Vec::from_iter(folded.map(|word| (head(&word), word.into_owned())));
        stop_words.sort_unstable();
        stop_words.dedup();
        Self { rules, stop_words }
    }

    pub(crate) fn without_stop_words(&self) -> Self {
        Self { rules: self.rules, stop_words: Vec::new() }
    }

    pub(crate) fn stop_words(&self) -> Vec<Vec<u8>> {
        self.stop_words.iter().map(|(_, word)| word.clone()).collect()
    }

    pub(crate) fn is_stop_word(&self, word: &[u8]) -> bool {
        let head = head(word);
        let first = self.stop_words.partition_point(|(other, _)| *other < head);
        self.stop_words[first..].iter().take_while(|(other, _)| *other == head).any(|(_, stop)| stop == word)
    }

    /// Visits the terms of a text, in order.
    pub(crate) fn tokenize<'a>(&self, text: &'a [u8], mut visit: impl FnMut(Token<'a>)) {
        for word in split_unescaped(text, is_separator).filter(|word| !word.is_empty()) {
            let word = match unescape(word) {
                Cow::Borrowed(word) => self.rules.fold(word),
                Cow::Owned(word) => Cow::Owned(self.rules.fold(&word).into_owned()),
            };
            self.tokenize_word(word, &mut visit);
        }
    }

    /// Whether a character beyond ASCII divides `word` into several words.
    #[inline]
    pub(crate) fn divides(&self, word: &[u8]) -> bool {
        has_any(word, |it| self.rules.stands_alone(it) || self.rules.separates(it))
    }

    /// Like `tokenize`, for one word that is unescaped and in lower case.
    pub(crate) fn tokenize_word<'a>(&self, word: Cow<'a, [u8]>, visit: &mut impl FnMut(Token<'a>)) {
        if !self.divides(&word) {
            if !word.is_empty() && !self.is_stop_word(&word) {
                visit(Token::Word(word));
            }
            return;
        }
        let (mut letters, mut previous, mut follows_ideograph) = (String::new(), None, false);
        for character in String::from_utf8_lossy(&word).chars().chain(['。']) {
            if !self.rules.stands_alone(character) && !self.rules.separates(character) {
                letters.push(character);
                previous = None;
                continue;
            }
            let current = self.rules.stands_alone(character).then_some(character);
            // Letters beside an ideograph, as in 维生素A, aren't an English word, so they are never a stop word.
            let is_attached = follows_ideograph || is_ideograph(character);
            if !letters.is_empty() && (is_attached || !self.is_stop_word(letters.as_bytes())) {
                visit(Token::Word(letters.as_bytes().to_vec().into()));
            }
            letters.clear();
            follows_ideograph = is_ideograph(character);
            let bytes = |characters: &[char]| Cow::Owned(String::from_iter(characters).into_bytes());
            current.into_iter().for_each(|current| visit(Token::Word(bytes(&[current]))));
            previous
                .zip(current)
                .into_iter()
                .for_each(|(first, second)| visit(Token::Pair(bytes(&[first, second]))));
            previous = current;
        }
    }
}

impl Language {
    pub(crate) fn named(name: &[u8]) -> Result<Self> {
        let name = shown(name).to_ascii_lowercase();
        let stemmer = match &name[..] {
            "chinese" => None,
            _ => Some(
                Stemmer::try_from_name(&name).map_err(|_| unsupported(format_args!("LANGUAGE '{name}'")))?,
            ),
        };
        Ok(Self { name, stemmer })
    }

    pub(crate) fn english() -> Self {
        Self::named(b"english").expect("the English stemmer is built in")
    }

    /// The stem by which a document's word is found too, if the stem differs from the word.
    pub(crate) fn stem_of_indexed(&self, word: &[u8]) -> Option<Vec<u8>> {
        (word.len() >= STEMMED_BYTES_MIN).then(|| self.stem(word))?.filter(|stem| stem != word)
    }

    /// The stem of a word in lower case, if the language has stems.
    pub(crate) fn stem(&self, word: &[u8]) -> Option<Vec<u8>> {
        let word = str::from_utf8(word).ok().filter(|word| word.len() <= STEMMED_BYTES_MAX)?;
        Some(self.stemmer?.stem(word).into_owned().into_bytes())
    }
}

impl fmt::Debug for Language {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

/// The *head* of a term: its first eight bytes, as a number that sorts like the term.
#[inline]
pub(crate) fn head(term: &[u8]) -> u64 {
    match term.first_chunk() {
        Some(bytes) => u64::from_be_bytes(*bytes),
        None => term.iter().rev().fold(0, |head, byte| head >> 8 | u64::from(*byte) << 56),
    }
}

/// Orders two terms that come with their heads. Most comparisons read no text, and so cause no cache miss.
#[inline]
pub(crate) fn compare((one_head, one): (u64, &[u8]), (other_head, other): (u64, &[u8])) -> Ordering {
    let is_short = one.len().min(other.len()) <= size_of::<u64>();
    one_head
        .cmp(&other_head)
        .then_with(|| if is_short { one.len().cmp(&other.len()) } else { one.cmp(other) })
}

/// Whether a byte ends a word, unless it is escaped.
#[inline]
pub(crate) fn is_separator(byte: u8) -> bool {
    byte.is_ascii() && !byte.is_ascii_alphanumeric() && byte != b'_' && byte != b'\\'
}

/// The offset of the first byte that `is_end` accepts and no backslash precedes, or else the length.
#[inline]
pub(crate) fn find_unescaped(text: &[u8], is_end: impl Fn(u8) -> bool) -> usize {
    let mut at = 0;
    while at < text.len() && !is_end(text[at]) {
        at += if text[at] == b'\\' { 2 } else { 1 };
    }
    at.min(text.len())
}

/// Splits a text at the unescaped bytes that `is_end` accepts.
pub(crate) fn split_unescaped(text: &[u8], is_end: impl Fn(u8) -> bool) -> impl Iterator<Item = &[u8]> {
    let mut rest = Some(text);
    std::iter::from_fn(move || {
        let (part, after) = rest?.split_at(find_unescaped(rest?, &is_end));
        rest = after.get(1..);
        Some(part)
    })
}

/// The memory that tokenizing a text takes: the copies of its longest run between two ASCII separators, which
/// in Chinese may be the whole text. A short text counts as 0.
pub(crate) fn copied_bytes(text: &[u8]) -> usize {
    const COPIES: usize = 3;
    match text.len() > PIECE_BYTES {
        true => COPIES * split_unescaped(text, is_separator).map(<[u8]>::len).max().unwrap_or(0),
        false => 0,
    }
}

/// Visits the byte range of each word in a text, before any unescaping or folding.
pub(crate) fn visit_word_ranges(text: &[u8], rules: Rules, mut visit: impl FnMut(Range<usize>)) {
    let mut visit = |range: Range<usize>| {
        if !range.is_empty() {
            visit(range);
        }
    };
    let mut offset = 0;
    for part in split_unescaped(text, is_separator) {
        let (mut start, valid) = (offset, str::from_utf8(part).unwrap_or_default());
        let mut characters = valid.char_indices().peekable();
        while let Some((at, mut character)) = characters.next() {
            while let Some(composed) = characters.peek().and_then(|(_, next)| rules.compose(character, *next))
            {
                character = composed;
                characters.next();
            }
            if rules.stands_alone(character) || rules.separates(character) {
                visit(start..offset + at);
                start = offset + characters.peek().map_or(valid.len(), |(next, _)| *next);
                if rules.stands_alone(character) {
                    visit(offset + at..start);
                }
            }
        }
        visit(start..offset + part.len());
        offset += part.len() + 1;
    }
}

/// Cuts a text between words, into pieces of about `PIECE_BYTES`. Only an empty text has an empty piece.
///
/// A cut between two ideographs leaves the first ideograph in both pieces, so that their pair isn't lost.
pub(crate) fn pieces(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut rest = Some(text);
    std::iter::from_fn(move || {
        let text = rest.take()?;
        let character =
            |at: usize| text[at..text.len().min(at + 4)].utf8_chunks().next()?.valid().chars().next();
        let cut = |at: usize| {
            let first = character(at).filter(|_| text[at - 1] != b'\\')?;
            let end = Some(at + first.len_utf8()).filter(|end| *end < text.len())?;
            match is_separator(text[at]) || Rules::Basic.separates(first) {
                true => Some((end, end)),
                // Don't cut at a voicing mark, because a kana and its mark may become one character.
                false if [first, character(end)?].iter().any(|it| matches!(it, '\u{3099}' | '\u{309a}')) => {
                    None
                }
                false => (is_ideograph(first) && is_ideograph(character(end)?)).then_some((end, at)),
            }
        };
        let Some((end, next)) =
            (PIECE_BYTES..text.len()).filter(|at| !text[*at].is_ascii_alphanumeric()).find_map(cut)
        else {
            return Some(text);
        };
        rest = Some(&text[next..]);
        Some(&text[..end])
    })
}

/// Removes the backslashes that escape other bytes.
pub(crate) fn unescape(text: &[u8]) -> Cow<'_, [u8]> {
    if !text.contains(&b'\\') {
        return text.into();
    }
    let mut bytes = text.iter().copied();
    std::iter::from_fn(|| bytes.next().and_then(|byte| if byte == b'\\' { bytes.next() } else { Some(byte) }))
        .collect()
}

/// Removes the backslashes before ASCII punctuation and white space, and keeps the other backslashes.
pub(crate) fn unescape_punctuation(text: &[u8]) -> Cow<'_, [u8]> {
    if !text.contains(&b'\\') {
        return text.into();
    }
    let mut bytes = text.iter().copied().peekable();
    std::iter::from_fn(|| {
        let byte = bytes.next()?;
        let is_escaped =
            |next: &u8| byte == b'\\' && (next.is_ascii_punctuation() || next.is_ascii_whitespace());
        bytes.next_if(is_escaped).or(Some(byte))
    })
    .collect()
}

/// The text in lower case. In invalid UTF-8, only ASCII letters change.
pub(crate) fn lower(text: &[u8]) -> Cow<'_, [u8]> {
    if text.iter().all(|byte| byte.is_ascii() && !byte.is_ascii_uppercase()) {
        return text.into();
    }
    match str::from_utf8(text) {
        // Convert each character by itself, so that a prefix is folded like the whole word.
        Ok(text) => String::from_iter(text.chars().flat_map(char::to_lowercase)).into_bytes().into(),
        Err(_) => text.to_ascii_lowercase().into(),
    }
}

pub(crate) fn has_ideographs(text: &[u8]) -> bool {
    has_any(text, is_ideograph)
}

/// Whether a text has a character beyond ASCII that `is_wanted` accepts.
#[inline]
fn has_any(text: &[u8], is_wanted: impl Fn(char) -> bool) -> bool {
    !text.is_ascii() && str::from_utf8(text).is_ok_and(|text| text.contains(is_wanted))
}

/// The bytes with which an ideograph can begin in UTF-8.
pub(crate) const IDEOGRAPH_LEADS: RangeInclusive<u8> = 0xe3..=0xf0;

/// Whether a character is Han, kana or Hangul. In these scripts, spaces don't reliably separate words.
fn is_ideograph(character: char) -> bool {
    matches!(
        u32::from(character),
        0x3005 | 0x3007 | 0x3041..=0x30fa | 0x30fc..=0x30ff | 0x3400..=0x4dbf | 0x4e00..=0x9fff | 0xac00..=0xd7a3
            | 0xf900..=0xfaff | 0xff66..=0xff9f | 0x20000..=0x323af
    )
}

#[cfg(test)]
mod tests {
    use super::{PIECE_BYTES, pieces};

    #[test]
    fn pieces_are_short_and_end_between_characters() {
        let ideographs: String = (0x4e00..0x6000).filter_map(char::from_u32).collect();
        for text in [ideographs, "é，".repeat(3000), "one\\ word ".repeat(2000)] {
            let all: Vec<_> =
                pieces(text.as_bytes()).map(|it| str::from_utf8(it).expect("it is whole")).collect();
            assert!(
                all.len() > 2 && all.iter().all(|it| it.len() < PIECE_BYTES + 16 && !it.ends_with("\\ "))
            );
        }
    }
}
