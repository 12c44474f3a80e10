//! A script's read-only globals.
//!
//! Lua 5.1 has no read-only tables, so scripts see each library through an empty proxy table. The globals are
//! proxies too. All scripts share one proxy, whose backing table has the current `KEYS` and `ARGV`, and all
//! functions share another. After each execution, [`Sandbox::reset`] checks that the proxies are still empty.
//! If they aren't, the Lua state is discarded.
//!
//! A script must never get a reference to a shared backing table: all executions on a Lua state share these
//! tables, whichever user runs them.

use crate::arguments::{Arguments, add, metered, type_name};
use crate::error::{OUT_OF_MEMORY, PRELUDE, ScriptError, raise, stop, to_script_value};
use crate::handler::error_with_location;
use crate::host::Host;
use crate::limits::{
    BYTES_PER_INSTRUCTION, ERROR_COST, HOOK_INTERVAL, Meter, RETAINED_BYTES_MAX, VALUE_COST,
};
use crate::numbers;
use crate::redis::{self, ExecutionState};
use crate::stdlib::{self, natives};
use mlua::state::{GcIncParams, GcMode};
use mlua::{
    Error, Function, HookTriggers, Lua, LuaOptions, LuaString, MultiValue, StdLib, Table, Value, VmState,
};
use std::cell::{Cell, RefCell};
use std::ffi::c_void;
use std::rc::Rc;

/// The instruction rate that `os.clock` assumes, which makes it deterministic.
const CLOCK_INSTRUCTIONS_PER_SECOND: f64 = 1e8;

/// The collector's pause: a cycle starts when memory reaches this percentage of the memory that survived the
/// last cycle.
const COLLECT_AT_PERCENT: i32 = 150;

/// The least garbage for which an interpreter for short scripts starts a collection.
const GARBAGE_BYTES_MIN: usize = 256 << 10;

/// Lua functions that scripts get unchanged. `getfenv` and `setfenv` are excluded, because they would let a
/// function keep state across runs. So is `newproxy`, whose finalizers run during collection, where no limit
/// applies.
const PASSTHROUGH: &[&str] =
    &["assert", "error", "getmetatable", "ipairs", "next", "rawequal", "select", "type"];

/// A Lua state with the whole script API, reusable for any number of executions.
#[derive(Debug)]
pub(crate) struct Sandbox {
    /// The Lua state.
    pub lua: Lua,
    /// Lua's own `xpcall`.
    xpcall: Function,
    /// The prelude's `xpcall` for a function with two arguments.
    invoke: Function,
    /// The error handler of every execution.
    handler: Function,
    scripts: Globals,
    functions: Globals,
    /// The names `KEYS`, `ARGV` and `__index`.
    names: [LuaString; 3],
    /// The globals' backing table while a library loads.
    loading: Table,
    /// The size of the heap after the last collection between executions.
    live_bytes: Cell<usize>,
    proxies: Rc<Proxies>,
    read_only: Function,
    /// The result of `getmetatable` for a proxy: an empty proxy, for which `getmetatable` in turn returns
    /// `false`.
    hidden_metatable: Value,
    /// A weak map from objects to the ids that replace their addresses in `tostring`.
    object_ids: Table,
    /// The prelude's functions, and the environment that they must still have after an execution.
    glue: Vec<Function>,
    glue_environment: Table,
}

/// The read-only proxy tables.
#[derive(Debug, Default)]
struct Proxies {
    /// Each proxy's address, the proxy and its backing table.
    tables: RefCell<Vec<(*const c_void, Table, Table)>>,
    /// The last id that `fake_address` assigned in this execution.
    last_object_id: Cell<u32>,
}

impl Proxies {
    fn backing_of(&self, proxy: &Table) -> Option<Table> {
        let (tables, address) = (self.tables.borrow(), proxy.to_pointer());
        tables.iter().find(|(candidate, ..)| *candidate == address).map(|(.., backing)| backing.clone())
    }

    fn is_proxy(&self, table: &Table) -> bool {
        self.backing_of(table).is_some()
    }
}

/// The globals of all scripts, or of all functions.
#[derive(Debug)]
struct Globals {
    /// The proxy that an execution sees as `_G`.
    visible: Table,
    /// The proxy's backing table. No entry is ever removed, so the order of `pairs(_G)` doesn't change.
    backing: Table,
    /// The proxy's metatable.
    meta: Table,
}

