//! Writes the `name:value` lines of INFO. Monitoring tools poll INFO, and most of its 150 values are plain
//! texts and integers, so those are appended without the formatting machinery.

use super::human;
use std::fmt::{self, Write};

/// The text of an INFO reply.
pub(super) struct Fields {
    pub(super) text: String,
}

/// A field's name or value.
pub(super) trait Text {
    fn append_to(&self, text: &mut String);
}

impl Fields {
    pub(super) fn section(&mut self, title: &str) {
        self.text.push_str(if self.text.is_empty() { "# " } else { "\r\n# " });
        self.text.push_str(title);
        self.text.push_str("\r\n");
    }

    pub(super) fn field(&mut self, name: impl Text, value: impl Text) {
        name.append_to(&mut self.text);
        self.text.push(':');
        value.append_to(&mut self.text);
        self.text.push_str("\r\n");
    }

    /// Writes a size in bytes, and again in human-readable form.
    pub(super) fn size(&mut self, name: &str, bytes: u64) {
        self.field(name, bytes);
        self.text.push_str(name);
        self.field("_human", human(bytes));
    }

    pub(super) fn flag(&mut self, name: &str, value: bool) {
        self.field(name, if value { "1" } else { "0" });
    }
}

impl Text for str {
    fn append_to(&self, text: &mut String) {
        text.push_str(self);
    }
}

impl Text for String {
    fn append_to(&self, text: &mut String) {
        text.push_str(self);
    }
}

impl Text for fmt::Arguments<'_> {
    fn append_to(&self, text: &mut String) {
        // Writing to a String can't fail.
        let _ = text.write_fmt(*self);
    }
}

impl<T: Text + ?Sized> Text for &T {
    fn append_to(&self, text: &mut String) {
        (**self).append_to(text);
    }
}

macro_rules! integers {
    ($($integer:ty),*) => {$(
        impl Text for $integer {
            fn append_to(&self, text: &mut String) {
                text.push_str(self.format_into(&mut core::fmt::NumBuffer::new()));
            }
        }
    )*};
}

integers!(u16, u32, u64, usize, i32, i64);
