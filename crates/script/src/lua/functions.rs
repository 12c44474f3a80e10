//! Calls from Lua to Rust: functions written in Rust, and the instruction hook. Also the inspection of
//! functions and of the call stack.
//!
//! The two `extern` functions here are the only places where Rust raises a Lua error. Each has dropped all
//! that it owned by then.

use super::layout::{self, Payload, RawClosure, RawState, RawValue};
use super::values::Object;
use super::{Function, Lua, Shared, Value};
use crate::error::{Error, Result, stop};
use crate::limits::StopReason;
use mlua_sys as ffi;
use std::borrow::Cow;
use std::ffi::{CStr, c_int};
use std::mem;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;

/// A running function, as Lua's debug interface describes it.
pub(crate) struct Activation<'a> {
    /// The name of the function's chunk.
    pub source: &'a [u8],
    /// The chunk's name as error messages show it.
    pub short_source: String,
    /// True for a function written in C or Rust.
    pub is_native: bool,
    /// The line that is running, if the function has lines.
    pub line: Option<usize>,
    /// The name by which the function was called, if Lua can tell.
    pub name: Option<Cow<'a, str>>,
    /// True if the function was called as a method.
    pub is_method: bool,
}

impl Lua<'_> {
    /// A function that runs `body`. The values that `body` pushes are the function's results. The state keeps
    /// `body` until the state is dropped, so functions must not be created for each execution.
    pub fn new_function<F: Fn(Lua<'_>) -> Result<()> + 'static>(&self, body: F) -> Result<Function<'_>> {
        let body = Rc::new(body);
        let pointer = Rc::as_ptr(&body).cast_mut().cast();
        self.shared.closures.borrow_mut().push(body);
        let (state, registry) = (self.state, self.registry().0);
        // SAFETY: the function only allocates. The closure is complete before the collector can see it. Its
        // upvalue is the address of an `F`, which lives as long as the state.
        unsafe {
            let create = move || layout::luaF_newCclosure(state, 1, registry);
            let closure = self.allocate(size_of::<RawClosure>(), create)?;
            (&raw mut (*closure).function).write(call_rust::<F>);
            (&raw mut (*closure).upvalue)
                .write(RawValue { payload: Payload { pointer }, tag: ffi::LUA_TLIGHTUSERDATA });
            Ok(Object::new(closure))
        }
    }

    /// Takes the error that [`Value::RustError`] stands for.
    pub fn take_error(&self) -> Option<Error> {
        self.shared.error.take()
    }

    /// Installs the instruction hook, once. The hook must not push values.
    pub fn set_hook(&self, hook: impl Fn(&Lua<'_>) -> Result<()> + 'static) {
        assert!(self.shared.hook.set(Box::new(hook)).is_ok(), "a state has one hook");
    }

    /// Makes the hook run after every `interval` instructions, counted from this call. New coroutines inherit
    /// the interval.
    pub fn start_hook(&self, interval: u32) {
        // SAFETY: the function only stores its arguments.
        unsafe { ffi::lua_sethook(self.api(), Some(call_hook), ffi::LUA_MASKCOUNT, interval as c_int) };
    }

    /// The function at `level` of the call stack. Level 0 is the running function, and level 1 its caller.
    pub fn activation(&self, level: u8) -> Option<Activation<'_>> {
        // SAFETY: zeros are valid for the record. These options allocate nothing, and fill the record with C
        // strings that are static or belong to running functions. Only `name` may be null.
        unsafe {
            let mut record: ffi::lua_Debug = mem::zeroed();
            if ffi::lua_getstack(self.api(), level.into(), &raw mut record) == 0 {
                return None;
            }
            ffi::lua_getinfo(self.api(), c"Sln".as_ptr(), &raw mut record);
            Some(Activation {
                source: CStr::from_ptr(record.source).to_bytes(),
                short_source: CStr::from_ptr(record.short_src.as_ptr()).to_string_lossy().into_owned(),
                is_native: CStr::from_ptr(record.what) == c"C",
                line: usize::try_from(record.currentline).ok(),
                name: (!record.name.is_null()).then(|| CStr::from_ptr(record.name).to_string_lossy()),
                is_method: CStr::from_ptr(record.namewhat) == c"method",
            })
        }
    }
}

