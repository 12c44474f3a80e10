//! The commands that only read documents.

use super::{NO_KEY, NO_PATH, expected, no_path_or, path_at};
use crate::args::is;
use crate::error::Error;
use crate::execute::{Context, REPLY_BYTES_MAX, check_length};
use base::database::documents::{Child, Content, Node, Number};
use base::meter::Meter;
use json::Layout;
use json::path::{Match, Path};
use resp::{Protocol, Writer};

/// An array or an object that is made of values from a document, without copying them.
struct Selection<'a> {
    content: Content<'static>,
    children: Vec<Child<'a>>,
}

impl<'a> Selection<'a> {
    fn array(matches: &[Match<'a>]) -> Self {
        Self {
            content: Content::Array,
            children: matches.iter().map(|found| (&b""[..], found.node)).collect(),
        }
    }
}

impl Node for Selection<'_> {
    fn content(&self) -> Content<'_> {
        self.content
    }

    fn size(&self) -> u64 {
        self.children.iter().map(|(_, child)| child.size()).sum()
    }

    fn count(&self) -> usize {
        self.children.len()
    }

    fn child(&self, rank: usize) -> Option<&dyn Node> {
        self.children.get(rank).map(|(_, child)| *child)
    }

    fn member(&self, name: &[u8]) -> Option<(usize, &dyn Node)> {
        self.children()
            .enumerate()
            .find_map(|(rank, (found, child))| (found == name).then_some((rank, child)))
    }

    fn children(&self) -> Box<dyn Iterator<Item = Child<'_>> + '_> {
        Box::new(self.children.iter().map(|(name, child)| (*name, *child as _)))
    }
}

pub(super) fn format(node: &dyn Node, layout: Layout<'_>, meter: Meter<'_>) -> Result<Vec<u8>, Error> {
    let bytes_max = REPLY_BYTES_MAX.min(meter.work_bytes_left());
    json::format(node, layout, bytes_max)
        .map_err(|_| meter.charge_work(bytes_max + 1).map_or_else(Error::from, |()| Error::ReplyTooLong))
}

/// The value that stands for a path's matches: the first for a legacy path, and otherwise their array.
fn result_of<'a>(matches: &'a Selection<'_>, is_legacy: bool) -> Option<&'a dyn Node> {
    if is_legacy { matches.child(0) } else { Some(matches) }
}

pub(super) fn get(c: &mut Context<'_>) -> Result<(), Error> {
    let (mut layout, mut texts, mut rest) = (Layout::default(), Vec::new(), c.args[2..].iter());
    while let Some(&arg) = rest.next() {
        let mut value = || rest.next().copied().ok_or(Error::Arity("json.get"));
        match arg {
            _ if is(arg, "indent") => layout.indent = value()?,
            _ if is(arg, "newline") => layout.newline = value()?,
            _ if is(arg, "space") => layout.space = value()?,
            _ if is(arg, "noescape") => {}
            // Redis has other formats, which it doesn't document.
            _ if is(arg, "format") => is(value()?, "string")
                .then_some(())
                .ok_or(Error::Other("ERR there is only the format STRING"))?,
            path => texts.push(path),
        }
    }
    let Some(root) = c.db.document(c.args[1])? else {
        c.reply.null();
        return Ok(());
    };
    if texts.is_empty() {
        texts.push(b".");
    }
    let (mut selections, mut is_legacy) = (Vec::new(), true);
    for text in &texts {
        let path = super::parse_path(c, text)?;
        is_legacy &= path.is_legacy();
        selections.push(Selection::array(&path.select_metered(root, c.meter)?));
    }
    let results = selections.iter().map(|matches| result_of(matches, is_legacy).ok_or(NO_PATH));
    let results: Vec<&dyn Node> = results.collect::<Result<_, _>>()?;
    let text = if let [only] = results[..] {
        format(only, layout, c.meter)?
    } else {
        let mut seen = std::collections::BTreeSet::new();
        let children = texts.into_iter().zip(results).filter(|(path, _)| seen.insert(*path)).collect();
        format(&Selection { content: Content::Object, children }, layout, c.meter)?
    };
    c.reply.bulk(&text);
    Ok(())
}

pub(super) fn mget(c: &mut Context<'_>) -> Result<(), Error> {
    let (keys, path) = (&c.args[1..c.args.len() - 1], path_at(c, c.args.len() - 1)?);
    let start = c.reply.position();
    c.reply.array(keys.len());
    for key in keys {
        let matches =
            c.db.document(key).ok().flatten().map(|root| path.select_metered(root, c.meter)).transpose()?;
        let matches = matches.as_deref().map(Selection::array);
        let result = matches.as_ref().and_then(|matches| result_of(matches, path.is_legacy()));
        c.reply.bulk_or_null(
            result.map(|node| format(node, Layout::default(), c.meter)).transpose()?.as_deref(),
        );
        check_length(c.reply.position() - start, c.meter)?;
    }
    Ok(())
}

