//! A frame's stack, and calls from Rust to Lua. Every step that can raise a Lua error passes through
//! `Lua::protect`, `lua_pcall` or `lua_load`.

use super::layout::{self, RawState};
use super::{Lua, Table, ToLua, Value};
use crate::error::{Result, stop};
use crate::limits::StopReason;
use mlua_sys as ffi;
use std::ffi::{CStr, c_int, c_void};
use std::panic::resume_unwind;

/// The most bytes that a step may allocate without a protected call. Lua's errors about oversized tables and
/// strings need far more.
const UNPROTECTED_BYTES_MAX: usize = 16 << 20;

/// The first byte of precompiled code.
const BYTECODE_MARK: u8 = 0x1b;

impl<'f> Lua<'f> {
    /// The number of the frame's arguments.
    #[inline]
    pub fn argument_count(&self) -> usize {
        self.arguments
    }

    /// The argument at `at`, counted from 1; nil past the last.
    #[inline]
    pub fn argument(&self, at: usize) -> Value<'f> {
        if at.wrapping_sub(1) >= self.arguments {
            return Value::Nil;
        }
        // SAFETY: the slot is an argument's, which nothing overwrites or pops while the frame exists.
        unsafe { Value::read((*self.state).base.add(at - 1)) }
    }

    /// The number of values above the arguments. They are the results when a Rust function returns.
    #[inline]
    pub fn height(&self) -> usize {
        // SAFETY: both pointers lie in the stack, and `top` is never below the arguments.
        unsafe { (*self.state).top.offset_from_unsigned((*self.state).base) - self.arguments }
    }

    /// The value at `at` above the arguments, counted from 0; nil past the last.
    #[inline]
    pub fn pushed(&self, at: usize) -> Value<'_> {
        if at >= self.height() {
            return Value::Nil;
        }
        // SAFETY: the slot is below `top`, so it holds a live value.
        unsafe { Value::read((*self.state).base.add(self.arguments + at)) }
    }

    /// Pushes a value.
    #[inline]
    pub fn push(&self, value: impl ToLua) -> Result<()> {
        let (value, state) = (value.to_raw(self)?, self.state);
        // SAFETY: `top` is a usable slot once it is below `stack_last`. Growing the stack runs no Lua code.
        unsafe {
            if (*state).top >= (*state).stack_last {
                self.allocate(usize::MAX, move || layout::luaD_growstack(state, 1))?;
            }
            (*state).top.write(value);
            (*state).top = (*state).top.add(1);
        }
        Ok(())
    }

    /// Pops the last pushed value; nil if there is none.
    #[inline]
    pub fn pop(&self) -> Value<'_> {
        let last = self.height().saturating_sub(1);
        let value = self.pushed(last);
        self.truncate(last);
        value
    }

    /// Pops all pushed values but the first `height`.
    #[inline]
    pub fn truncate(&self, height: usize) {
        let count = self.height().saturating_sub(height);
        // SAFETY: `top` stays at or above the arguments.
        unsafe { (*self.state).top = (*self.state).top.sub(count) };
    }

    /// Calls the value pushed at `at`, with all later values as its arguments. Returns true and replaces
    /// these values by the results, or returns false and replaces them by the error. The function pushed at
    /// `handler`, if any, transforms an error where it is raised.
    #[must_use]
    pub fn call(&mut self, at: usize, handler: Option<usize>) -> bool {
        assert!(at < self.height() && handler.is_none_or(|handler| handler < at));
        let count = c_int::try_from(self.height() - at - 1).expect("Lua counts slots in an int");
        let handler = handler.map_or(0, |handler| (self.arguments + handler + 1) as c_int);
        // SAFETY: the function, its arguments and the handler are on the stack. The call is protected, and
        // `&mut self` lets the collector run.
        let status = unsafe { ffi::lua_pcall(self.api(), count, ffi::LUA_MULTRET, handler) };
        self.resume_panic();
        status == ffi::LUA_OK
    }

    /// Pops a key and the value below it, and evaluates `value[key]` with metamethods. Returns true and
    /// pushes the result, or returns false and pushes the error.
    #[must_use]
    pub fn index(&mut self) -> bool {
        assert!(self.height() >= 2);
        let api = self.api();
        // SAFETY: both operands are on the stack, and `&mut self` lets the collector run.
        let result = unsafe {
            self.protect(2, move || {
                ffi::lua_gettable_(api, -2);
                ffi::lua_remove(api, -2);
            })
        };
        self.resume_panic();
        result.is_some()
    }

    /// Compiles source text, never bytecode, for the current globals. Returns true and pushes the function,
    /// or returns false and pushes the syntax error.
    pub fn compile(&mut self, text: &[u8], name: &CStr) -> Result<bool> {
        if text.first() == Some(&BYTECODE_MARK) {
            return self.push("attempt to load a binary chunk (mode is 't')").map(|()| false);
        }
        // SAFETY: the parser runs in a protected call, and `&mut self` lets the collector run.
        let status =
            unsafe { ffi::luaL_loadbuffer(self.api(), text.as_ptr().cast(), text.len(), name.as_ptr()) };
        self.resume_panic();
        if status == ffi::LUA_ERRMEM { Err(stop(StopReason::Memory)) } else { Ok(status == ffi::LUA_OK) }
    }

    /// The table of globals for code that is compiled from here on.
    pub fn globals(&self) -> Table<'_> {
        // SAFETY: `top` is a usable or a spare slot.
        unsafe { ffi::lua_pushvalue(self.api(), ffi::LUA_GLOBALSINDEX) };
        self.pop().as_table().expect("the globals are a table")
    }

    /// Replaces the table that [`Lua::globals`] returns.
    pub fn set_globals(&self, globals: Table<'_>) -> Result<()> {
        self.push(globals)?;
        // SAFETY: a table is on top of the stack. The call only moves the table.
        unsafe { ffi::lua_replace(self.api(), ffi::LUA_GLOBALSINDEX) };
        Ok(())
    }

    /// The value as a number, by Lua's own coercion.
    pub fn coerce_number(&self, value: Value<'_>) -> Result<Option<f64>> {
        self.push(value)?;
        let mut is_number = 0;
        // SAFETY: the value is on top of the stack, and the coercion allocates nothing.
        let number = unsafe { ffi::lua_tonumberx(self.api(), -1, &raw mut is_number) };
        self.pop();
        Ok((is_number != 0).then_some(number))
    }

    /// Runs a step that allocates at most `bytes_max`. If that many bytes fit, the step can't fail, and needs
    /// no protected call. The limit is lifted meanwhile, so a wrong estimate can't raise an error either.
    ///
    /// # Safety
    /// `step` runs neither the collector nor Lua code, and can fail only for the size of an allocation.
    #[inline]
    pub(super) unsafe fn allocate<T: Copy>(
        &self,
        bytes_max: usize,
        step: impl Fn() -> T + Copy,
    ) -> Result<T> {
        if bytes_max <= UNPROTECTED_BYTES_MAX && self.shared.heap.has_room(bytes_max) {
            return Ok(self.shared.heap.without_limit(step));
        }
        // SAFETY: the step doesn't run the collector.
        unsafe { self.protect(0, step) }.ok_or_else(|| {
            self.pop();
            stop(StopReason::Memory)
        })
    }

    /// Runs `step` in a protected call without a handler. If the step raises an error, the error replaces the
    /// last `operands` pushed values, and the result is `None`. The step is `Copy`, so it owns nothing that a
    /// `longjmp` could leak.
    ///
    /// # Safety
    /// `step` creates nothing that needs dropping, and doesn't panic. If the step may run the collector, the
    /// caller has `&mut self`. At least `operands` values are pushed.
    #[cold]
    unsafe fn protect<T: Copy, F: Fn() -> T + Copy>(&self, operands: usize, step: F) -> Option<T> {
        unsafe extern "C-unwind" fn run<T: Copy, F: Fn() -> T + Copy>(_: *mut RawState, data: *mut c_void) {
            let data = data.cast::<(F, Option<T>)>();
            // SAFETY: `data` is the pair below.
            unsafe { (*data).1 = Some((*data).0()) };
        }
        let mut data = (step, None);
        // SAFETY: the error's slot is at most `top`, which is a usable or a spare slot.
        unsafe {
            let error_slot = (*self.state).top.sub(operands).byte_offset_from((*self.state).stack);
            layout::luaD_pcall(self.state, run::<T, F>, (&raw mut data).cast(), error_slot, 0);
        }
        data.1
    }

    fn resume_panic(&self) {
        if let Some(panic) = self.shared.panic.take() {
            resume_unwind(panic);
        }
    }
}