impl Globals {
    fn new(lua: &Lua) -> mlua::Result<Self> {
        Ok(Self { visible: lua.create_table()?, backing: lua.create_table()?, meta: lua.create_table()? })
    }
}

impl Sandbox {
    /// Creates a Lua state and installs the API.
    pub fn new<H: Host + 'static>(
        meter: &Rc<Meter>,
        execution: &Rc<ExecutionState<H>>,
    ) -> mlua::Result<Self> {
        let libraries = StdLib::STRING | StdLib::TABLE | StdLib::MATH;
        let lua = Lua::new_with(libraries, LuaOptions::default())?;
        // Lua 5.1 has no emergency collection at the memory limit, and its steps don't scale with the size of
        // allocations. So start each cycle early, and run it to completion.
        lua.gc_set_mode(GcMode::Incremental(
            GcIncParams::default().pause(COLLECT_AT_PERCENT).step_multiplier(0),
        ));
        let proxies = Rc::new(Proxies::default());
        let read_only = metered(&lua, meter, "__newindex", |args| Err::<(), _>(raise(args.lua, READ_ONLY)))?;
        let absent = metered(&lua, meter, "__index", absent_global)?;
        let ids = lua.create_table()?;
        let weak = lua.create_table()?;
        weak.raw_set("__mode", "k")?;
        ids.set_metatable(Some(weak))?;
        let shared = Rc::clone(execution);
        let mut sandbox = Self {
            xpcall: lua.globals().raw_get("xpcall")?,
            invoke: absent.clone(),
            handler: lua.create_function(move |lua, raised| error_with_location(lua, &shared, raised))?,
            scripts: Globals::new(&lua)?,
            functions: Globals::new(&lua)?,
            names: [lua.create_string("KEYS")?, lua.create_string("ARGV")?, lua.create_string("__index")?],
            live_bytes: Cell::new(0),
            loading: lua.create_table()?,
            proxies,
            read_only,
            hidden_metatable: Value::Boolean(false),
            object_ids: ids,
            glue: Vec::new(),
            glue_environment: lua.create_table()?,
            lua,
        };
        sandbox.hidden_metatable = Value::Table(sandbox.read_only_proxy(&sandbox.lua.create_table()?)?);
        let api = sandbox.lua.create_table()?;
        sandbox.add_language(&api, meter, execution)?;
        sandbox.add_libraries(&api, meter, execution)?;
        let missing = sandbox.lua.create_table()?;
        missing.raw_set("__index", absent)?;
        for globals in [&sandbox.scripts, &sandbox.functions] {
            api.for_each(|name: Value, value: Value| globals.backing.raw_set(name, value))?;
            globals.backing.raw_set("_G", &globals.visible)?;
            globals.backing.set_metatable(Some(missing.clone()))?;
            sandbox.seal(&globals.visible, &globals.meta, &globals.backing)?;
        }
        sandbox.set_variables(Value::Boolean(false), Value::Boolean(false))?;

        let redis = redis::table_for_loading(&sandbox.lua, meter, execution)?;
        redis.set_metatable(Some(missing.clone()))?;
        let redis = sandbox.read_only_proxy(&redis)?;
        sandbox.loading.raw_set("server", &redis)?;
        sandbox.loading.raw_set("redis", redis)?;
        sandbox.loading.set_metatable(Some(missing))?;
        if meter.short_scripts {
            sandbox.lua.gc_stop();
        }
        Ok(sandbox)
    }

    /// Creates an empty, read-only proxy for `backing`.
    fn read_only_proxy(&self, backing: &Table) -> mlua::Result<Table> {
        let proxy = self.lua.create_table()?;
        self.seal(&proxy, &self.lua.create_table()?, backing)?;
        Ok(proxy)
    }

    /// Makes the empty table `proxy` a read-only view of `backing`, with `meta` as its metatable.
    fn seal(&self, proxy: &Table, meta: &Table, backing: &Table) -> mlua::Result<()> {
        meta.raw_set("__index", backing)?;
        meta.raw_set("__newindex", &self.read_only)?;
        meta.raw_set("__metatable", &self.hidden_metatable)?;
        proxy.set_metatable(Some(meta.clone()))?;
        self.proxies.tables.borrow_mut().push((proxy.to_pointer(), proxy.clone(), backing.clone()));
        Ok(())
    }

    /// Installs Lua's base functions and `coroutine`.
    fn add_language<H: Host + 'static>(
        &mut self,
        api: &Table,
        meter: &Rc<Meter>,
        execution: &Rc<ExecutionState<H>>,
    ) -> mlua::Result<()> {
        let lua = self.lua.clone();
        let globals = lua.globals();
        for name in PASSTHROUGH {
            api.raw_set(*name, globals.raw_get::<Value>(*name)?)?;
        }
        api.raw_set("_VERSION", globals.raw_get::<Value>("_VERSION")?)?;
        api.raw_set("tonumber", natives::tonumber(&lua, meter)?)?;
        self.add_table_functions(api, meter)?;

        let coroutine: Table = globals.raw_get("coroutine")?;
        let (safe, invoke, pcall) = self.prelude(&coroutine, meter, execution)?;
        for name in ["resume", "create", "wrap"] {
            coroutine.raw_set(name, safe.raw_get::<Value>(name)?)?;
        }
        api.raw_set("coroutine", self.read_only_proxy(&coroutine)?)?;
        for name in ["pcall", "xpcall", "load", "loadstring", "unpack"] {
            api.raw_set(name, safe.raw_get::<Value>(name)?)?;
        }
        for pair in safe.pairs::<Value, Function>() {
            self.glue.push(pair?.1);
        }
        self.invoke = invoke;
        api.raw_set("tostring", self.tostring(meter, execution, &pcall)?)?;
        let (string, iterator) = (globals.raw_get("string")?, safe.raw_get("iterator")?);
        stdlib::patterns::add(&lua, &string, meter, execution, &pcall, iterator)?;
        let callbacks =
            natives::Callbacks { pcall, less: safe.raw_get("less")?, hooked: safe.raw_get("hooked")? };
        callbacks.wrap_table(&lua, &globals.raw_get("table")?, meter, execution)?;

        // Scripts don't control the collector, and the amount of garbage isn't deterministic.
        add(&lua, api, meter, "collectgarbage", |_| Ok(0))?;
        add(&lua, api, meter, "gcinfo", |_| Ok(0))
    }

    /// `tostring` without memory addresses, so that its output is deterministic.
    fn tostring<H: 'static>(
        &self,
        meter: &Rc<Meter>,
        execution: &Rc<ExecutionState<H>>,
        pcall: &Function,
    ) -> mlua::Result<Function> {
        let native: Function = self.lua.globals().raw_get("tostring")?;
        let (ids, proxies) = (self.object_ids.clone(), Rc::clone(&self.proxies));
        let (execution, pcall) = (Rc::clone(execution), pcall.clone());
        metered(&self.lua, meter, "tostring", move |args| {
            args.check(args.len() > 0, 1, "value expected")?;
            let message = match args.value(1) {
                text @ Value::String(_) => return Ok(text.clone()),
                Value::Integer(number) => numbers::format_general(*number as f64, 14),
                Value::Number(number) => numbers::format_general(*number, 14),
                value => match fake_address(&ids, &proxies, value)? {
                    Some(name) => name,
                    None => {
                        let called = pcall.call((&native, value.clone()))?;
                        return pcall_result(&execution, called);
                    }
                },
            };
            args.lua.create_string(message).map(Value::String)
        })
    }

    /// Loads `prelude.lua`, the part of the sandbox that is written in Lua.
    fn prelude<H: Host + 'static>(
        &mut self,
        coroutine: &Table,
        meter: &Rc<Meter>,
        execution: &Rc<ExecutionState<H>>,
    ) -> mlua::Result<(Table, Function, Function)> {
        let lua = &self.lua;
        let globals = lua.globals();
        let (shared_meter, shared_state) = (Rc::clone(meter), Rc::clone(execution));
        let inspect_error = lua.create_function(move |lua, value: Value| {
            // The message's length costs instructions, because `error` and `assert` have copied it.
            let bytes = value.as_string().map_or(0, |message| message.as_bytes().len());
            if shared_meter.charge(ERROR_COST + (bytes / BYTES_PER_INSTRUCTION) as u64).is_err() {
                return Ok((true, value));
            }
            match to_script_value(lua, &mut shared_state.stashed_error.borrow_mut(), value.clone()) {
                Ok(visible) => Ok((false, visible?)),
                Err(reason) => {
                    shared_meter.stop(reason);
                    Ok((true, value))
                }
            }
        })?;
        let shared_meter = Rc::clone(meter);
        // Lua restarts the hook's count in each coroutine, so deduct one interval of instructions up front.
        let charge_coroutine =
            lua.create_function(move |_, ()| shared_meter.charge(u64::from(HOOK_INTERVAL)).map_err(stop))?;
        let of = |table: &str, name: &str| -> mlua::Result<Value> {
            globals.raw_get::<Table>(table)?.raw_get::<Value>(name)
        };
        let prelude_args = [
            Value::Function(inspect_error),
            globals.raw_get("pcall")?,
            globals.raw_get("xpcall")?,
            coroutine.raw_get("resume")?,
            globals.raw_get("loadstring")?,
            globals.raw_get("error")?,
            globals.raw_get("type")?,
            globals.raw_get("select")?,
            of("table", "concat")?,
            of("string", "byte")?,
            Value::Function(charge_coroutine),
            coroutine.raw_get("create")?,
            coroutine.raw_get("wrap")?,
            Value::Function(natives::before_compiling(lua, meter)?),
            Value::Function(natives::unpack_range(lua, meter)?),
            globals.raw_get("unpack")?,
        ];
        self.glue_environment = self.read_only_proxy(&lua.create_table()?)?;
        let chunk = lua.load(include_str!("prelude.lua")).set_name(PRELUDE);
        let chunk = chunk.set_environment(self.glue_environment.clone());
        chunk.call(MultiValue::from_iter(prelude_args))
    }

    /// Installs proxy-aware versions of `pairs`, `rawget`, `rawset` and `setmetatable`.
    fn add_table_functions(&self, api: &Table, meter: &Rc<Meter>) -> mlua::Result<()> {
        let lua = &self.lua;
        let next: Function = lua.globals().raw_get("next")?;
        let proxies = Rc::clone(&self.proxies);
        add(lua, api, meter, "pairs", move |args| {
            let Value::Table(table) = args.value(1) else { return Err(args.wrong_type(1, "table")) };
            // `pairs` returns this table to the script, so it must be a copy of the backing table.
            let visible = proxies.backing_of(table).map(|backing| copy_of(args, &backing)).transpose()?;
            Ok((next.clone(), visible.unwrap_or_else(|| table.clone()), Value::Nil))
        })?;
        let proxies = Rc::clone(&self.proxies);
        add(lua, api, meter, "rawget", move |args| {
            let Value::Table(table) = args.value(1) else { return Err(args.wrong_type(1, "table")) };
            proxies.backing_of(table).as_ref().unwrap_or(table).raw_get::<Value>(args.value(2))
        })?;
        let proxies = Rc::clone(&self.proxies);
        add(lua, api, meter, "rawset", move |args| {
            let Value::Table(table) = args.value(1) else { return Err(args.wrong_type(1, "table")) };
            if proxies.is_proxy(table) {
                return Err(bare_error(READ_ONLY));
            }
            match args.value(2) {
                Value::Nil => return Err(bare_error("table index is nil")),
                Value::Number(number) if number.is_nan() => return Err(bare_error("table index is NaN")),
                key => table.raw_set(key, args.value(3))?,
            }
            Ok(table.clone())
        })?;
        let proxies = Rc::clone(&self.proxies);
        add(lua, api, meter, "setmetatable", move |args| {
            let Value::Table(table) = args.value(1) else { return Err(args.wrong_type(1, "table")) };
            let meta = match args.value(2) {
                Value::Nil if args.len() >= 2 => None,
                Value::Table(meta) => Some(meta.clone()),
                _ => return Err(args.bad_argument(2, "nil or table expected")),
            };
            if proxies.is_proxy(table) {
                return Err(bare_error(READ_ONLY));
            }
            if let Some(old) = table.metatable()
                && !old.raw_get::<Value>("__metatable")?.is_nil()
            {
                return Err(raise(args.lua, "cannot change a protected metatable"));
            }
            table.set_metatable(meta)?;
            Ok(table.clone())
        })
    }

    /// Installs the libraries, each behind a proxy.
    fn add_libraries<H: Host + 'static>(
        &self,
        api: &Table,
        meter: &Rc<Meter>,
        execution: &Rc<ExecutionState<H>>,
    ) -> mlua::Result<()> {
        let lua = &self.lua;
        let globals = lua.globals();
        let math: Table = globals.raw_get("math")?;
        redis::add_random(lua, &math, meter, execution)?;
        let table: Table = globals.raw_get("table")?;
        let string: Table = globals.raw_get("string")?;
        natives::wrap_string(lua, &string, meter)?;
        natives::wrap_table(lua, &table, meter)?;
        let os = lua.create_table()?;
        add(lua, &os, meter, "clock", |args| {
            // Each call advances the clock, so a busy wait on it ends sooner.
            args.charge(1000)?;
            Ok(args.meter.spent() as f64 / CLOCK_INSTRUCTIONS_PER_SECOND)
        })?;
        let all = [
            ("math", math),
            ("table", table),
            ("string", string.clone()),
            ("os", os),
            ("cjson", stdlib::json::table(lua, meter)?),
            ("cmsgpack", stdlib::msgpack::table(lua, meter)?),
            ("struct", stdlib::structs::table(lua, meter)?),
            ("bit", stdlib::bits::table(lua, meter)?),
            ("redis", redis::table(lua, meter, execution)?),
        ];
        for (name, table) in all {
            api.raw_set(name, self.read_only_proxy(&table)?)?;
        }
        // Valkey calls the `redis` table `server`.
        api.raw_set("server", api.raw_get::<Value>("redis")?)?;
        // All strings share one metatable, which provides their methods.
        let meta: Option<Table> = lua.type_metatable::<LuaString>();
        let meta = meta.map_or_else(|| lua.create_table(), Ok)?;
        meta.raw_set("__index", string)?;
        let public = lua.create_table()?;
        public.raw_set("__index", api.raw_get::<Value>("string")?)?;
        meta.raw_set("__metatable", self.read_only_proxy(&public)?)?;
        lua.set_type_metatable::<LuaString>(Some(meta));
        Ok(())
    }

    /// The environment of every script.
    pub fn script_globals(&self) -> &Table {
        &self.scripts.visible
    }

    /// The environment of every library.
    pub fn function_globals(&self) -> &Table {
        &self.functions.visible
    }

    /// Puts the meter's limits in force for a new run.
    pub fn begin(&self, meter: &Rc<Meter>) -> mlua::Result<()> {
        meter.limit_heap(&self.lua)?;
        // Setting the hook restarts its count, which would otherwise carry over from the last execution.
        let (triggers, meter) = (HookTriggers::new().every_nth_instruction(HOOK_INTERVAL), Rc::clone(meter));
        self.lua.set_global_hook(triggers, move |lua, _| {
            meter.charge_interval(lua).map(|()| VmState::Continue).map_err(stop)
        })
    }

    /// Runs a script. Returns true and its result, or false and the handler's result for its error.
    pub fn run_script(
        &self,
        script: &Function,
        keys: Table,
        arguments: Table,
    ) -> mlua::Result<(bool, Value)> {
        // Both variables exist, so this allocates nothing.
        let limit = self.lua.set_memory_limit(0)?;
        self.set_variables(Value::Table(keys), Value::Table(arguments))?;
        self.lua.set_memory_limit(limit)?;
        // Chunks loaded during the execution get these globals.
        self.lua.set_globals(self.scripts.visible.clone())?;
        self.xpcall.call((script, &self.handler))
    }

    /// Runs a library's code with the restricted globals, with which it can only register functions and log.
    pub fn run_library(&self, code: &Function) -> mlua::Result<()> {
        let [.., index] = &self.names;
        self.lua.set_globals(self.functions.visible.clone())?;
        self.functions.meta.raw_set(index, &self.loading)?;
        code.call(())
    }

    /// Runs a function that [`Sandbox::run_library`] has just registered. The result is as for a script.
    pub fn run_function(
        &self,
        callback: &Function,
        keys: Table,
        arguments: Table,
    ) -> mlua::Result<(bool, Value)> {
        let [.., index] = &self.names;
        self.functions.meta.raw_set(index, &self.functions.backing)?;
        self.invoke.call((callback, &self.handler, keys, arguments))
    }

    /// Drops the last execution's values. Returns false if the state must be discarded, because the execution
    /// left a trace in it or because it is too large.
    pub fn reset(&self, meter: &Meter) -> mlua::Result<bool> {
        let lua = &self.lua;
        lua.set_memory_limit(0)?;
        // Only `setfenv` could change the environments of the prelude's functions, and no script has
        // `setfenv`.
        debug_assert!(
            self.glue.iter().all(|glue| glue.environment().as_ref() == Some(&self.glue_environment))
        );
        if !self.proxies.tables.borrow().iter().all(|(_, proxy, _)| proxy.is_empty()) {
            return Ok(false);
        }
        self.set_variables(Value::Boolean(false), Value::Boolean(false))?;
        if self.proxies.last_object_id.replace(0) > 0 {
            self.object_ids.clear()?;
        }
        let with_garbage = |live: usize| live / 100 * COLLECT_AT_PERCENT as usize + GARBAGE_BYTES_MIN;
        let bytes_max =
            if meter.short_scripts { with_garbage(self.live_bytes.get()) } else { RETAINED_BYTES_MAX };
        if lua.used_memory() > bytes_max {
            lua.gc_collect()?;
            if meter.short_scripts {
                // A collection restarts the collector.
                lua.gc_stop();
            }
            self.live_bytes.set(lua.used_memory());
        }
        Ok(with_garbage(self.live_bytes.get()) <= RETAINED_BYTES_MAX)
    }

    fn set_variables(&self, keys: Value, arguments: Value) -> mlua::Result<()> {
        let [keys_name, arguments_name, _] = &self.names;
        self.scripts.backing.raw_set(keys_name, keys)?;
        self.scripts.backing.raw_set(arguments_name, arguments)
    }
}