impl Function<'_> {
    /// True for a function written in C or Rust, in which the instruction hook doesn't run.
    pub fn is_native(self) -> bool {
        // SAFETY: the function is alive, and both kinds of function have this field.
        unsafe { (*self.0).is_c != 0 }
    }

    /// The function's upvalue at `at`, counted from 1, or `None` past the last.
    pub fn upvalue<'l>(self, lua: &'l Lua<'_>, at: u8) -> Result<Option<Value<'l>>> {
        lua.push(self)?;
        // SAFETY: the function is on top of the stack, and a spare slot follows it at least.
        let exists = unsafe { !ffi::lua_getupvalue(lua.api(), -1, at.into()).is_null() };
        let value = exists.then(|| lua.pop());
        lua.pop();
        Ok(value)
    }
}

/// The C function behind every Rust function with a body of type `F`.
unsafe extern "C-unwind" fn call_rust<F: Fn(Lua<'_>) -> Result<()>>(api: *mut ffi::lua_State) -> c_int {
    let state = api.cast::<RawState>();
    // SAFETY: Lua calls this function through a closure from `new_function`, which lies below the arguments
    // and holds the address of an `F`. When the body has returned, Rust holds no values, so the collector may
    // run.
    unsafe {
        let closure = (*(*state).base.sub(1)).payload.pointer.cast::<RawClosure>();
        let body = &*(*closure).upvalue.payload.pointer.cast::<F>();
        let (shared, arguments) = (shared_of(state), (*state).top.offset_from_unsigned((*state).base));
        let mut lua = Lua { state, shared, arguments };
        if !succeeds(shared, || body(Lua { state, shared, arguments })) {
            lua.truncate(0);
            raise(state);
        }
        lua.collect_before(0);
        lua.height() as c_int
    }
}

/// The C function behind the instruction hook.
unsafe extern "C-unwind" fn call_hook(api: *mut ffi::lua_State, _: *mut ffi::lua_Debug) {
    let state = api.cast::<RawState>();
    // SAFETY: Lua calls the hook in the frame of a Lua function. All the frame's slots count as arguments, so
    // the hook can't pop them.
    unsafe {
        let (shared, arguments) = (shared_of(state), (*state).top.offset_from_unsigned((*state).base));
        if !succeeds(shared, || {
            shared.hook.get().map_or(Ok(()), |hook| hook(&Lua { state, shared, arguments }))
        }) {
            raise(state);
        }
    }
}

/// Runs `body`. If it fails or panics, stores the reason and returns false.
#[inline]
fn succeeds(shared: &Shared, body: impl FnOnce() -> Result<()>) -> bool {
    let error = match catch_unwind(AssertUnwindSafe(body)) {
        Ok(Ok(())) => return true,
        Ok(Err(error)) => error,
        Err(panic) => {
            shared.panic.set(Some(panic));
            stop(StopReason::Killed)
        }
    };
    shared.error.set(Some(error));
    false
}

/// Raises [`Value::RustError`], without allocating.
///
/// # Safety
/// No Rust frame above the calling C code owns anything. Nothing is pushed, so the 20 slots that Lua reserves
/// for a C function or a hook are free.
unsafe fn raise(state: *mut RawState) -> ! {
    // SAFETY: the caller's promise.
    unsafe {
        (*state).top.write(Value::RustError.raw());
        (*state).top = (*state).top.add(1);
        ffi::lua_error(state.cast())
    }
}

/// # Safety
/// `state` belongs to a `State`, which is alive during `'a`.
#[inline]
unsafe fn shared_of<'a>(state: *mut RawState) -> &'a Shared {
    // SAFETY: `State::new` has made the address of its `Shared` the allocator's argument.
    unsafe { &*(*(*state).global).allocator_argument.cast() }
}
