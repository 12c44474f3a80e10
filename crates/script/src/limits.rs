//! Resource limits (`Limits`) and their accounting (`Meter`).
//!
//! The instructions charged to an execution depend only on its call and the host's replies, so a script that
//! exceeds its budget stops at the same point on a rerun. The size of Lua's heap also depends a little on
//! earlier executions, and [`Limits::killed`] comes from outside.

use crate::lua::Lua;
use crate::stdlib::json::Settings;
use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// An execution's budget of Lua instructions: a few seconds of CPU time.
pub const INSTRUCTIONS_MAX: u64 = 500_000_000;

/// The instruction budget for loading a library.
pub const LOAD_INSTRUCTIONS_MAX: u64 = 50_000_000;

/// The instruction budget between two commands, once a reply was speculative. The execution then only serves
/// to reveal which data it needs. The host bounds the number of commands.
pub const SPECULATIVE_INSTRUCTIONS_MAX: u64 = 2_000_000;

/// The memory limit of an execution.
pub const MEMORY_BYTES_MAX: usize = 128 << 20;

/// The longest source that is compiled. Lua's lexer counts lines and the length of long brackets in an `int`,
/// which a source of 1 GiB or more can overflow (CVE-2025-46819).
pub const SOURCE_BYTES_MAX: usize = 512 << 20;

/// The number of compiled scripts and libraries that an interpreter caches.
pub const COMPILED_MAX: usize = 512;

/// The most memory that a Lua state holds between executions, garbage included.
pub const RETAINED_BYTES_MAX: usize = 8 << 20;

/// The number of instructions between two budget checks by the hook.
pub(crate) const HOOK_INTERVAL: u32 = 1000;

/// The heap that a conversion is expected to need for each byte of its input. The collector can't run during
/// a conversion, so it runs before a conversion that would make it due.
pub(crate) const HEAP_BYTES_PER_INPUT_BYTE: usize = 4;

/// The cost of a command in instructions, excluding its reply.
pub(crate) const COMMAND_COST: u64 = 200;

/// The cost in instructions of a value that passes through a library or becomes a reply.
pub(crate) const VALUE_COST: u64 = 10;

/// The cost in instructions of raising and catching an error.
pub(crate) const ERROR_COST: u64 = 1000;

/// Bytes processed per charged instruction.
pub(crate) const BYTES_PER_INSTRUCTION: usize = 16;

/// Bytes copied or compared as a block per charged instruction.
pub(crate) const COPIED_BYTES_PER_INSTRUCTION: usize = 64;

/// The deepest value that a short script converts. The conversions recurse on the native stack.
const SHORT_SCRIPT_DEPTH_MAX: usize = 32;

/// The cost of compiling a byte of source in a short script. It is high because compiling can't be
/// interrupted, and takes quadratic time on some expressions.
const SHORT_SCRIPT_SOURCE_BYTE_COST: u64 = 10;

/// The resource limits of an execution.
#[derive(Clone, Debug)]
pub struct Limits {
    /// The budget of Lua instructions. Work in libraries is charged as instructions too.
    pub instructions: u64,
    /// The limit on Lua's heap, and on any one buffer that a library builds.
    pub memory_bytes: usize,
    /// The kill flag. Setting it stops the execution.
    pub killed: Arc<AtomicBool>,
}

impl Default for Limits {
    fn default() -> Self {
        Self { instructions: INSTRUCTIONS_MAX, memory_bytes: MEMORY_BYTES_MAX, killed: Arc::default() }
    }
}

/// The reason an execution was stopped early.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopReason {
    /// The host couldn't serve a call.
    DataUnavailable,
    /// The instruction budget is exhausted.
    Instructions,
    /// The memory limit was exceeded.
    Memory,
    /// The kill flag was set.
    Killed,
}

/// An execution's resource usage, shared by the instruction hook and all library functions.
#[derive(Debug, Default)]
pub(crate) struct Meter {
    spent: Cell<u64>,
    instructions: Cell<u64>,
    /// The value of `spent` above which the execution stops: `instructions`, or less while it speculates.
    spent_max: Cell<u64>,
    /// The cost of compiling the source, if it wasn't cached. Not part of `spent`.
    compiling: Cell<u64>,
    /// The estimated cost of operators on long strings. Not part of `spent`.
    operators: Cell<u64>,
    memory_bytes: Cell<usize>,
    /// The size of Lua's heap when the execution began.
    heap_base_bytes: Cell<usize>,
    killed: RefCell<Arc<AtomicBool>>,
    stopped: Cell<Option<StopReason>>,
    speculating: Cell<bool>,
    /// True in an interpreter for short scripts.
    pub short_scripts: bool,
    /// The state of `math.random`.
    pub random: Cell<u64>,
    /// The `cjson` settings of this execution.
    pub json: RefCell<Settings>,
}

impl Meter {
    /// A meter for the executions of one interpreter.
    pub fn new(short_scripts: bool) -> Self {
        Self { short_scripts, ..Self::default() }
    }

    /// Resets the meter for a new run.
    pub fn begin(&self, limits: &Limits, seed: u64) {
        self.spent.set(0);
        self.instructions.set(limits.instructions);
        self.spent_max.set(limits.instructions);
        self.compiling.set(0);
        self.operators.set(0);
        self.memory_bytes.set(limits.memory_bytes);
        *self.killed.borrow_mut() = Arc::clone(&limits.killed);
        self.stopped.set(None);
        self.speculating.set(false);
        self.random.set(seed);
        *self.json.borrow_mut() = Settings::default();
    }

