//! The binding to Lua 5.1: a safe interface over Lua's C code, and the crate's only `unsafe` code.
//!
//! A [`State`] owns a Lua state. A [`Lua`] is one frame of that state's stack: the outermost frame, or the
//! frame of a Rust function that Lua has called. A [`Value`] is a plain copy of a Lua value.
//!
//! Four rules make the interface safe (decision 64):
//!
//! 1. **The collector runs only under `&mut Lua`**, or after a Rust function has returned. A `Value` borrows
//!    its `Lua`, so no value is freed while Rust holds it. A frame's arguments stay on the stack, and so last
//!    as long as the frame. A value that must last longer gets a [`Root`].
//! 2. **No Lua error (a `longjmp`) crosses a Rust frame that owns something.** A step that allocates either
//!    can't fail or runs in a protected call. A Rust function returns its error, and `functions` raises the
//!    error after everything else has been dropped.
//! 3. **No panic crosses a C frame.** A panic travels through Lua as an error that stops the execution, and
//!    resumes when Lua returns to Rust.
//! 4. **Values of two states never meet.** The types don't check this rule. It holds because an interpreter
//!    has one state, and no `Value` leaves the crate.

/// Calls from Lua to Rust, and the inspection of the call stack.
mod functions;
/// The allocator of Lua's heap.
mod heap;
/// Lua's internal structures and functions, as its header files declare them.
mod layout;
/// A frame's stack, and calls from Rust to Lua.
mod stack;
/// Lua values, and the operations on strings and tables.
mod values;

pub(crate) use values::{Function, Table, ToLua, Value};

use crate::error::{Error, Result};
use heap::Heap;
use layout::{RawState, RawTable};
use mlua_sys as ffi;
use std::any::Any;
use std::cell::{Cell, OnceCell, RefCell};
use std::ffi::c_int;
use std::fmt;
use std::ptr::{self, NonNull};
use std::rc::Rc;

/// The messages that Lua creates outside any protected call. If their allocation failed, the error would skip
/// Rust frames or end the process. So every state keeps these strings, and Lua never has to allocate them.
const UNPROTECTED_MESSAGES: [&str; 3] =
    ["error in error handling", "C stack overflow", "cannot resume non-suspended coroutine"];

/// A Lua state with the libraries `base`, `coroutine`, `table`, `string` and `math`. It belongs to one
/// thread.
pub(crate) struct State {
    main: NonNull<RawState>,
    shared: Rc<Shared>,
}

/// The Rust data of a state. Lua holds its address as the allocator's argument.
#[derive(Default)]
struct Shared {
    heap: Heap,
    /// The registry, a table whose array holds the roots.
    registry: Cell<*mut RawTable>,
    roots: Cell<u32>,
    /// The error that [`Value::RustError`] stands for.
    error: Cell<Option<Error>>,
    /// A panic that is on its way through Lua.
    panic: Cell<Option<Box<dyn Any + Send>>>,
    /// The instruction hook.
    hook: OnceCell<Hook>,
    /// The closures of all Rust functions. Lua holds their addresses.
    closures: RefCell<Vec<Rc<dyn Any>>>,
}

type Hook = Box<dyn Fn(&Lua<'_>) -> Result<()>>;

/// One frame of a Lua stack: its arguments, and above them the values that Rust has pushed.
pub(crate) struct Lua<'f> {
    /// The running coroutine. While the `Lua` can be used, this frame is the coroutine's innermost.
    state: *mut RawState,
    shared: &'f Shared,
    arguments: usize,
}

/// A place that keeps a value alive for as long as its state exists.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Root(u32);

impl Root {
    /// The first root of every state. It holds the value that `ScriptError::Stashed` stands for.
    pub const STASH: Self = Self(1);
}