/// An error without a location, as Lua's core raises it inside a C function.
fn bare_error(message: &str) -> Error {
    ScriptError::Text(message.into()).into()
}

const READ_ONLY: &str = "Attempt to modify a readonly table";

fn absent_global(args: &Arguments<'_>) -> Result<Value, Error> {
    let lua = args.lua;
    args.charge_bytes(args.string_bytes())?;
    let name = match args.value(2) {
        Value::String(name) => name.to_string_lossy(),
        Value::Integer(number) => number.to_string(),
        Value::Number(number) => numbers::format_general(*number, 14),
        _ => {
            return Err(raise(lua, "Second argument to luaProtectedTableError must be a string or number"));
        }
    };
    Err(raise(lua, format!("Script attempted to access nonexistent global variable '{name}'")))
}

/// A new table with the entries of `table`.
fn copy_of(args: &Arguments<'_>, table: &Table) -> mlua::Result<Table> {
    let copy = args.lua.create_table()?;
    table.for_each(|name: Value, value: Value| {
        args.charge(VALUE_COST)?;
        copy.raw_set(name, value)
    })?;
    Ok(copy)
}

/// Converts the results of `pcall` to the function's first value, or to the error that it raised.
pub(crate) fn pcall_result<H>(
    execution: &ExecutionState<H>,
    (ok, value): (bool, Value),
) -> mlua::Result<Value> {
    match (ok, value) {
        (true, value) => Ok(value),
        (false, Value::Error(error)) => Err(*error),
        (false, Value::String(text)) if text.as_bytes().ends_with(OUT_OF_MEMORY) => {
            Err(Error::MemoryError(String::from_utf8_lossy(OUT_OF_MEMORY).into()))
        }
        (false, value) => {
            *execution.stashed_error.borrow_mut() = Some(value);
            Err(ScriptError::Stashed.into())
        }
    }
}

/// The `tostring` text of a value, with a deterministic id as its address. `None` if the text needs no
/// address.
fn fake_address(ids: &Table, proxies: &Proxies, value: &Value) -> mlua::Result<Option<String>> {
    match value {
        Value::Table(table) => {
            if let Some(meta) = table.metatable()
                && !meta.raw_get::<Value>("__tostring")?.is_nil()
            {
                return Ok(None);
            }
        }
        Value::Function(_) | Value::Thread(_) => {}
        _ => return Ok(None),
    }
    let number = match ids.raw_get::<Option<u32>>(value)? {
        Some(number) => number,
        None => {
            let number = proxies.last_object_id.get() + 1;
            proxies.last_object_id.set(number);
            ids.raw_set(value, number)?;
            number
        }
    };
    Ok(Some(format!("{}: 0x{number:08x}", type_name(value))))
}
