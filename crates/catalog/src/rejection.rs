//! Why the catalog has rejected a command.
//!
//! A rejection is stored and sent as its text, by which nodes of all releases recognize it. So the fixed
//! texts must never change.

/// The reason of a rejection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Rejection {
    /// A search index has that name.
    IndexExists,
    /// No search index has the command's id any more.
    IndexChanged,
    /// The command was checked against an older placement.
    PlacementChanged,
    /// Any other reason. Its text is only shown, and never interpreted.
    Other(String),
}

impl Rejection {
    /// The reason in words.
    pub fn text(&self) -> &str {
        match self {
            // Redis's error, which programs compare literally.
            Self::IndexExists => "Index already exists",
            Self::IndexChanged => "Unknown index name (no such index): it was dropped or altered meanwhile",
            Self::PlacementChanged => "the placement has changed meanwhile",
            Self::Other(text) => text,
        }
    }

    pub(crate) fn from_text(text: String) -> Self {
        [Self::IndexExists, Self::IndexChanged, Self::PlacementChanged]
            .into_iter()
            .find(|it| it.text() == text)
            .unwrap_or(Self::Other(text))
    }
}

impl<T: Into<String>> From<T> for Rejection {
    fn from(text: T) -> Self {
        Self::Other(text.into())
    }
}

#[cfg(test)]
mod tests {
    use super::Rejection;

    #[test]
    fn rejections_of_release_0_3_0_are_recognized() {
        assert_eq!(Rejection::from_text("Index already exists".into()), Rejection::IndexExists);
        let changed = "Unknown index name (no such index): it was dropped or altered meanwhile";
        assert_eq!(Rejection::from_text(changed.into()), Rejection::IndexChanged);
    }
}