    /// The reason the execution must stop, if any.
    pub fn stopped(&self) -> Option<StopReason> {
        self.stopped.get()
    }

    /// Marks the execution as stopped. The first reason wins, and is returned.
    pub fn stop(&self, reason: StopReason) -> StopReason {
        let reason = self.stopped.get().unwrap_or(reason);
        self.stopped.set(Some(reason));
        reason
    }

    /// Deducts `instructions` from the script's budget, and checks the kill flag. Every charge calls this.
    #[inline]
    pub fn charge(&self, instructions: u64) -> Result<(), StopReason> {
        if let Some(reason) = self.stopped.get() {
            return Err(reason);
        }
        if self.killed.borrow().load(Ordering::Relaxed) {
            return Err(self.stop(StopReason::Killed));
        }
        let spent = self.spent.get().saturating_add(instructions);
        self.spent.set(spent);
        if spent > self.spent_max.get() {
            return Err(self.stop(StopReason::Instructions));
        }
        Ok(())
    }

    /// Renews the budget of a speculative execution after a command. An execution is speculative from its
    /// first speculative reply on.
    #[inline]
    pub fn after_command(&self, is_speculative: bool) {
        if is_speculative || self.speculating.get() {
            self.speculating.set(true);
            let limit = self.spent.get().saturating_add(SPECULATIVE_INSTRUCTIONS_MAX);
            self.spent_max.set(self.instructions.get().min(limit));
        }
    }

    /// The cost of compiling a source of this length.
    pub fn compile_cost(&self, bytes: usize) -> u64 {
        bytes as u64 * if self.short_scripts { SHORT_SCRIPT_SOURCE_BYTE_COST } else { 1 }
    }

    /// Checks that the budget covers compiling a source. The check applies to cached code too, and deducts
    /// nothing, so that the cache never decides where an execution stops.
    pub fn check_source(&self, bytes: usize) -> Result<(), StopReason> {
        if self.compile_cost(bytes) > self.instructions.get() {
            Err(self.stop(StopReason::Instructions))
        } else {
            Ok(())
        }
    }

    /// Records that the source is being compiled.
    pub fn note_compiling(&self, bytes: usize) {
        self.compiling.set(self.compile_cost(bytes));
    }

    /// Stops the execution if an allocation has failed. Not every such failure reaches a catcher:
    /// `loadstring`, for example, returns the failure like a syntax error.
    pub fn check_heap(&self, lua: &Lua<'_>) -> Result<(), StopReason> {
        if lua.has_hit_limit() { Err(self.stop(StopReason::Memory)) } else { Ok(()) }
    }

    /// Charges the script's instruction budget for one interval of the instruction hook.
    pub fn charge_interval(&self, lua: &Lua<'_>) -> Result<(), StopReason> {
        self.check_heap(lua)?;
        if self.short_scripts {
            // An operator is charged one interval at most (see `lua_user.h`). The heap's growth bounds the
            // length of the execution's strings, so it estimates the uncharged work. The estimate has its own
            // budget.
            let grown = lua.used_bytes().saturating_sub(self.heap_base_bytes.get());
            self.operators.set(self.operators.get() + (grown / BYTES_PER_INSTRUCTION) as u64);
            if self.operators.get() > self.instructions.get() {
                return Err(self.stop(StopReason::Instructions));
            }
        }
        self.charge(u64::from(HOOK_INTERVAL))
    }

    /// Stops a short script that converts a value nested `depth` deep, if that needs too much native stack.
    #[inline]
    pub fn check_depth(&self, depth: usize) -> Result<(), StopReason> {
        if self.short_scripts && depth > SHORT_SCRIPT_DEPTH_MAX {
            Err(self.stop(StopReason::Memory))
        } else {
            Ok(())
        }
    }

    /// Lets the execution allocate its memory limit on top of the heap's current size.
    pub fn limit_heap(&self, lua: &Lua<'_>) {
        self.heap_base_bytes.set(lua.used_bytes());
        lua.limit_heap(lua.used_bytes().saturating_add(self.memory_bytes.get()));
    }

    /// Charges the script's instruction budget for reading or writing one value.
    #[inline]
    pub fn charge_value(&self) -> Result<(), StopReason> {
        self.charge(VALUE_COST)
    }

    /// Charges the script's instruction budget for adding `by` bytes to a buffer, and checks the buffer's new
    /// `size` against the memory limit.
    #[inline]
    pub fn charge_growth(&self, size: usize, by: usize) -> Result<(), StopReason> {
        self.check_size(size)?;
        self.charge((by / BYTES_PER_INSTRUCTION) as u64 + 1)
    }

    /// Checks a buffer outside Lua's heap against the memory limit.
    #[inline]
    pub fn check_size(&self, bytes: usize) -> Result<(), StopReason> {
        if bytes > self.memory_bytes.get() { Err(self.stop(StopReason::Memory)) } else { Ok(()) }
    }

    /// The number of instructions charged so far.
    pub fn spent(&self) -> u64 {
        self.spent.get()
    }

    /// The instructions charged so far, plus the cost of compiling if the source wasn't cached.
    pub fn spent_with_compiling(&self) -> u64 {
        self.spent.get().saturating_add(self.compiling.get())
    }
}
