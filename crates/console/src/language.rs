//! The console's two languages. Each text stands beside its translation where it is used, so none can be
//! missing.

/// Formats the English or the Chinese text. Both may name variables, as in `format!`.
macro_rules! tr {
    ($language:expr, $english:literal, $chinese:literal $(,)?) => {
        match $language {
            $crate::language::Language::English => format!($english),
            $crate::language::Language::Chinese => format!($chinese),
        }
    };
}

/// The language of a page.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Language {
    #[default]
    English,
    Chinese,
}

impl Language {
    /// The first supported language of an `Accept-Language` header or a cookie. Browsers list them in the
    /// order of preference.
    pub(crate) fn from_tags(tags: &str) -> Option<Self> {
        tags.split(',').find_map(|tag| match tag.trim().split(['-', ';']).next()? {
            "en" => Some(Self::English),
            "zh" => Some(Self::Chinese),
            _ => None,
        })
    }

    /// The language's BCP 47 tag.
    pub(crate) fn tag(self) -> &'static str {
        self.pick("en", "zh-CN")
    }

    /// Chooses the text in this language from two fixed texts.
    pub(crate) fn pick(self, english: &'static str, chinese: &'static str) -> &'static str {
        match self {
            Self::English => english,
            Self::Chinese => chinese,
        }
    }
}
