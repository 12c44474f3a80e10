//! A key's type, TTL and length.

use crate::error::Error;
use crate::format;
use crate::language::Language;
use crate::session::{Command, Reply, Session, checked, command, is_key_denied, read_probe};
use crate::text::NAME_BYTES_MAX;
use base::database::Kind;
use maud::{Markup, html};

/// The types, in the order in which they are offered.
pub(super) const KINDS: [Kind; 8] =
    [Kind::String, Kind::Hash, Kind::List, Kind::Set, Kind::SortedSet, Kind::Stream, Kind::Json, Kind::Bloom];

/// A key's metadata, without its value.
#[derive(Clone, Copy)]
pub(super) struct Summary {
    pub(super) kind: Kind,
    /// The TTL: `None` if the user may not ask for it, `Some(None)` if the key doesn't expire.
    pub(super) ttl_ms: Option<Option<u64>>,
    /// The bytes of a string or a document, or the elements of a collection, if the user may ask.
    pub(super) length: Option<u64>,
    /// Whether the user may only write the key. TYPE is allowed for such a key too.
    is_write_only: bool,
}

/// A key's summary, `None` if it doesn't exist, or the reason why it can't be read.
pub(super) type Lookup = Result<Option<Summary>, Error>;

/// Looks up keys, in two round trips.
pub(super) async fn read_all(session: &mut Session<'_>, keys: &[&[u8]]) -> Result<Vec<Lookup>, Error> {
    let commands: Vec<_> = keys.iter().flat_map(|key| [command!["TYPE", key], read_probe(key)]).collect();
    let mut lookups = Vec::new();
    let mut lengths = Vec::new();
    for (key, replies) in keys.iter().zip(session.call_all(&commands).await?.as_chunks::<2>().0) {
        let ttl_ms = replies[1].error().is_none().then(|| replies[1].count());
        let is_write_only = is_key_denied(&replies[1]);
        let kind = checked(replies[0].clone()).map(|name| kind_named(&name.text()));
        if let Ok(Some(kind)) = kind {
            lengths.push(length_command(kind, key));
        }
        lookups.push(kind.map(|kind| kind.map(|kind| Summary { kind, ttl_ms, length: None, is_write_only })));
    }
    for (summary, length) in lookups.iter_mut().flatten().flatten().zip(session.call_all(&lengths).await?) {
        summary.length = length.count();
    }
    Ok(lookups)
}

/// Whether a lookup shows that the user may read the key. The node checks the ACL before it can fail in any
/// other way.
pub(super) fn is_readable(lookup: &Lookup) -> bool {
    match lookup {
        Ok(summary) => summary.is_some_and(|summary| !summary.is_write_only),
        Err(error) => !error.is_denied(),
    }
}

/// Looks up one key.
pub(super) async fn read(session: &mut Session<'_>, key: &[u8]) -> Lookup {
    read_all(session, &[key]).await?.remove(0)
}

/// The type that TYPE reports with this name.
pub(super) fn kind_named(name: &str) -> Option<Kind> {
    KINDS.into_iter().find(|kind| kind.name() == name)
}

fn length_command(kind: Kind, key: &[u8]) -> Command {
    let name = match kind {
        Kind::String => "STRLEN",
        Kind::Hash => "HLEN",
        Kind::List => "LLEN",
        Kind::Set => "SCARD",
        Kind::SortedSet => "ZCARD",
        Kind::Stream => "XLEN",
        Kind::Json => return command!["JSON.DEBUG", "MEMORY", key],
        Kind::Bloom => "BF.CARD",
    };
    command![name, key]
}

pub(super) fn kind_title(language: Language, kind: Kind) -> &'static str {
    match kind {
        Kind::String => language.pick("String", "字符串"),
        Kind::Hash => language.pick("Hash", "哈希"),
        Kind::List => language.pick("List", "列表"),
        Kind::Set => language.pick("Set", "集合"),
        Kind::SortedSet => language.pick("Sorted set", "有序集合"),
        Kind::Stream => language.pick("Stream", "流"),
        Kind::Json => "JSON",
        Kind::Bloom => language.pick("Bloom filter", "布隆过滤器"),
    }
}

pub(super) fn kind_badge(language: Language, kind: Kind) -> Markup {
    html! { span class={ "badge kind-" (kind.name()) } { (kind_title(language, kind)) } }
}

/// Why a key with a name above [`NAME_BYTES_MAX`] can't be opened.
pub(super) fn name_too_long(language: Language) -> String {
    let limit = format::bytes(NAME_BYTES_MAX as u64);
    tr!(
        language,
        "The name is longer than this view's limit of {limit}. Use the command line.",
        "键名超过了本页 {limit} 的上限，请使用命令行。"
    )
}

impl Summary {
    /// Formats the key's length with its unit: `12 B`, `3 fields`.
    pub(super) fn size(&self, language: Language) -> Option<String> {
        let length = self.length?;
        let (english, chinese) = match self.kind {
            Kind::String | Kind::Json => return Some(format::bytes(length)),
            Kind::Hash => (["field", "fields"], "个字段"),
            Kind::List | Kind::Bloom => (["item", "items"], "个元素"),
            Kind::Set | Kind::SortedSet => (["member", "members"], "个成员"),
            Kind::Stream => (["entry", "entries"], "条消息"),
        };
        Some(format!(
            "{} {}",
            format::count(length),
            language.pick(english[usize::from(length != 1)], chinese)
        ))
    }
}
