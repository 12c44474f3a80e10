//! The script cache, and the resolution of EVAL, EVALSHA and FCALL to their source. Libraries and scripts
//! from SCRIPT LOAD are stored in the catalog; scripts from EVAL are cached by the node that ran them.

use super::Scripts;
use crate::coordinator::Coordinator;
use crate::optimistic::OccOwner;
use base::OrdMap;
use bytes::Bytes;
use catalog::acl::permissions::Access;
use catalog::state::scripts::ScriptStore;
use command::{Scope, Spec, id};
use env::Env;
use env::stats::ScriptStats;
use multiraft::MultiRaft;
use resp::{Protocol, Writer};
use script::{Flags, Header, Sha, Source};
use shard::errors::NO_REPLICAS;
use shard::scripting::step::{ScriptCode, Step, StepKind};
use shard::workspace::OwnedInvocation;
use std::collections::VecDeque;
use std::sync::Arc;

/// The limit on the number (and, with `SCRIPTS_BYTES_MAX`, the total size) of cached scripts. Beyond it the
/// oldest are evicted, and EVALSHA replies NOSCRIPT for them.
const SCRIPTS_MAX: usize = 4096;

/// See [`SCRIPTS_MAX`].
const SCRIPTS_BYTES_MAX: usize = 16 << 20;

const NO_SCRIPT: &str = "NOSCRIPT No matching script. Please use EVAL.";

/// Sources by their hashes.
#[derive(Debug, Default)]
pub(super) struct SourceCache {
    scripts: OrdMap<Sha, Bytes>,
    order: VecDeque<Sha>,
    bytes: usize,
    /// The script that EVAL has sent last. Comparing a text with this script is much faster than hashing the
    /// text.
    last: Option<Source>,
    /// The catalog's SCRIPT FLUSH count when these scripts were cached.
    flushes: u64,
}

impl SourceCache {
    /// Clears the cache if the catalog's count of SCRIPT FLUSH commands, `flushes`, has changed.
    fn sync_flushes(&mut self, flushes: u64) {
        if self.flushes != flushes {
            *self = Self { flushes, ..Self::default() };
        }
    }

    /// Caches a script, and returns its text with its hash.
    fn source_of(&mut self, text: &Bytes) -> Source {
        if let Some(last) = self.last.as_ref().filter(|last| last.text() == text) {
            return last.clone();
        }
        let source = Source::new(text.clone());
        self.insert(source.sha(), text);
        self.last = self.scripts.get(&source.sha()).map(|text| Source::with_sha(text.clone(), source.sha()));
        source
    }

    fn insert(&mut self, sha: Sha, text: &[u8]) {
        if self.scripts.contains_key(&sha) || text.len() > SCRIPTS_BYTES_MAX {
            return;
        }
        self.bytes += text.len();
        self.scripts.insert(sha, Bytes::copy_from_slice(text));
        self.order.push_back(sha);
        while self.scripts.len() > SCRIPTS_MAX || self.bytes > SCRIPTS_BYTES_MAX {
            let Some(oldest) = self.order.pop_front() else { break };
            self.bytes -= self.scripts.remove(&oldest).map_or(0, |text| text.len());
        }
    }

    fn remove(&mut self, sha: Sha) {
        self.bytes -= self.scripts.remove(&sha).map_or(0, |text| text.len());
        self.order.retain(|cached| *cached != sha);
        self.last = None;
    }

    /// The number of cached scripts that aren't also in the catalog.
    fn count(&self, loaded: &ScriptStore) -> usize {
        if self.flushes != loaded.flushes() {
            return 0;
        }
        self.scripts.keys().filter(|sha| loaded.script(**sha).is_none()).count()
    }
}

impl Scripts {
    /// The source of a forwarded script. The gateway sends the `text` only after this node has asked for it.
    pub(crate) fn forwarded_source(&mut self, sha: Sha, text: Option<Bytes>) -> Option<Source> {
        if let Some(text) = &text {
            self.forwarded.insert(sha, text);
        }
        Some(Source::with_sha(self.forwarded.scripts.get(&sha).cloned().or(text)?, sha))
    }

    /// The source of a function's library, whose text the catalog has.
    fn library_source(&mut self, function: &str, text: &Bytes) -> Source {
        // Comparing addresses is safe: the cached text is kept alive, so its address can't be reused.
        if let Some(known) =
            self.libraries.get(function).filter(|known| std::ptr::eq(&known.text()[..], &text[..]))
        {
            return known.clone();
        }
        // A library has been replaced, so its other functions are stale too.
        if self.libraries.contains_key(function) || self.libraries.len() >= SCRIPTS_MAX {
            self.libraries.clear();
        }
        self.libraries.entry(function.into()).or_insert(Source::new(text.clone())).clone()
    }
}

impl Coordinator {
    /// The numbers of scripts, functions and libraries.
    pub fn script_stats(&self, raft: &MultiRaft) -> ScriptStats {
        let Some(loaded) = raft.catalog().map(|catalog| catalog.scripts()) else {
            return Default::default();
        };
        ScriptStats {
            scripts: loaded.loaded().0 + self.scripts.cache.count(loaded),
            functions: loaded.function_count(),
            libraries: loaded.libraries().len(),
        }
    }

