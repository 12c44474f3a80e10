//! The commands that build a large JSON document in chunks.
//!
//! A container that is too large for one chunk is first written empty, and then filled in the order of its
//! children. Each command names one place by its path, so a missing staging key makes the command fail.

use super::{Command, Emit, to_command};
use base::database::documents::{Json, Node};
use json::to_text;

/// A container is divided only if its path is shorter than this, since every chunk repeats the path.
const PATH_BYTES_MAX: usize = 1 << 10;

/// An object is divided only if its names are shorter than this, since a node limits the length of a path.
const NAME_BYTES_MAX: usize = 256 << 10;

/// The children of a container, each with its name if it is a member of an object.
type Children<'a> = Box<dyn Iterator<Item = (Option<&'a [u8]>, &'a Json)> + 'a>;

/// The first chunk of a value: a container without its children, or a whole value that can't be divided.
pub(super) fn first_chunk(value: &Json) -> Json {
    match value {
        Json::Array(_) => Json::Array(Vec::new()),
        Json::Object(_) if can_divide(value) => Json::Object(Vec::new()),
        whole => whole.clone(),
    }
}

fn can_divide(value: &Json) -> bool {
    value.count() > 0 && value.children().all(|(name, _)| name.len() < NAME_BYTES_MAX)
}

/// Emits the commands that add the children of `container` to its [`first_chunk`], which is at `path`.
pub(super) fn emit_children<E>(
    key: &[u8],
    (path, container): (&[u8], &Json),
    chunk_bytes: usize,
    emit: Emit<'_, E>,
) -> Result<(), E> {
    let (start, children): (Command, Children<'_>) = match container {
        Json::Array(elements) => {
            (to_command(&[b"JSON.ARRAPPEND", key, path]), Box::new(elements.iter().map(|it| (None, it))))
        }
        Json::Object(members) if can_divide(container) => {
            (to_command(&[b"JSON.MSET"]), Box::new(members.iter().map(|(name, it)| (Some(&name[..]), it))))
        }
        _ => return Ok(()),
    };
    let (mut command, mut bytes) = (start.clone(), 0);
    for (rank, (name, child)) in children.enumerate() {
        let (size, child_path) = (child.size() as usize, || path_of_child(path, rank, name));
        let is_divided = size > chunk_bytes && child_path().len() < PATH_BYTES_MAX;
        if name.is_some() {
            command.extend([key.to_vec(), child_path()]);
            bytes += key.len() + command.last().map_or(0, Vec::len);
        }
        command.push(if is_divided { to_text(&first_chunk(child)) } else { to_text(child) });
        bytes += size;
        if bytes >= chunk_bytes {
            emit(std::mem::replace(&mut command, start.clone()))?;
            bytes = 0;
        }
        if is_divided {
            emit_children(key, (&child_path(), child), chunk_bytes, emit)?;
        }
    }
    if bytes > 0 { emit(command) } else { Ok(()) }
}

/// The JSONPath of the member with this name, or else of the element at `rank`.
fn path_of_child(parent: &[u8], rank: usize, name: Option<&[u8]>) -> Vec<u8> {
    let Some(name) = name else { return [parent, format!("[{rank}]").as_bytes()].concat() };
    let mut path = [parent, b"[\""].concat();
    for byte in name {
        if matches!(byte, b'"' | b'\\') {
            path.push(b'\\');
        }
        path.push(*byte);
    }
    path.extend(b"\"]");
    path
}
