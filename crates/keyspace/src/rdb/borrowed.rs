//! Decodes values that consist of listpacks without copying their elements. These functions don't report why
//! they have rejected an input, and check only the encoding. The caller checks the elements, such as for
//! duplicates.

use super::listpack::{self, Element};
use super::read::{packed_score, visit_list_node};
use super::string::{read_number, read_string};
use super::{NODE_PACKED, types};
use std::borrow::Cow;

/// An element's bytes. Only the digits of an integer are owned.
type Text<'a> = Cow<'a, [u8]>;

/// The elements of a value that is one listpack, in the order of their encoding.
pub(crate) enum PackedValue<'a> {
    List(Vec<Text<'a>>),
    Set(Vec<Text<'a>>),
    /// Fields and their values.
    Hash(Vec<(Text<'a>, Text<'a>)>),
    /// Members and their scores.
    SortedSet(Vec<(Text<'a>, f64)>),
}

/// Calls `visit` with each element of a typed list. Returns false, perhaps after some calls, unless `typed`
/// is exactly one list of listpacks.
pub(crate) fn visit_list(typed: &[u8], mut visit: impl FnMut(&[u8])) -> bool {
    let Some((&types::LIST_LISTPACKS, mut rest)) = typed.split_first() else { return false };
    let Ok(nodes) = read_number(&mut rest) else { return false };
    (0..nodes).all(|_| visit_list_node(&mut rest, true, &mut visit).is_ok()) && rest.is_empty()
}

/// Passes the elements of a typed value to `take`, if `typed` is exactly one collection in one listpack.
pub(crate) fn with_packed_value<T>(
    typed: &[u8],
    take: impl FnOnce(PackedValue<'_>) -> Option<T>,
) -> Option<T> {
    let (&kind, mut rest) = typed.split_first()?;
    let is_one_listpack = match kind {
        types::LIST_LISTPACKS => read_number(&mut rest) == Ok(1) && read_number(&mut rest) == Ok(NODE_PACKED),
        _ => matches!(kind, types::SET_LISTPACK | types::HASH_LISTPACK | types::SORTED_SET_LISTPACK),
    };
    if !is_one_listpack {
        return None;
    }
    let packed = read_string(&mut rest).ok().filter(|_| rest.is_empty())?;
    let elements = listpack::read(&packed).ok()?;
    let texts = || elements.iter().copied().map(Element::text).collect();
    take(match (kind, elements.as_chunks::<2>()) {
        (types::LIST_LISTPACKS, _) => PackedValue::List(texts()),
        (types::SET_LISTPACK, _) => PackedValue::Set(texts()),
        (types::HASH_LISTPACK, (pairs, [])) => {
            PackedValue::Hash(pairs.iter().map(|[name, value]| (name.text(), value.text())).collect())
        }
        (_, (pairs, [])) => {
            let mut members = Vec::with_capacity(pairs.len());
            for [member, score] in pairs {
                members.push((member.text(), packed_score(*score).ok()?));
            }
            PackedValue::SortedSet(members)
        }
        _ => return None,
    })
}