/// Writes a result for each match. `write` returns `None`, and writes nothing, for a match of another type.
///
/// For a legacy path only the first match counts. If there is no match, the result is `if_none`, where `Ok`
/// means null. If the match has another type, the result is `if_other`.
pub(super) fn write_each(
    reply: &mut Writer<'_>,
    path: &Path,
    matches: &[Match<'_>],
    if_none: Result<(), Error>,
    if_other: impl Fn() -> Error,
    write: impl Fn(&mut Writer<'_>, &dyn Node) -> Option<()>,
) -> Result<(), Error> {
    if path.is_legacy() {
        let Some(first) = matches.first() else { return if_none.map(|()| reply.null()) };
        return write(reply, first.node).ok_or_else(if_other);
    }
    let start = reply.position();
    reply.array(matches.len());
    matches.iter().try_for_each(|found| {
        write(reply, found.node).unwrap_or_else(|| reply.null());
        check_length(reply.position() - start, reply.meter())
    })
}

/// Runs a command that describes the matches of the path after its key, as [`write_each`] does. Without the
/// key, the result is null for a legacy path, and `if_no_key` otherwise.
fn describe(
    c: &mut Context<'_>,
    (if_no_key, if_none): (Result<(), Error>, Result<(), Error>),
    if_other: impl Fn() -> Error,
    write: impl Fn(&mut Writer<'_>, &dyn Node) -> Option<()>,
) -> Result<(), Error> {
    let (document, path) = (c.db.document(c.args[1])?, path_at(c, 2)?);
    match document {
        Some(root) => {
            write_each(&mut c.reply, &path, &path.select_metered(root, c.meter)?, if_none, if_other, write)
        }
        None => {
            if_no_key.or_else(|error| path.is_legacy().then_some(()).ok_or(error)).map(|()| c.reply.null())
        }
    }
}

pub(super) fn types(c: &mut Context<'_>) -> Result<(), Error> {
    if c.reply.protocol() == Protocol::Resp3 {
        c.reply.array(1);
    }
    describe(
        c,
        (Ok(()), Ok(())),
        || NO_PATH,
        |reply, node| {
            reply.text(match node.content() {
                Content::Null => "null",
                Content::Bool(_) => "boolean",
                Content::Number(Number::Float(_)) => "number",
                Content::Number(_) => "integer",
                Content::String(_) => "string",
                Content::Array => "array",
                Content::Object => "object",
            });
            Some(())
        },
    )
}

pub(super) fn string_lengths(c: &mut Context<'_>) -> Result<(), Error> {
    describe(
        c,
        (Err(NO_KEY), Err(NO_PATH)),
        || expected("string"),
        |reply, node| {
            let Content::String(text) = node.content() else { return None };
            reply.count(text.len() as u64);
            Some(())
        },
    )
}

pub(super) fn array_lengths(c: &mut Context<'_>) -> Result<(), Error> {
    describe(
        c,
        (Err(NO_KEY), Err(NO_PATH)),
        || no_path_or("not an array"),
        |reply, node| (node.content() == Content::Array).then(|| reply.count(node.count() as u64)),
    )
}

pub(super) fn object_lengths(c: &mut Context<'_>) -> Result<(), Error> {
    let if_no_key = Error::Other("ERR Path does not exist or not an object");
    describe(
        c,
        (Err(if_no_key), Ok(())),
        || expected("object"),
        |reply, node| (node.content() == Content::Object).then(|| reply.count(node.count() as u64)),
    )
}

pub(super) fn names(c: &mut Context<'_>) -> Result<(), Error> {
    describe(
        c,
        (Err(NO_KEY), Ok(())),
        || no_path_or("not an object"),
        |reply, node| {
            (node.content() == Content::Object).then(|| {
                reply.array(node.count());
                node.children().for_each(|(name, _)| reply.bulk(name));
            })
        },
    )
}

pub(super) fn resp(c: &mut Context<'_>) -> Result<(), Error> {
    describe(
        c,
        (Ok(()), Err(NO_PATH)),
        || NO_PATH,
        |reply, node| {
            write_nested(reply, node);
            Some(())
        },
    )
}

/// Writes an array or an object as an array that begins with its opening bracket.
fn write_nested(reply: &mut Writer<'_>, node: &dyn Node) {
    match node.content() {
        Content::Null => reply.null(),
        Content::Bool(value) => reply.simple(&value.to_string()),
        Content::Number(number) => write_number(reply, number),
        Content::String(text) => reply.bulk(text),
        Content::Array => {
            reply.array(1 + node.count());
            reply.simple("[");
            node.children().for_each(|(_, element)| write_nested(reply, element));
        }
        Content::Object => {
            reply.array(1 + 2 * node.count());
            reply.simple("{");
            for (name, value) in node.children() {
                reply.bulk(name);
                write_nested(reply, value);
            }
        }
    }
}

pub(super) fn write_number(reply: &mut Writer<'_>, number: Number) {
    match number {
        Number::Integer(number) => reply.integer(number),
        number => reply.double(number.to_f64()),
    }
}

pub(super) fn memory(c: &mut Context<'_>) -> Result<(), Error> {
    let (document, path) = (c.db.document(c.args[2])?, path_at(c, 3)?);
    let matches = document.map(|root| path.select_metered(root, c.meter)).transpose()?;
    if matches.is_none() && path.is_legacy() {
        c.reply.integer(0);
        return Ok(());
    }
    write_each(
        &mut c.reply,
        &path,
        &matches.unwrap_or_default(),
        Err(NO_PATH),
        || NO_PATH,
        |reply, node| {
            reply.count(node.size());
            Some(())
        },
    )
}
