//! Lua values, and the operations on strings and tables. All table operations are raw: they ignore
//! metamethods, and so run no Lua code.
//!
//! A value that is read from a table borrows the `Lua`, not the table, because Lua code may remove the value
//! from the table and then collect it.

use super::Lua;
use super::layout::{self, BLACK, Node, Payload, RawClosure, RawString, RawTable, RawValue};
use crate::error::{Result, ScriptError, stop};
use crate::limits::StopReason;
use mlua_sys as ffi;
use std::ffi::{c_int, c_void};
use std::marker::PhantomData;
use std::{iter, ptr, slice};

/// The most bytes that a table takes for each entry just after it has grown: both its parts may be half
/// empty.
const GROWN_ENTRY_BYTES_MAX: usize = 2 * (size_of::<RawValue>() + size_of::<Node>());

/// A Lua value, which stays alive during `'a`. Equal strings have one address, so `==` is Lua's `rawequal`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Value<'a> {
    /// `nil`.
    Nil,
    /// `true` or `false`.
    Boolean(bool),
    /// A number. Lua 5.1 has only doubles.
    Number(f64),
    /// A string.
    String(LuaString<'a>),
    /// A table.
    Table(Table<'a>),
    /// A function.
    Function(Function<'a>),
    /// A coroutine.
    Thread(Object<'a, c_void>),
    /// `cjson.null`, a light userdata.
    Null,
    /// The error of a Rust function while it travels through Lua. [`Lua::take_error`] returns the error.
    RustError,
}

/// The address of an object in Lua's heap, which stays alive during `'a`.
pub(crate) struct Object<'a, T>(pub(super) *mut T, PhantomData<&'a ()>);

/// A Lua string.
pub(crate) type LuaString<'a> = Object<'a, RawString>;

/// A Lua table.
pub(crate) type Table<'a> = Object<'a, RawTable>;

/// A function, written in Lua, C or Rust.
pub(crate) type Function<'a> = Object<'a, RawClosure>;

impl<T> Object<'_, T> {
    /// # Safety
    /// The object stays alive during the result's lifetime.
    pub(super) unsafe fn new(address: *mut T) -> Self {
        Self(address, PhantomData)
    }
}

impl<T> Clone for Object<'_, T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for Object<'_, T> {}

impl<T> PartialEq for Object<'_, T> {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0
    }
}

impl<T> std::fmt::Debug for Object<'_, T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

impl<'a> Value<'a> {
    /// True for `nil`.
    pub fn is_nil(self) -> bool {
        matches!(self, Self::Nil)
    }

    /// The bytes of a string.
    #[inline]
    pub fn as_bytes(self) -> Option<&'a [u8]> {
        if let Self::String(text) = self { Some(text.as_bytes()) } else { None }
    }

    /// The value as a table.
    #[inline]
    pub fn as_table(self) -> Option<Table<'a>> {
        if let Self::Table(table) = self { Some(table) } else { None }
    }

    /// # Safety
    /// `slot` holds a value that stays alive during `'a`.
    #[inline]
    pub(super) unsafe fn read(slot: *const RawValue) -> Self {
        // SAFETY: the tag says which field of the payload is initialized, and the type of an object.
        unsafe {
            let RawValue { payload, tag } = *slot;
            match tag {
                ffi::LUA_TBOOLEAN => Self::Boolean(payload.boolean != 0),
                ffi::LUA_TNUMBER => Self::Number(payload.number),
                ffi::LUA_TSTRING => Self::String(Object::new(payload.pointer.cast())),
                ffi::LUA_TTABLE => Self::Table(Object::new(payload.pointer.cast())),
                ffi::LUA_TFUNCTION => Self::Function(Object::new(payload.pointer.cast())),
                ffi::LUA_TTHREAD => Self::Thread(Object::new(payload.pointer)),
                ffi::LUA_TLIGHTUSERDATA if payload.pointer.is_null() => Self::Null,
                ffi::LUA_TLIGHTUSERDATA => Self::RustError,
                // Only `newproxy` creates a full userdata, and no script has `newproxy`.
                _ => Self::Nil,
            }
        }
    }

    #[inline]
    pub(super) fn raw(self) -> RawValue {
        let (tag, pointer) = match self {
            Self::Boolean(boolean) => {
                return RawValue { payload: Payload { boolean: boolean.into() }, tag: ffi::LUA_TBOOLEAN };
            }
            Self::Number(number) => return RawValue { payload: Payload { number }, tag: ffi::LUA_TNUMBER },
            Self::Nil => (ffi::LUA_TNIL, ptr::null_mut()),
            Self::String(text) => (ffi::LUA_TSTRING, text.0.cast()),
            Self::Table(table) => (ffi::LUA_TTABLE, table.0.cast()),
            Self::Function(function) => (ffi::LUA_TFUNCTION, function.0.cast()),
            Self::Thread(thread) => (ffi::LUA_TTHREAD, thread.0),
            Self::Null => (ffi::LUA_TLIGHTUSERDATA, ptr::null_mut()),
            Self::RustError => (ffi::LUA_TLIGHTUSERDATA, ptr::dangling_mut()),
        };
        RawValue { payload: Payload { pointer }, tag }
    }
}

