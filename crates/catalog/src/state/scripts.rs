//! Function libraries and loaded scripts, stored in the catalog so that every node can run them.

use super::codec::copied;
use base::OrdMap;
use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use bytes::Bytes;
use script::{Flags, Function, Library, Sha};
use std::sync::Arc;

/// The maximum number of libraries.
const LIBRARIES_MAX: usize = 1024;

/// The maximum total size of the libraries' code.
const LIBRARIES_BYTES_MAX: usize = 16 << 20;

/// The maximum number of loaded scripts. Beyond this number, the oldest scripts are evicted.
pub(crate) const LOADED_MAX: usize = 1024;

/// The maximum total size of loaded scripts. Beyond this size, the oldest scripts are evicted.
pub(crate) const LOADED_BYTES_MAX: usize = 8 << 20;

/// A function library.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LibraryRecord {
    /// The library's name.
    pub name: String,
    /// The library's source code, including the shebang line.
    pub code: Bytes,
    /// The functions that the library registers.
    pub functions: Vec<Function>,
}

impl From<(Library, Bytes)> for LibraryRecord {
    fn from((library, code): (Library, Bytes)) -> Self {
        Self { name: library.name, code, functions: library.functions }
    }
}

/// How existing libraries are treated when others are added, as in FUNCTION RESTORE.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestorePolicy {
    /// A name collision is an error.
    Add,
    /// Libraries of the same name are replaced.
    Replace,
    /// All existing libraries are deleted first.
    Flush,
}

/// All function libraries and loaded scripts.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ScriptStore {
    libraries: OrdMap<String, Arc<LibraryRecord>>,
    /// Maps a lowercase function name (lookup ignores case) to its library and its index there.
    functions: OrdMap<String, (String, usize)>,
    /// Each script with its position in load order.
    scripts: OrdMap<Sha, (u64, Bytes)>,
    next: u64,
    flushes: u64,
}

impl ScriptStore {
    /// All libraries, by name.
    pub fn libraries(&self) -> impl ExactSizeIterator<Item = &LibraryRecord> {
        self.libraries.values().map(|library| &**library)
    }

    /// How many functions there are.
    pub fn function_count(&self) -> usize {
        self.functions.len()
    }

    /// The function of this name, and the text of its library.
    pub fn function(&self, name: &str) -> Option<(&Bytes, &Function)> {
        let (library, at) = self.functions.get(&name.to_ascii_lowercase())?;
        let library = self.libraries.get(library)?;
        Some((&library.code, library.functions.get(*at)?))
    }

    /// The text of a script that was loaded.
    pub fn script(&self, sha: Sha) -> Option<&Bytes> {
        self.scripts.get(&sha).map(|(_, text)| text)
    }

    /// The texts of the scripts that were loaded.
    pub fn texts(&self) -> impl Iterator<Item = &Bytes> {
        self.scripts.values().map(|(_, text)| text)
    }

    /// How many scripts were loaded, and how many bytes they take.
    pub fn loaded(&self) -> (usize, usize) {
        (self.scripts.len(), self.scripts.values().map(|(_, text)| text.len()).sum())
    }

    /// The number of SCRIPT FLUSHes so far. A node clears its local script cache when this number changes.
    pub fn flushes(&self) -> u64 {
        self.flushes
    }

    /// Adds libraries atomically.
    pub(super) fn put(&mut self, libraries: Vec<LibraryRecord>, policy: RestorePolicy) -> Result<(), String> {
        if policy == RestorePolicy::Flush {
            let mut fresh = Self::default();
            fresh.put(libraries, RestorePolicy::Add)?;
            (self.libraries, self.functions) = (fresh.libraries, fresh.functions);
            return Ok(());
        }
        let mut added = OrdMap::new();
        for library in libraries {
            if library.functions.is_empty() {
                return Err("No functions registered".into());
            }
            let name = library.name.clone();
            let exists = added.insert(name.clone(), Arc::new(library)).is_some();
            if (exists || self.libraries.contains_key(&name)) && policy != RestorePolicy::Replace {
                return Err(format!("Library {name} already exists"));
            }
        }
        let after = || self.libraries.iter().filter(|(name, _)| !added.contains_key(*name)).chain(&added);
        let (count, bytes) =
            after().fold((0, 0), |(count, bytes), (_, it)| (count + 1, bytes + it.code.len()));
        if count > LIBRARIES_MAX {
            return Err(format!(
                "there would be more than {LIBRARIES_MAX} libraries (libraries-max): delete some"
            ));
        }
        if bytes > LIBRARIES_BYTES_MAX {
            return Err(format!(
                "the libraries would take more than {LIBRARIES_BYTES_MAX} bytes (libraries-bytes-max): delete some"
            ));
        }
        let is_taken = |function| self.functions.get(function).is_some_and(|(of, _)| !added.contains_key(of));
        let functions = match index(&added) {
            Ok(functions) if !functions.keys().any(is_taken) => functions,
            // The error names the first collision in the order of all libraries.
            _ => index(&after().map(|(name, it)| (name.clone(), Arc::clone(it))).collect())
                .map_err(|function| format!("Function {function} already exists"))?,
        };
        if count < self.libraries.len() + added.len() {
            self.functions.retain(|_, (library, _)| !added.contains_key(library));
        }
        self.functions.extend(functions);
        self.libraries.extend(added);
        Ok(())
    }