impl State {
    /// A state without a memory limit.
    pub fn new() -> Result<Self> {
        unsafe extern "C-unwind" fn open_libraries(state: *mut ffi::lua_State) -> c_int {
            for open in [ffi::luaopen_base, ffi::luaopen_table, ffi::luaopen_string, ffi::luaopen_math] {
                // SAFETY: the stack has room for one value. The heap has no limit yet, so nothing fails.
                unsafe {
                    ffi::lua_pushcclosure(state, open, 0);
                    ffi::lua_call(state, 0, 0);
                }
            }
            0
        }
        let shared = Rc::<Shared>::default();
        let address = Rc::as_ptr(&shared).cast_mut().cast();
        // SAFETY: the allocator expects the address of a `Shared`, which `drop` keeps until Lua is closed.
        let main = unsafe { ffi::lua_newstate(heap::reallocate, address) };
        let mut this = Self { main: NonNull::new(main.cast()).expect("the heap has no limit"), shared };
        // SAFETY: the state is new, the call is protected, and the registry is a table that never moves.
        let has_known_layout = unsafe {
            assert_eq!(ffi::lua_cpcall(main, open_libraries, ptr::null_mut()), ffi::LUA_OK);
            this.shared.registry.set(ffi::lua_topointer(main, ffi::LUA_REGISTRYINDEX).cast_mut().cast());
            let global = (*this.main.as_ptr()).global;
            (*global).allocator_argument == address && (*global).total_bytes == this.shared.heap.used.get()
        };
        assert!(has_known_layout, "Lua's structures differ from their description in layout.rs");
        let lua = this.enter();
        lua.root(false)?;
        for message in UNPROTECTED_MESSAGES {
            lua.root(message)?;
        }
        Ok(this)
    }

    /// The outermost frame, with an empty stack.
    pub fn enter(&mut self) -> Lua<'_> {
        let lua = Lua { state: self.main.as_ptr(), shared: &self.shared, arguments: 0 };
        lua.truncate(0);
        self.shared.heap.has_refused.set(false);
        lua
    }
}

impl Drop for State {
    fn drop(&mut self) {
        // SAFETY: no frame borrows the state any more. Closing runs no Lua code, as there are no finalizers.
        unsafe { ffi::lua_close(self.main.as_ptr().cast()) }
    }
}

impl fmt::Debug for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("State").field("used_bytes", &self.shared.heap.used.get()).finish_non_exhaustive()
    }
}

impl Lua<'_> {
    /// Keeps `value` alive in a new root.
    pub fn root(&self, value: impl ToLua) -> Result<Root> {
        let root = Root(self.shared.roots.get() + 1);
        self.set_root(root, value)?;
        self.shared.roots.set(root.0);
        Ok(root)
    }

    /// Replaces the value of a root.
    pub fn set_root(&self, root: Root, value: impl ToLua) -> Result<()> {
        self.registry().set_at(self, root.0 as usize, value)
    }

    /// The value of a root.
    #[inline]
    pub fn get(&self, root: Root) -> Value<'_> {
        self.registry().at(self, root.0 as usize)
    }

    /// The value of a root that holds a table.
    #[inline]
    pub fn table(&self, root: Root) -> Table<'_> {
        self.get(root).as_table().expect("the root holds a table")
    }

    /// The size of the heap, garbage included.
    pub fn used_bytes(&self) -> usize {
        self.shared.heap.used.get()
    }

    /// Makes every allocation fail that would grow the heap beyond `bytes`.
    pub fn limit_heap(&self, bytes: usize) {
        self.shared.heap.limit.set(bytes);
    }

    /// True if the limit has made an allocation fail since [`State::enter`].
    pub fn has_hit_limit(&self) -> bool {
        self.shared.heap.has_refused.get()
    }

    /// Makes the collector run a whole cycle at once, whenever the heap reaches `percent` of the size that it
    /// had after the last cycle.
    pub fn collect_at(&self, percent: i32) {
        // SAFETY: these options only store a number.
        unsafe {
            ffi::lua_gc(self.api(), ffi::LUA_GCSETPAUSE, percent);
            ffi::lua_gc(self.api(), ffi::LUA_GCSETSTEPMUL, 0);
        }
    }

    /// Stops the collector until the next [`Lua::collect`].
    pub fn stop_collector(&self) {
        // SAFETY: this option only stores a number.
        unsafe { ffi::lua_gc(self.api(), ffi::LUA_GCSTOP, 0) };
    }

    /// Frees all garbage.
    pub fn collect(&mut self) {
        // SAFETY: `&mut self` proves that Rust holds only values that are on the stack. The collector can
        // fail only for lack of memory, and the limit is lifted.
        self.shared.heap.without_limit(|| unsafe { ffi::lua_gc(self.api(), ffi::LUA_GCCOLLECT, 0) });
    }

    /// Frees all garbage if allocating `bytes` more would make a collection due.
    #[inline]
    pub fn collect_before(&mut self, bytes: usize) {
        // SAFETY: the state and its global part are alive.
        let threshold = unsafe { (*(*self.state).global).collect_at_bytes };
        if self.used_bytes().saturating_add(bytes) > threshold {
            self.collect();
        }
    }

    /// The state, as Lua's public functions take it.
    #[inline]
    fn api(&self) -> *mut ffi::lua_State {
        self.state.cast()
    }
}