    /// The source of a script, from the catalog or the cache.
    pub fn script_source(&mut self, raft: &MultiRaft, sha: Sha) -> Option<Bytes> {
        if let Some(catalog) = raft.catalog() {
            self.scripts.cache.sync_flushes(catalog.scripts().flushes());
            if let Some(text) = catalog.scripts().script(sha) {
                return Some(text.clone());
            }
        }
        self.scripts.cache.scripts.get(&sha).cloned()
    }

    /// Makes a script known on this node, as EVAL does.
    pub fn cache_script(&mut self, raft: &MultiRaft, text: &Bytes) -> Source {
        if let Some(catalog) = raft.catalog() {
            self.scripts.cache.sync_flushes(catalog.scripts().flushes());
        }
        self.scripts.cache.source_of(text)
    }

    /// Undoes `cache_script`.
    pub fn forget_script(&mut self, sha: Sha) {
        self.scripts.cache.remove(sha);
    }

    /// Whether a script command declares that it writes, without the flag `allow-oom`.
    pub fn script_needs_memory(&mut self, raft: &MultiRaft, spec: &Spec, name: &[u8]) -> bool {
        let flags_of = |text: &[u8]| Header::of_script(text).ok()?.flags;
        let flags = match spec.id {
            id::EVAL | id::EVAL_RO => flags_of(name),
            id::EVALSHA | id::EVALSHA_RO => {
                Sha::parse(name).and_then(|sha| flags_of(&self.script_source(raft, sha)?))
            }
            _ => {
                let found = raft.catalog().zip(str::from_utf8(name).ok());
                found.and_then(|(catalog, name)| Some(catalog.scripts().function(name)?.1.flags))
            }
        };
        flags.is_some_and(needs_memory)
    }

    /// The code that a script command runs, or the error for the client.
    pub fn resolve_script(
        &mut self,
        raft: &MultiRaft,
        spec: &Spec,
        args: &[Bytes],
    ) -> Result<ScriptCode, String> {
        let flags_of = |text: &[u8]| {
            Header::of_script(text).map(|header| header.flags).map_err(|error| format!("ERR {error}"))
        };
        let (source, function, flags) = match spec.id {
            id::EVAL | id::EVAL_RO => {
                check_key_count(args, "ERR value is not an integer or out of range")?;
                let flags = flags_of(&args[1])?;
                (self.cache_script(raft, &args[1]), None, flags)
            }
            id::EVALSHA | id::EVALSHA_RO => {
                check_key_count(args, "ERR value is not an integer or out of range")?;
                let sha = Sha::parse(&args[1]).ok_or(NO_SCRIPT)?;
                let text = self.script_source(raft, sha).ok_or(NO_SCRIPT)?;
                let flags = flags_of(&text)?;
                (Source::with_sha(text, sha), None, flags)
            }
            _ => {
                let name = str::from_utf8(&args[1]).unwrap_or_default();
                let found = raft.catalog().and_then(|catalog| catalog.scripts().function(name));
                let (library, function) = found.ok_or("ERR Function not found")?;
                check_key_count(args, "ERR Bad number of keys provided")?;
                (
                    self.scripts.library_source(&function.name, library),
                    Some(function.name.clone()),
                    Some(function.flags),
                )
            }
        };
        if let Some(flags) = flags {
            if spec.is_readonly() && !flags.has(Flags::NO_WRITES) {
                return Err("ERR Can not execute a script with write flag using *_ro command.".into());
            }
            if raft.lacks_replicas() && !flags.has(Flags::NO_WRITES) {
                return Err(NO_REPLICAS.into());
            }
            if raft.memory_view().is_out_of_memory() && needs_memory(flags) {
                return Err("OOM allow-oom flag is not set on the script, can not run it when used memory > 'maxmemory'".into());
            }
        }
        let flags = flags.unwrap_or_default();
        let is_read_only = spec.is_readonly() || flags.has(Flags::NO_WRITES);
        Ok(ScriptCode { source, function, is_read_only, allows_oom: flags.has(Flags::ALLOW_OOM) })
    }

    /// Converts a command to a step of a transaction.
    pub(crate) fn step_of(
        &mut self,
        env: &mut Env,
        raft: &MultiRaft,
        request: OwnedInvocation,
        owner: OccOwner,
        user: &Option<Arc<Access>>,
    ) -> Step {
        let kind = match owner {
            OccOwner::Blocked { waited, .. } => StepKind::Attempt { has_waited: waited },
            _ if request.spec.scope != Scope::Script => StepKind::Command,
            _ => match self.resolve_script(raft, request.spec, &request.args) {
                Ok(code) => {
                    return Step::script(
                        request,
                        code,
                        user.clone(),
                        env.rng().next_u64(),
                        &self.scripts.default_limits,
                    );
                }
                Err(error) => {
                    let mut reply = Vec::new();
                    Writer::new(&mut reply, Protocol::Resp2).error(error);
                    StepKind::Rejected(reply.into())
                }
            },
        };
        Step { request, kind, continues: false }
    }
}

fn needs_memory(flags: Flags) -> bool {
    !flags.has(Flags::ALLOW_OOM) && !flags.has(Flags::NO_WRITES)
}

fn check_key_count(args: &[Bytes], no_number: &str) -> Result<(), String> {
    match resp::number::parse_integer(&args[2]) {
        None => Err(no_number.into()),
        Some(count) if count > args.len() as i64 - 3 => {
            Err("ERR Number of keys can't be greater than number of args".into())
        }
        Some(count) if count < 0 => Err("ERR Number of keys can't be negative".into()),
        Some(_) => Ok(()),
    }
}