/// A Rust value that can be pushed or stored in a table.
pub(crate) trait ToLua {
    /// The Lua value, which the caller must store before the collector runs.
    fn to_raw(self, lua: &Lua<'_>) -> Result<RawValue>;
}

macro_rules! to_lua {
    ($($type:ty: |$this:ident, $lua:pat_param| $value:expr;)*) => {$(
        impl ToLua for $type {
            #[inline]
            fn to_raw(self, $lua: &Lua<'_>) -> Result<RawValue> {
                let $this = self;
                Ok($value.raw())
            }
        }
    )*};
}

to_lua! {
    Value<'_>: |value, _| value;
    LuaString<'_>: |text, _| Value::String(text);
    Table<'_>: |table, _| Value::Table(table);
    Function<'_>: |function, _| Value::Function(function);
    bool: |boolean, _| Value::Boolean(boolean);
    f64: |number, _| Value::Number(number);
    i64: |number, _| Value::Number(number as f64);
    usize: |number, _| Value::Number(number as f64);
    &[u8]: |bytes, lua| lua.string(bytes)?;
    &str: |text, lua| lua.string(text.as_bytes())?;
}

impl Lua<'_> {
    /// The string of these bytes.
    #[inline]
    pub fn string(&self, bytes: &[u8]) -> Result<Value<'_>> {
        let state = self.state;
        // SAFETY: the function copies the bytes, and may double the table of all strings.
        unsafe {
            let buckets = (*(*state).global).string_bucket_count as usize;
            let bytes_max = size_of::<RawString>() + bytes.len() + 1 + 2 * buckets * size_of::<usize>();
            let create = move || layout::luaS_newlstr(state, bytes.as_ptr().cast(), bytes.len());
            Ok(Value::String(Object::new(self.allocate(bytes_max, create)?)))
        }
    }

    /// A new table with room for an array and for further entries. The sizes affect the order of `pairs`.
    #[inline]
    pub fn new_table(&self, array_length: usize, entries: usize) -> Result<Table<'_>> {
        let (Ok(array), Ok(nodes)) = (c_int::try_from(array_length), c_int::try_from(entries)) else {
            return Err(stop(StopReason::Memory));
        };
        let state = self.state;
        let bytes_max = size_of::<RawTable>() + (array_length + entries) * GROWN_ENTRY_BYTES_MAX;
        // SAFETY: the function only allocates, and neither size is negative.
        unsafe { Ok(Object::new(self.allocate(bytes_max, move || layout::luaH_new(state, array, nodes))?)) }
    }

    /// The metatable that all strings share.
    pub fn string_metatable(&self) -> Result<Table<'_>> {
        self.push("")?;
        // SAFETY: a string is on top of the stack, and a spare slot follows it at least.
        assert_eq!(unsafe { ffi::lua_getmetatable(self.api(), -1) }, 1, "the string library is open");
        let (metatable, _) = (self.pop(), self.pop());
        Ok(metatable.as_table().expect("a metatable is a table"))
    }

    #[inline]
    pub(super) fn registry(&self) -> Table<'_> {
        // SAFETY: the registry lives as long as the state.
        unsafe { Object::new(self.shared.registry.get()) }
    }
}

impl<'a> LuaString<'a> {
    /// The string's bytes, in Lua's heap.
    #[inline]
    pub fn as_bytes(self) -> &'a [u8] {
        // SAFETY: the bytes follow the header, never change, and are alive during `'a`.
        unsafe { slice::from_raw_parts(self.0.add(1).cast(), (*self.0).length) }
    }
}

