//! Lua's internal structures and functions, as `lobject.h`, `lstate.h` and their neighbours declare them in
//! Lua 5.1.5, the last release of 5.1. A structure ends with the last field that this module needs.
//!
//! Lua's public functions work only on the stack, and most of those that allocate may run the collector. The
//! internal functions below never run the collector, so Rust can hold values that aren't on the stack. They
//! can be linked because Lua is a static library.

use mlua_sys::lua_CFunction;
use std::ffi::{c_char, c_int, c_void};

/// The bit of an object's `marked` that says that the collector has traversed the object.
pub(super) const BLACK: u8 = 1 << 2;

/// `TValue`.
#[repr(C)]
#[derive(Clone, Copy)]
pub(crate) struct RawValue {
    pub(super) payload: Payload,
    pub(super) tag: c_int,
}

/// `Value`. The tag says which field is initialized.
#[repr(C)]
#[derive(Clone, Copy)]
pub(super) union Payload {
    pub(super) pointer: *mut c_void,
    pub(super) number: f64,
    pub(super) boolean: c_int,
}

/// `TString`. The string's bytes follow it.
#[repr(C)]
pub(crate) struct RawString {
    _next: *mut c_void,
    _tag_and_marks: [u8; 3],
    _hash: u32,
    pub(super) length: usize,
}

/// `Table`.
#[repr(C)]
pub(crate) struct RawTable {
    _next: *mut c_void,
    _tag: u8,
    pub(super) marked: u8,
    _flags: u8,
    /// The logarithm of the number of nodes. A table without a hash part has one shared, empty node.
    pub(super) nodes_log2: u8,
    pub(super) metatable: *mut RawTable,
    pub(super) array: *mut RawValue,
    pub(super) nodes: *mut Node,
    _last_free: *mut Node,
    _gray_list: *mut c_void,
    pub(super) array_length: c_int,
}

/// `Node`. The key is valid only if the value isn't nil.
#[repr(C)]
pub(super) struct Node {
    pub(super) value: RawValue,
    pub(super) key: RawValue,
    _next: *mut Node,
}

/// `CClosure`. A Lua function has the same fields up to `_environment`.
#[repr(C)]
pub(crate) struct RawClosure {
    _next: *mut c_void,
    _tag_and_marks: [u8; 2],
    pub(super) is_c: u8,
    _upvalue_count: u8,
    _gray_list: *mut c_void,
    _environment: *mut RawTable,
    pub(super) function: lua_CFunction,
    /// The only upvalue of a Rust function: the address of its closure.
    pub(super) upvalue: RawValue,
}

/// `lua_State`.
#[repr(C)]
pub(super) struct RawState {
    _next: *mut c_void,
    _tag_marks_and_status: [u8; 3],
    /// The first free slot.
    pub(super) top: *mut RawValue,
    /// The first slot of the innermost frame. The slot below holds a running C function.
    pub(super) base: *mut RawValue,
    pub(super) global: *mut RawGlobal,
    _call_and_instruction: [*mut c_void; 2],
    /// The last usable slot. Five spare slots follow it.
    pub(super) stack_last: *mut RawValue,
    pub(super) stack: *mut RawValue,
}

/// `global_State`.
#[repr(C)]
pub(super) struct RawGlobal {
    _string_buckets: *mut c_void,
    _string_count: u32,
    pub(super) string_bucket_count: c_int,
    _allocator: *mut c_void,
    pub(super) allocator_argument: *mut c_void,
    _white_and_phase: [u8; 2],
    _sweep_position: c_int,
    _object_lists: [*mut c_void; 6],
    _buffer: [usize; 3],
    pub(super) collect_at_bytes: usize,
    pub(super) total_bytes: usize,
}

// On a 32-bit machine, padding would move a string's bytes and a node's link.
const _: () = assert!(size_of::<usize>() == 8, "the structures are those of 64-bit machines");

unsafe extern "C-unwind" {
    pub(super) fn luaS_newlstr(state: *mut RawState, bytes: *const c_char, length: usize) -> *mut RawString;
    pub(super) fn luaH_new(state: *mut RawState, array_length: c_int, nodes: c_int) -> *mut RawTable;
    pub(super) fn luaH_get(table: *mut RawTable, key: *const RawValue) -> *const RawValue;
    pub(super) fn luaH_set(state: *mut RawState, table: *mut RawTable, key: *const RawValue)
    -> *mut RawValue;
    pub(super) fn luaH_getn(table: *mut RawTable) -> c_int;
    pub(super) fn luaF_newCclosure(
        state: *mut RawState,
        upvalues: c_int,
        env: *mut RawTable,
    ) -> *mut RawClosure;
    pub(super) fn luaC_barrierback(state: *mut RawState, table: *mut RawTable);
    pub(super) fn luaD_growstack(state: *mut RawState, slots: c_int);
    pub(super) fn luaD_pcall(
        state: *mut RawState,
        function: unsafe extern "C-unwind" fn(*mut RawState, *mut c_void),
        argument: *mut c_void,
        error_slot_offset: isize,
        handler_offset: isize,
    ) -> c_int;
}