    /// Deletes a library.
    pub(super) fn delete(&mut self, name: &str) -> Result<(), String> {
        if self.libraries.remove(name).is_none() {
            return Err("Library not found".into());
        }
        self.functions.retain(|_, (library, _)| library != name);
        Ok(())
    }

    /// Stores a script, evicting the oldest if over the limits.
    pub(super) fn load(&mut self, text: Bytes) -> Result<(), String> {
        if text.len() > LOADED_BYTES_MAX {
            return Err(format!(
                "a script takes at most {LOADED_BYTES_MAX} bytes (loaded-scripts-bytes-max)"
            ));
        }
        let sha = Sha::of(&text);
        if self.scripts.contains_key(&sha) {
            return Ok(());
        }
        self.next += 1;
        self.scripts.insert(sha, (self.next, text));
        loop {
            let (count, bytes) = self.loaded();
            if count <= LOADED_MAX && bytes <= LOADED_BYTES_MAX {
                return Ok(());
            }
            let oldest = self.scripts.iter().min_by_key(|(_, (order, _))| *order).map(|(sha, _)| *sha);
            let Some(oldest) = oldest else { return Ok(()) };
            self.scripts.remove(&oldest);
        }
    }

    /// Deletes all loaded scripts.
    pub(super) fn flush_scripts(&mut self) {
        self.scripts.clear();
        self.flushes += 1;
    }
}

/// Builds the function index. The error is a function name that two libraries share.
fn index(libraries: &OrdMap<String, Arc<LibraryRecord>>) -> Result<OrdMap<String, (String, usize)>, String> {
    let mut functions = OrdMap::new();
    for (name, library) in libraries {
        for (at, function) in library.functions.iter().enumerate() {
            if functions.insert(function.name.to_ascii_lowercase(), (name.clone(), at)).is_some() {
                return Err(function.name.clone());
            }
        }
    }
    Ok(functions)
}

impl Encode for LibraryRecord {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.str(&self.name);
        to.bytes(&self.code);
        to.u32(self.functions.len() as u32);
        for function in &self.functions {
            to.str(&function.name);
            to.bool(function.description.is_some());
            to.bytes(function.description.as_deref().unwrap_or_default());
            to.u8(function.flags.bits());
        }
    }
}

impl Decode for LibraryRecord {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        let (name, code) = (from.string()?, copied(from.bytes()?));
        let mut functions = Vec::new();
        for _ in 0..from.u32()? {
            let (name, description) =
                (from.string()?, from.padded_option(Decoder::bytes)?.map(|text| text.to_vec()));
            let flags =
                Flags::from_bits(from.u8()?).ok_or(DecodeError::Invalid("the flags of a function"))?;
            functions.push(Function { name, description, flags });
        }
        Ok(Self { name, code, functions })
    }
}

base::enum_codec!(RestorePolicy, "a library restore policy", {
    1 => Add,
    2 => Replace,
    3 => Flush,
});

impl Encode for ScriptStore {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.u32(self.libraries.len() as u32);
        self.libraries.values().for_each(|library| library.encode(to));
        let mut scripts: Vec<&(u64, Bytes)> = self.scripts.values().collect();
        scripts.sort_by_key(|(order, _)| *order);
        scripts.encode(to);
        to.u64(self.next);
        to.u64(self.flushes);
    }
}

impl Decode for ScriptStore {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        let mut store = Self::default();
        for _ in 0..from.u32()? {
            let library = LibraryRecord::decode(from)?;
            if store.libraries.insert(library.name.clone(), Arc::new(library)).is_some() {
                return Err(DecodeError::Invalid("two libraries of one name"));
            }
        }
        store.functions =
            index(&store.libraries).map_err(|_| DecodeError::Invalid("two functions of one name"))?;
        let mut last = 0;
        for _ in 0..from.u32()? {
            let (order, text) = (from.u64()?, copied(from.bytes()?));
            if order <= last || store.scripts.insert(Sha::of(&text), (order, text)).is_some() {
                return Err(DecodeError::Invalid("the order of scripts"));
            }
            last = order;
        }
        store.next = from.u64()?;
        store.flushes = from.u64()?;
        if store.next < last { Err(DecodeError::Invalid("the order of scripts")) } else { Ok(store) }
    }
}
