//! The translation of changes to JSON documents and Bloom filters, for which Redis needs modules. Each
//! function sees the state before its change.

use super::{Command, Translation};
use crate::types::documents::Stored;
use crate::view::View;
use base::database::Extension;
use base::database::documents::{Change, Edit, Json, Node};
use base::database::filters::FilterEdit;
use json::to_text;
use std::ops::Range;

/// Translates the edit of a document. Each generated path matches exactly one node, since Redis treats nested
/// and repeated matches differently.
pub(crate) fn edit_document(view: &View<'_>, key: &[u8], edit: &Edit) -> Translation {
    let missing = Stored::default();
    let root = view.typed::<Stored>(key).ok().flatten().unwrap_or(&missing);
    let commands =
        locate(root, &edit.at).and_then(|(node, path)| change_node(key, node, &path, &edit.change));
    commands.map_or(Translation::WholeValue, |commands| {
        Translation::Commands(commands.into_iter().map(|command| command.needing(Extension::Json)).collect())
    })
}

/// The node that the ranks lead to, and its path. `None` if a path can't name the node.
fn locate<'a>(root: &'a Stored, ranks: &[usize]) -> Option<(&'a Stored, Vec<u8>)> {
    ranks.iter().try_fold((root, b"$".to_vec()), |(node, path), rank| {
        let (name, child) = node.named_child(*rank)?;
        let path = match name {
            Some(name) => member_path(&path, name)?,
            None => [path, format!("[{rank}]").into_bytes()].concat(),
        };
        Some((child, path))
    })
}

/// The path of an object's member. `None` if the name needs an escape, because JSON modules differ in how
/// they read escapes.
fn member_path(object: &[u8], name: &[u8]) -> Option<Vec<u8>> {
    let is_plain = name.iter().all(|byte| !matches!(byte, b'"' | b'\\' | ..b' '));
    is_plain.then(|| [object, b"[\"", name, b"\"]"].concat())
}

fn change_node(key: &[u8], node: &Stored, path: &[u8], change: &Change) -> Option<Vec<Command>> {
    let set = |path: &[u8], value: &Json| Command::new(&[b"JSON.SET", key, path, &to_text(value)]);
    Some(vec![match change {
        Change::Put(value) => set(path, value),
        Change::Add(name, value) => set(&member_path(path, name)?, value),
        Change::Insert(_, values) if values.is_empty() => return Some(Vec::new()),
        Change::Insert(rank, values) => {
            let insert = Command::new(&[b"JSON.ARRINSERT", key, path, rank.to_string().as_bytes()]);
            insert.with(values.iter().map(|value| to_text(value)))
        }
        Change::Append(text) => {
            Command::new(&[b"JSON.STRAPPEND", key, path, &to_text(&Json::String(text.clone()))])
        }
        Change::Remove(ranks) => return remove_children(key, node, path, ranks.clone()),
    }])
}

fn remove_children(key: &[u8], node: &Stored, path: &[u8], ranks: Range<usize>) -> Option<Vec<Command>> {
    let delete = |path: &[u8]| Command::new(&[b"JSON.DEL", key, path]);
    let keep = |kept: Range<usize>| {
        Command::new(&[b"JSON.ARRTRIM", key, path])
            .with([kept.start, kept.end - 1].map(|rank| rank.to_string()))
    };
    Some(vec![match node {
        _ if ranks.is_empty() => return Some(Vec::new()),
        _ if ranks.len() == node.count() => Command::new(&[b"JSON.CLEAR", key, path]),
        Stored::Array(_) if ranks.start == 0 => keep(ranks.end..node.count()),
        Stored::Array(_) if ranks.end == node.count() => keep(0..ranks.start),
        Stored::Array(_) => delete(&[path, format!("[{}:{}]", ranks.start, ranks.end).as_bytes()].concat()),
        _ => {
            return ranks.map(|rank| Some(delete(&member_path(path, node.named_child(rank)?.0?)?))).collect();
        }
    }])
}

/// Translates the change of an existing filter. A new filter is recorded as the loading of its header, since
/// BF.RESERVE can't express every combination of options.
pub(crate) fn edit_filter(key: &[u8], edit: FilterEdit<'_>) -> Translation {
    let command = match edit {
        FilterEdit::Create(_) => return Translation::NONE,
        FilterEdit::Add(item) => Command::variadic(&[b"BF.MADD", key], [item]),
        FilterEdit::Load(cursor, chunk) => {
            Command::new(&[b"BF.LOADCHUNK", key, cursor.to_string().as_bytes(), chunk])
        }
    };
    command.needing(Extension::Bloom).into()
}