impl Table<'_> {
    /// The table's length, as `#` finds it.
    pub fn len(self) -> usize {
        // SAFETY: the table is alive, and the function only reads it.
        unsafe { layout::luaH_getn(self.0) as usize }
    }

    /// The value for `key`.
    #[inline]
    pub fn get<'l>(self, _: &'l Lua<'_>, key: Value<'_>) -> Value<'l> {
        // SAFETY: the function only reads the table, and returns a live value or nil.
        unsafe { Value::read(layout::luaH_get(self.0, &key.raw())) }
    }

    /// The value for the number `at`.
    #[inline]
    pub fn at<'l>(self, lua: &'l Lua<'_>, at: usize) -> Value<'l> {
        match self.array_slot(at) {
            // SAFETY: the array's slots hold live values.
            Some(slot) => unsafe { Value::read(slot) },
            None => self.get(lua, Value::Number(at as f64)),
        }
    }

    /// The value for the string `name`.
    #[inline]
    pub fn field<'l>(self, lua: &'l Lua<'_>, name: &str) -> Result<Value<'l>> {
        Ok(if self.has_empty_hash_part() { Value::Nil } else { self.get(lua, lua.string(name.as_bytes())?) })
    }

    /// Sets the value for `key`. Nil and NaN can't be keys.
    #[inline]
    pub fn set(self, lua: &Lua<'_>, key: impl ToLua, value: impl ToLua) -> Result<()> {
        self.set_raw(lua, key.to_raw(lua)?, value.to_raw(lua)?)
    }

    /// Sets the value for the number `at`.
    #[inline]
    pub fn set_at(self, lua: &Lua<'_>, at: usize, value: impl ToLua) -> Result<()> {
        let Some(slot) = self.array_slot(at) else { return self.set(lua, at, value) };
        // SAFETY: the slot is the table's. Converting a value changes no table.
        unsafe { slot.write(value.to_raw(lua)?) };
        self.note_change(lua);
        Ok(())
    }

    /// The keys and values, in the order of `next`. If keys are added meanwhile, entries may be skipped or
    /// repeated.
    #[inline]
    pub fn pairs<'l>(self, _: &'l Lua<'_>) -> impl Iterator<Item = (Value<'l>, Value<'l>)> {
        let (table, mut position) = (self.0, 0);
        iter::from_fn(
            #[inline(always)]
            move || {
                loop {
                    // SAFETY: the collector can't free the table while the `Lua` is borrowed. The sizes are
                    // read again for each slot, and a key is live if its value isn't nil.
                    unsafe {
                        let (at, array_length) = (position, (*table).array_length as usize);
                        position += 1;
                        if at < array_length {
                            let slot = (*table).array.add(at);
                            if (*slot).tag != ffi::LUA_TNIL {
                                return Some((Value::Number(position as f64), Value::read(slot)));
                            }
                        } else if at - array_length < 1 << (*table).nodes_log2 {
                            let node = (*table).nodes.add(at - array_length);
                            if (*node).value.tag != ffi::LUA_TNIL {
                                return Some((
                                    Value::read(&raw const (*node).key),
                                    Value::read(&raw const (*node).value),
                                ));
                            }
                        } else {
                            return None;
                        }
                    }
                }
            },
        )
    }

    /// The table's metatable.
    #[inline]
    pub fn metatable<'l>(self, _: &'l Lua<'_>) -> Option<Table<'l>> {
        // SAFETY: the table is alive, and so is its metatable.
        unsafe {
            let metatable = (*self.0).metatable;
            (!metatable.is_null()).then(|| Object::new(metatable))
        }
    }

    /// Sets or removes the table's metatable.
    pub fn set_metatable(self, lua: &Lua<'_>, metatable: Option<Table<'_>>) {
        // SAFETY: both tables are alive.
        unsafe { (*self.0).metatable = metatable.map_or(ptr::null_mut(), |metatable| metatable.0) };
        self.note_change(lua);
    }

    /// True if the table has no array and no keys. A removed entry leaves its key, which `next` still finds.
    #[inline]
    pub fn is_untouched(self) -> bool {
        // SAFETY: the table is alive, and has at least one node. The tag of a node's key is always set.
        let has_no_key = unsafe { (*self.0).nodes_log2 == 0 && (*(*self.0).nodes).key.tag == ffi::LUA_TNIL };
        has_no_key && self.array_slot(1).is_none()
    }

    /// True if the table has a single node, and the node is free. A table without a hash part is such a
    /// table.
    #[inline]
    fn has_empty_hash_part(self) -> bool {
        // SAFETY: the table is alive, and has at least one node.
        unsafe { (*self.0).nodes_log2 == 0 && (*(*self.0).nodes).value.tag == ffi::LUA_TNIL }
    }

    fn set_raw(self, lua: &Lua<'_>, key: RawValue, value: RawValue) -> Result<()> {
        let (state, table) = (lua.state, self.0);
        // SAFETY: the key is alive. With a valid key, `luaH_set` only allocates, and returns the key's slot.
        unsafe {
            match Value::read(&raw const key) {
                Value::Nil => return Err(ScriptError::Text(b"table index is nil".into()).into()),
                Value::Number(number) if number.is_nan() => {
                    return Err(ScriptError::Text(b"table index is NaN".into()).into());
                }
                _ => {}
            }
            let entries = (*table).array_length as usize + (1 << (*table).nodes_log2) + 1;
            let find_slot = move || layout::luaH_set(state, table, &raw const key);
            lua.allocate(entries * GROWN_ENTRY_BYTES_MAX, find_slot)?.write(value);
        }
        self.note_change(lua);
        Ok(())
    }

    /// The slot for the number `at`, if the slot lies in the table's array part.
    #[inline]
    fn array_slot(self, at: usize) -> Option<*mut RawValue> {
        // SAFETY: the table is alive, and the slot is within its array.
        unsafe { (at.wrapping_sub(1) < (*self.0).array_length as usize).then(|| (*self.0).array.add(at - 1)) }
    }

    /// The collector's write barrier: a changed table must be traversed again.
    #[inline]
    fn note_change(self, lua: &Lua<'_>) {
        // SAFETY: the table is alive, and the function requires a black table.
        unsafe {
            if (*self.0).marked & BLACK != 0 {
                layout::luaC_barrierback(lua.state, self.0);
            }
        }
    }
}
