//! Reads a collection's elements, a page or one at a time.

use super::address::Address;
use super::scan::Scan;
use crate::error::Error;
use crate::format;
use crate::session::{Command, Reply, Session, checked, command};
use crate::text::{self, NAME_BYTES_MAX};
use base::database::Kind;
use resp::Frame;

/// The numbers of elements in a page, in the order in which they are tried. The smaller sizes are for
/// elements so large that a reply would exceed its limit.
const PAGE_SIZES: [usize; 3] = [50, 5, 1];
/// A page reads a hash's values only up to this size.
const PAGE_VALUE_BYTES_MAX: u64 = 32 << 10;
/// The prefix of an element's reference by digest. It isn't a valid escape, so no escaped name starts with
/// it.
const DIGEST_PREFIX: &str = r"\#";

/// An element of a collection.
pub(super) enum Element {
    /// A field of a hash. In a page, `value` is empty if the value is large.
    Field { name: Vec<u8>, value: Vec<u8>, length: u64, ttl_ms: Option<u64> },
    /// An item of a list. `list_length` is known only for an item that was read by itself.
    Item { index: u64, value: Vec<u8>, list_length: Option<u64> },
    /// A member of a set, or with a score a member of a sorted set.
    Member { name: Vec<u8>, score: Option<String> },
    /// An entry of a stream.
    Entry { id: String, fields: Vec<(Vec<u8>, Vec<u8>)> },
}

/// A page of elements, with the positions of its neighbours.
#[derive(Default)]
pub(super) struct Page {
    pub(super) elements: Vec<Element>,
    pub(super) previous: Option<String>,
    pub(super) next: Option<String>,
}

impl Element {
    /// Names the element in a URL. A long name is replaced by its digest, and found again in its page.
    pub(super) fn reference(&self) -> String {
        match self {
            Self::Field { name, .. } | Self::Member { name, .. } if name.len() > NAME_BYTES_MAX => {
                format!("{DIGEST_PREFIX}{}", text::digest(name))
            }
            Self::Field { name, .. } | Self::Member { name, .. } => format::escaped(name),
            Self::Item { index, .. } => index.to_string(),
            Self::Entry { id, .. } => id.clone(),
        }
    }

    /// A digest by which an edit notices that the element has changed since the user saw it. A list's length
    /// is part of the digest, since a push or a pop may move an equal value to this index.
    pub(super) fn digest(&self) -> String {
        match self {
            Self::Field { value, .. } => text::digest(value),
            Self::Item { value, list_length, .. } => text::digest((value, list_length)),
            Self::Member { name, score } => text::digest((name, score)),
            Self::Entry { id, .. } => text::digest(id),
        }
    }
}

/// The command that reads a document as indented text.
pub(super) fn document_command(key: &[u8]) -> Command {
    command!["JSON.GET", key, "INDENT", "  ", "NEWLINE", "\n", "SPACE", " "]
}

/// Whether pages start at an index, rather than at a cursor or an id.
pub(super) fn is_indexed(kind: Kind, address: &Address) -> bool {
    kind == Kind::List || (kind == Kind::SortedSet && address.find.is_empty())
}

/// Reads the page that `address` names.
pub(super) async fn page(
    session: &mut Session<'_>,
    kind: Kind,
    key: &[u8],
    address: &Address,
) -> Result<Page, Error> {
    for size in PAGE_SIZES {
        let result = match kind {
            Kind::Stream => stream_page(session, key, &address.at, size).await,
            _ if is_indexed(kind, address) => indexed_page(session, kind, key, &address.at, size).await,
            _ => scanned_page(session, kind, key, address, size).await,
        };
        if !matches!(result, Err(Error::ReplyTooLarge)) {
            return result;
        }
    }
    Err(Error::ReplyTooLarge)
}

async fn indexed_page(
    session: &mut Session<'_>,
    kind: Kind,
    key: &[u8],
    at: &str,
    size: usize,
) -> Result<Page, Error> {
    let (size, is_list) = (size as u64, kind == Kind::List);
    let length = session.call(command![if is_list { "LLEN" } else { "ZCARD" }, key]).await?;
    let length = length.count().unwrap_or_default();
    let first = at.parse().unwrap_or(0).min(length.saturating_sub(1));
    let (start, stop) = (first.to_string(), (first + size - 1).to_string());
    let elements = if is_list {
        let values = session.call(command!["LRANGE", key, start, stop]).await?;
        let item = |(index, value): (u64, &Frame)| Element::Item {
            index,
            value: value.bytes().into(),
            list_length: None,
        };
        (first..).zip(values.items()).map(item).collect()
    } else {
        scored(session.call(command!["ZRANGE", key, start, stop, "WITHSCORES"]).await?.items())
    };
    Ok(Page {
        elements,
        previous: (first > 0).then(|| first.saturating_sub(size).to_string()),
        next: (first + size < length).then(|| (first + size).to_string()),
    })
}

