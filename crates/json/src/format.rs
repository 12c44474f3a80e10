//! Formats values as JSON text, byte for byte as Redis does.

use base::database::documents::{Child, Content, Node, Number};
use std::io::Write;

/// The white space of formatted text. The default has none.
#[derive(Clone, Copy, Debug, Default)]
pub struct Layout<'a> {
    /// Indents a line by one level.
    pub indent: &'a [u8],
    /// Ends a line.
    pub newline: &'a [u8],
    /// Follows the colon of a member.
    pub space: &'a [u8],
}

/// The text exceeds the length that the caller allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TooLong;

/// A value as compact text.
pub fn to_text(node: &dyn Node) -> Vec<u8> {
    format(node, Layout::default(), usize::MAX).expect("no text is that long")
}

/// A value as text of at most `bytes_max`.
pub fn format(node: &dyn Node, layout: Layout<'_>, bytes_max: usize) -> Result<Vec<u8>, TooLong> {
    let mut formatter = Formatter { text: Vec::new(), layout, bytes_max };
    formatter.value(node, 0)?;
    Ok(formatter.text)
}

struct Formatter<'a> {
    text: Vec<u8>,
    layout: Layout<'a>,
    bytes_max: usize,
}

impl Formatter<'_> {
    fn value(&mut self, node: &dyn Node, depth: usize) -> Result<(), TooLong> {
        match node.content() {
            Content::Null => self.text.extend_from_slice(b"null"),
            Content::Bool(value) => self.display(value),
            Content::Number(Number::Integer(number)) => self.display(number),
            Content::Number(Number::Large(number)) => self.display(number),
            Content::Number(Number::Float(number)) => self.display(ryu::Buffer::new().format(number)),
            Content::String(text) => {
                self.check_room(text.len())?;
                self.string(text)
            }
            Content::Array => self.container(*b"[]", node.children(), depth)?,
            Content::Object => self.container(*b"{}", node.children(), depth)?,
        }
        self.check_room(0)
    }

    fn container<'n>(
        &mut self,
        [open, close]: [u8; 2],
        children: impl Iterator<Item = Child<'n>>,
        depth: usize,
    ) -> Result<(), TooLong> {
        self.text.push(open);
        let mut is_empty = true;
        for (name, value) in children {
            if !std::mem::take(&mut is_empty) {
                self.text.push(b',');
            }
            self.new_line(depth + 1)?;
            if open == b'{' {
                self.string(name);
                self.text.push(b':');
                self.text.extend_from_slice(self.layout.space);
            }
            self.value(value, depth + 1)?;
        }
        if !is_empty {
            self.new_line(depth)?;
        }
        self.text.push(close);
        Ok(())
    }

    fn new_line(&mut self, depth: usize) -> Result<(), TooLong> {
        let Layout { indent, newline, .. } = self.layout;
        self.text.extend_from_slice(newline);
        if !indent.is_empty() {
            self.check_room(indent.len().saturating_mul(depth))?;
            (0..depth).for_each(|_| self.text.extend_from_slice(indent));
        }
        Ok(())
    }

    fn string(&mut self, text: &[u8]) {
        serde_json::to_writer(&mut self.text, &String::from_utf8_lossy(text))
            .expect("a vector takes any text");
    }

    fn display(&mut self, value: impl std::fmt::Display) {
        write!(self.text, "{value}").expect("a vector takes any text");
    }

    fn check_room(&self, bytes: usize) -> Result<(), TooLong> {
        if self.text.len().saturating_add(bytes) > self.bytes_max { Err(TooLong) } else { Ok(()) }
    }
}