async fn scanned_page(
    session: &mut Session<'_>,
    kind: Kind,
    key: &[u8],
    address: &Address,
    size: usize,
) -> Result<Page, Error> {
    let mut options = command!["MATCH", text::glob(&address.find)];
    let name = match kind {
        Kind::Hash => {
            options.push("NOVALUES".into());
            "HSCAN"
        }
        Kind::Set => "SSCAN",
        _ => "ZSCAN",
    };
    let scan = Scan { head: command![name, key], options, count: size };
    let step = scan.step(session, address.at.parse().unwrap_or(0), size).await?;
    let mut names: Vec<_> = step.matches.iter().map(Reply::bytes).collect();
    names.sort_unstable();
    let elements = match kind {
        Kind::Hash => fields(session, key, &names).await?,
        Kind::Set => names.iter().map(|name| Element::Member { name: name.to_vec(), score: None }).collect(),
        _ => scored(&step.matches),
    };
    Ok(Page { elements, previous: None, next: (step.cursor != 0).then(|| step.cursor.to_string()) })
}

/// Reads the TTLs and the small values of a hash's fields.
async fn fields(session: &mut Session<'_>, key: &[u8], names: &[&[u8]]) -> Result<Vec<Element>, Error> {
    let lengths: Vec<_> = names.iter().map(|name| command!["HSTRLEN", key, name]).collect();
    let lengths: Vec<_> =
        session.call_all(&lengths).await?.iter().map(|length| length.count().unwrap_or(0)).collect();
    let mut commands = Vec::new();
    for (name, length) in names.iter().zip(&lengths) {
        commands.push(command!["HPTTL", key, "FIELDS", "1", name]);
        commands.extend((*length <= PAGE_VALUE_BYTES_MAX).then(|| command!["HGET", key, name]));
    }
    let mut replies = session.call_all(&commands).await?.into_iter();
    let mut next = || replies.next().unwrap_or(Frame::Null);
    let mut elements = Vec::new();
    for (name, length) in names.iter().zip(lengths) {
        let ttl_ms = field_ttl(&next());
        let value = if length <= PAGE_VALUE_BYTES_MAX { checked(next())?.bytes().into() } else { Vec::new() };
        elements.push(Element::Field { name: name.to_vec(), value, length, ttl_ms });
    }
    Ok(elements)
}

/// Reads a stream's entries, the newest first.
async fn stream_page(session: &mut Session<'_>, key: &[u8], at: &str, size: usize) -> Result<Page, Error> {
    let start = if at.is_empty() { "+" } else { at };
    let reply = session.call(command!["XREVRANGE", key, start, "-", "COUNT", size.to_string()]).await?;
    let elements: Vec<_> = reply.items().iter().filter_map(entry).collect();
    let next = elements.get(size - 1).map(|last| format!("({}", last.reference()));
    Ok(Page { elements, previous: None, next })
}

/// Reads the element that `address` names, if it exists.
pub(super) async fn read(
    session: &mut Session<'_>,
    kind: Kind,
    key: &[u8],
    address: &Address,
) -> Result<Option<Element>, Error> {
    let reference = address.item.as_deref().unwrap_or_default();
    let name = if reference.starts_with(DIGEST_PREFIX) {
        let elements = page(session, kind, key, address).await?.elements;
        match elements.into_iter().find(|element| element.reference() == reference) {
            Some(Element::Field { name, .. } | Element::Member { name, .. }) => name,
            _ => return Ok(None),
        }
    } else {
        text::parse(session.language, reference)?
    };
    read_named(session, kind, key, name).await
}

/// Reads an element by its name, index or id, if it exists.
pub(super) async fn read_named(
    session: &mut Session<'_>,
    kind: Kind,
    key: &[u8],
    name: Vec<u8>,
) -> Result<Option<Element>, Error> {
    Ok(match kind {
        Kind::String | Kind::Json | Kind::Bloom => None,
        Kind::Hash => {
            let commands = [command!["HPTTL", key, "FIELDS", "1", name], command!["HGET", key, name]];
            let mut replies = session.call_all(&commands).await?;
            let Frame::Bulk(value) = checked(replies.remove(1))? else { return Ok(None) };
            Some(Element::Field { name, length: value.len() as u64, value, ttl_ms: field_ttl(&replies[0]) })
        }
        Kind::List => {
            let Ok(index) = String::from_utf8_lossy(&name).parse() else { return Ok(None) };
            let mut replies =
                session.call_all(&[command!["LLEN", key], command!["LINDEX", key, name]]).await?;
            let Frame::Bulk(value) = checked(replies.remove(1))? else { return Ok(None) };
            Some(Element::Item { index, value, list_length: replies[0].count() })
        }
        Kind::Set => {
            let is_member = session.call(command!["SISMEMBER", key, name]).await?.count() == Some(1);
            is_member.then_some(Element::Member { name, score: None })
        }
        Kind::SortedSet => {
            let score = session.call(command!["ZSCORE", key, name]).await?;
            score.as_bytes().map(|_| Element::Member { name, score: Some(score.text()) })
        }
        Kind::Stream => session
            .call(command!["XRANGE", key, name, name, "COUNT", "1"])
            .await?
            .items()
            .first()
            .and_then(entry),
    })
}

fn field_ttl(reply: &Frame) -> Option<u64> {
    reply.items().first()?.count()
}

fn scored(pairs: &[Frame]) -> Vec<Element> {
    let member =
        |pair: &[Frame; 2]| Element::Member { name: pair[0].bytes().into(), score: Some(pair[1].text()) };
    pairs.as_chunks::<2>().0.iter().map(member).collect()
}

fn entry(reply: &Frame) -> Option<Element> {
    let [id, fields] = reply.items() else { return None };
    let fields =
        fields.items().as_chunks::<2>().0.iter().map(|pair| (pair[0].bytes().into(), pair[1].bytes().into()));
    Some(Element::Entry { id: id.text(), fields: fields.collect() })
}
