//! A script's read-only globals.
//!
//! Lua 5.1 has no read-only tables, so scripts see each library through an empty proxy table. The globals are
//! proxies too. All scripts share one proxy, whose backing table has the current `KEYS` and `ARGV`, and all
//! functions share another. After each execution, [`Sandbox::reset`] checks that no proxy has had an entry.
//! If one has, the Lua state is discarded.
//!
//! A script must never get a reference to a shared backing table: all executions on a Lua state share these
//! tables, whichever user runs them.

use crate::arguments::{Arguments, add, as_full_text, metered, type_name};
use crate::error::{PRELUDE, Result, ScriptError, call_or_rethrow, raise, stop, to_script_value};
use crate::handler::error_with_location;
use crate::host::Host;
use crate::limits::{
    BYTES_PER_INSTRUCTION, ERROR_COST, HOOK_INTERVAL, Meter, RETAINED_BYTES_MAX, VALUE_COST,
};
use crate::lua::{Function, Lua, Root, State, Table, Value};
use crate::redis::{self, ExecutionState};
use crate::stdlib::{self, natives};
use std::cell::Cell;
use std::rc::Rc;

/// The instruction rate that `os.clock` assumes, which makes it deterministic.
const CLOCK_INSTRUCTIONS_PER_SECOND: f64 = 1e8;

/// The collector's pause: a cycle starts when memory reaches this percentage of the memory that survived the
/// last cycle.
const COLLECT_AT_PERCENT: i32 = 150;

/// The least garbage for which an interpreter for short scripts starts a collection. With much more, the
/// garbage would leave the processor's cache before it is swept.
const GARBAGE_BYTES_MIN: usize = 32 << 10;

/// Lua functions that scripts get unchanged. `getfenv` and `setfenv` are excluded, because they would let a
/// function keep state across runs. So is `newproxy`, whose finalizers run during collection, where no limit
/// applies.
const PASSTHROUGH: &[&str] =
    &["assert", "error", "getmetatable", "ipairs", "next", "rawequal", "select", "type"];

const READ_ONLY: &str = "Attempt to modify a readonly table";

/// The whole script API in a Lua state, reusable for any number of executions. Every method takes a frame of
/// that state.
#[derive(Debug)]
pub(crate) struct Sandbox {
    /// The error handler of every execution.
    handler: Root,
    scripts: Globals,
    functions: Globals,
    /// The names `KEYS`, `ARGV` and `__index`.
    names: [Root; 3],
    /// The globals' backing table while a library loads.
    loading: Root,
    /// The size of the heap after the last collection between executions.
    live_bytes: Cell<usize>,
    proxies: Proxies,
    object_ids: Rc<ObjectIds>,
    /// The place for the callback of the function that is being called.
    pub callback: Root,
}

/// The read-only proxy tables.
#[derive(Clone, Copy, Debug)]
struct Proxies {
    /// An array of all proxies.
    all: Root,
    /// A map from each proxy to its backing table.
    backings: Root,
    /// The `__newindex` of every proxy.
    read_only: Root,
    /// The result of `getmetatable` for a proxy: an empty proxy, for which `getmetatable` in turn returns
    /// `false`.
    hidden_metatable: Root,
}

impl Proxies {
    fn new(lua: &Lua<'_>, meter: &Rc<Meter>) -> Result<Self> {
        let proxies = Self {
            all: lua.root(lua.new_table(0, 0)?)?,
            backings: lua.root(lua.new_table(0, 0)?)?,
            read_only: lua.root(metered(lua, meter, "__newindex", |_| Err(raise(READ_ONLY)))?)?,
            hidden_metatable: lua.root(false)?,
        };
        lua.set_root(proxies.hidden_metatable, proxies.create(lua, lua.new_table(0, 0)?)?)?;
        Ok(proxies)
    }

    /// Creates an empty, read-only proxy for `backing`.
    fn create<'l>(self, lua: &'l Lua<'_>, backing: Table<'_>) -> Result<Table<'l>> {
        let (proxy, meta, all) = (lua.new_table(0, 0)?, lua.new_table(0, 0)?, lua.table(self.all));
        meta.set(lua, "__index", backing)?;
        meta.set(lua, "__newindex", lua.get(self.read_only))?;
        meta.set(lua, "__metatable", lua.get(self.hidden_metatable))?;
        proxy.set_metatable(lua, Some(meta));
        all.set_at(lua, all.len() + 1, proxy)?;
        lua.table(self.backings).set(lua, proxy, backing)?;
        Ok(proxy)
    }

    fn backing_of<'l>(self, lua: &'l Lua<'_>, table: Table<'_>) -> Option<Table<'l>> {
        table.metatable(lua)?;
        lua.table(self.backings).get(lua, Value::Table(table)).as_table()
    }

    /// Fails if the first argument is a proxy.
    fn check_writable(self, args: &Arguments<'_>) -> Result<()> {
        // Lua's core raises such an error without a location.
        let is_proxy = self.backing_of(&args.lua, args.table(1)?).is_some();
        if is_proxy { Err(ScriptError::Text(READ_ONLY.into()).into()) } else { Ok(()) }
    }

    fn are_untouched(self, lua: &Lua<'_>) -> bool {
        let all = lua.table(self.all);
        (1..).map_while(|at| all.at(lua, at).as_table()).all(Table::is_untouched)
    }
}

/// The ids that replace the addresses of objects in `tostring`.
#[derive(Debug)]
struct ObjectIds {
    /// A weak map from objects to their ids.
    ids: Root,
    /// The last id that was assigned in this execution.
    last: Cell<u32>,
}

impl ObjectIds {
    fn empty_map<'l>(lua: &'l Lua<'_>) -> Result<Table<'l>> {
        let (ids, weak) = (lua.new_table(0, 0)?, lua.new_table(0, 1)?);
        weak.set(lua, "__mode", "k")?;
        ids.set_metatable(lua, Some(weak));
        Ok(ids)
    }

    /// The `tostring` text of a value, with a deterministic id as its address. `None` if the text needs no
    /// address.
    fn fake_address(&self, lua: &Lua<'_>, value: Value<'_>) -> Result<Option<String>> {
        match value {
            Value::Table(table) if has_metafield(lua, table, "__tostring")? => return Ok(None),
            Value::Table(_) | Value::Function(_) | Value::Thread(_) => {}
            _ => return Ok(None),
        }
        let ids = lua.table(self.ids);
        let number = match ids.get(lua, value) {
            Value::Number(number) => number as u32,
            _ => {
                self.last.set(self.last.get() + 1);
                ids.set(lua, value, f64::from(self.last.get()))?;
                self.last.get()
            }
        };
        Ok(Some(format!("{}: 0x{number:08x}", type_name(value))))
    }
}

/// The globals of all scripts, or of all functions.
#[derive(Debug)]
struct Globals {
    /// The proxy that an execution sees as `_G`.
    visible: Root,
    /// The proxy's backing table. No entry is ever removed, so the order of `pairs(_G)` doesn't change.
    backing: Root,
}

impl Sandbox {
    /// Creates a Lua state and installs the API.
    pub fn new<H: Host + 'static>(
        meter: &Rc<Meter>,
        execution: &Rc<ExecutionState<H>>,
    ) -> Result<(State, Self)> {
        let mut state = State::new()?;
        let mut lua = state.enter();
        // Lua 5.1 has no emergency collection at the memory limit, and its steps don't scale with the size of
        // allocations. So start each cycle early, and run it to completion.
        lua.collect_at(COLLECT_AT_PERCENT);
        let proxies = Proxies::new(&lua, meter)?;
        let prelude = run_prelude(&mut lua, proxies, meter)?;
        let lua = &lua;
        let object_ids =
            Rc::new(ObjectIds { ids: lua.root(ObjectIds::empty_map(lua)?)?, last: Cell::new(0) });
        let api = Api { lua, table: lua.new_table(0, 0)?, proxies, meter };
        api.add_language(lua.table(prelude), &object_ids)?;
        api.add_libraries(execution)?;

        let missing = lua.new_table(0, 0)?;
        add(lua, missing, meter, "__index", absent_global)?;
        let (redis, loading) = (redis::table_for_loading(lua, meter, execution)?, lua.new_table(0, 0)?);
        redis.set_metatable(lua, Some(missing));
        let redis = proxies.create(lua, redis)?;
        loading.set(lua, "server", redis)?;
        loading.set(lua, "redis", redis)?;
        loading.set_metatable(lua, Some(missing));

        let (for_handler, for_hook) = (Rc::clone(meter), Rc::clone(meter));
        lua.set_hook(move |lua| for_hook.charge_interval(lua).map_err(stop));
        let sandbox = Self {
            handler: lua.root(lua.new_function(move |lua| error_with_location(&lua, &for_handler))?)?,
            scripts: api.globals(missing)?,
            functions: api.globals(missing)?,
            names: [lua.root("KEYS")?, lua.root("ARGV")?, lua.root("__index")?],
            loading: lua.root(loading)?,
            live_bytes: Cell::new(0),
            proxies,
            object_ids,
            callback: lua.root(false)?,
        };
        sandbox.set_variables(lua, Value::Boolean(false), Value::Boolean(false))?;
        if meter.short_scripts {
            lua.stop_collector();
        }
        Ok((state, sandbox))
    }

    /// Makes the scripts' globals the environment of the code that is compiled from here on.
    pub fn use_script_globals(&self, lua: &Lua<'_>) -> Result<()> {
        lua.set_globals(lua.table(self.scripts.visible))
    }

    /// Makes the functions' globals the environment of the code that is compiled from here on.
    pub fn use_function_globals(&self, lua: &Lua<'_>) -> Result<()> {
        lua.set_globals(lua.table(self.functions.visible))
    }

    /// True for a proxy. A state in which a proxy has changed is never used again.
    pub fn is_read_only(&self, lua: &Lua<'_>, table: Table<'_>) -> bool {
        self.proxies.backing_of(lua, table).is_some()
    }

    /// Sets `KEYS` and `ARGV`.
    pub fn set_variables(&self, lua: &Lua<'_>, keys: Value<'_>, arguments: Value<'_>) -> Result<()> {
        let ([keys_name, arguments_name, _], backing) = (self.names, lua.table(self.scripts.backing));
        backing.set(lua, lua.get(keys_name), keys)?;
        backing.set(lua, lua.get(arguments_name), arguments)
    }

    /// Runs a library's code with the restricted globals, with which it can only register functions and log.
    /// Returns false and pushes the error if the code fails.
    pub fn run_library(&self, lua: &mut Lua<'_>, code: Root) -> Result<bool> {
        let show = |lua: &Lua<'_>, backing: Root| {
            let meta = lua.table(self.functions.visible).metatable(lua).expect("a proxy has a metatable");
            meta.set(lua, lua.get(self.names[2]), lua.get(backing))
        };
        let at = lua.height();
        lua.push(lua.get(code))?;
        show(lua, self.loading)?;
        lua.start_hook(HOOK_INTERVAL);
        let has_succeeded = lua.call(at, None);
        show(lua, self.functions.backing)?;
        lua.truncate(at + usize::from(!has_succeeded));
        Ok(has_succeeded)
    }

    /// Pushes the error handler of an execution.
    pub fn push_handler(&self, lua: &Lua<'_>) -> Result<()> {
        lua.push(lua.get(self.handler))
    }

    /// Drops the last execution's values. Returns false if the state must be discarded, because the execution
    /// left a trace in it or because it is too large.
    pub fn reset(&self, lua: &mut Lua<'_>, meter: &Meter) -> Result<bool> {
        lua.limit_heap(usize::MAX);
        if !self.proxies.are_untouched(lua) {
            return Ok(false);
        }
        self.set_variables(lua, Value::Boolean(false), Value::Boolean(false))?;
        lua.set_root(self.callback, false)?;
        lua.set_root(Root::STASH, false)?;
        lua.take_error();
        if self.object_ids.last.replace(0) > 0 {
            lua.set_root(self.object_ids.ids, ObjectIds::empty_map(lua)?)?;
        }
        let with_garbage = |live: usize| live / 100 * COLLECT_AT_PERCENT as usize + GARBAGE_BYTES_MIN;
        let bytes_max =
            if meter.short_scripts { with_garbage(self.live_bytes.get()) } else { RETAINED_BYTES_MAX };
        if lua.used_bytes() > bytes_max {
            lua.collect();
            if meter.short_scripts {
                lua.stop_collector();
            }
            self.live_bytes.set(lua.used_bytes());
        }
        Ok(with_garbage(self.live_bytes.get()) <= RETAINED_BYTES_MAX)
    }
}

/// Runs `prelude.lua`, the part of the sandbox that is written in Lua, and returns its table of functions.
fn run_prelude(lua: &mut Lua<'_>, proxies: Proxies, meter: &Rc<Meter>) -> Result<Root> {
    let original = lua.root(lua.globals())?;
    lua.set_globals(proxies.create(lua, lua.new_table(0, 0)?)?)?;
    assert!(lua.compile(include_bytes!("prelude.lua"), PRELUDE)?, "the prelude compiles");
    lua.set_globals(lua.table(original))?;
    let push_all = |lua: &Lua<'_>, paths: &[&str]| {
        paths.iter().try_for_each(|path| {
            let (library, name) = path.split_once('.').unwrap_or(("_G", path));
            lua.push(library_of(lua, library)?.field(lua, name)?)
        })
    };
    let shared = Rc::clone(meter);
    lua.push(lua.new_function(move |lua| inspect_error(&lua, &shared))?)?;
    push_all(lua, &["pcall", "xpcall", "coroutine.resume", "loadstring", "error", "type", "select"])?;
    push_all(lua, &["table.concat", "string.byte"])?;
    let shared = Rc::clone(meter);
    // Lua restarts the hook's count in each coroutine, so deduct one interval of instructions up front.
    lua.push(lua.new_function(move |_| shared.charge(u64::from(HOOK_INTERVAL)).map_err(stop))?)?;
    push_all(lua, &["coroutine.create", "coroutine.wrap"])?;
    lua.push(natives::before_compiling(lua, meter)?)?;
    lua.push(natives::unpack(lua, meter)?)?;
    push_all(lua, &["unpack"])?;
    assert!(lua.call(0, None), "the prelude only defines functions");
    lua.root(lua.pop())
}

/// One of Lua's own libraries, before any script has run.
fn library_of<'l>(lua: &'l Lua<'_>, name: &str) -> Result<Table<'l>> {
    Ok(lua.globals().field(lua, name)?.as_table().expect("the library is open"))
}

/// Takes a caught error, and returns whether the error is fatal and the value that the script may see.
fn inspect_error(lua: &Lua<'_>, meter: &Meter) -> Result<()> {
    let raised = lua.argument(1);
    // The message's length costs instructions, because `error` and `assert` have copied it.
    let bytes = raised.as_bytes().map_or(0, <[u8]>::len);
    let charged = meter.charge(ERROR_COST + (bytes / BYTES_PER_INSTRUCTION) as u64);
    let visible = charged.and_then(|()| to_script_value(lua, meter, raised));
    lua.push(visible.is_err())?;
    lua.push(visible.unwrap_or(raised))
}

/// The table of all globals, while it is being filled.
struct Api<'a> {
    lua: &'a Lua<'a>,
    table: Table<'a>,
    proxies: Proxies,
    meter: &'a Rc<Meter>,
}

impl<'a> Api<'a> {
    /// Installs Lua's base functions and `coroutine`.
    fn add_language(&self, prelude: Table<'_>, object_ids: &Rc<ObjectIds>) -> Result<()> {
        let Self { lua, table: api, proxies, meter } = *self;
        for name in PASSTHROUGH.iter().chain(&["_VERSION"]) {
            api.set(lua, *name, lua.globals().field(lua, name)?)?;
        }
        api.set(lua, "tonumber", natives::tonumber(lua, meter)?)?;
        self.add_table_functions()?;

        let coroutine = library_of(lua, "coroutine")?;
        for name in ["resume", "create", "wrap"] {
            coroutine.set(lua, name, prelude.field(lua, name)?)?;
        }
        api.set(lua, "coroutine", proxies.create(lua, coroutine)?)?;
        for name in ["pcall", "xpcall", "load", "loadstring", "unpack"] {
            api.set(lua, name, prelude.field(lua, name)?)?;
        }
        api.set(lua, "tostring", self.tostring(Rc::clone(object_ids))?)?;
        stdlib::patterns::replace(lua, library_of(lua, "string")?, meter, prelude)?;
        natives::wrap_callbacks(lua, library_of(lua, "table")?, meter, prelude)?;

        // Scripts don't control the collector, and the amount of garbage isn't deterministic.
        add(lua, api, meter, "collectgarbage", |args| args.push(0.0))?;
        add(lua, api, meter, "gcinfo", |args| args.push(0.0))
    }

    /// `tostring` without memory addresses, so that its output is deterministic.
    fn tostring(&self, object_ids: Rc<ObjectIds>) -> Result<Function<'a>> {
        let native = self.lua.root(self.lua.globals().field(self.lua, "tostring")?)?;
        metered(self.lua, self.meter, "tostring", move |args| {
            args.check(args.len() > 0, 1, "value expected")?;
            match args.value(1) {
                text @ Value::String(_) => args.push(text),
                Value::Number(_) => args.push(&*args.text(1)?),
                value if let Some(name) = object_ids.fake_address(&args.lua, value)? => args.push(&*name),
                value => {
                    args.push(args.lua.get(native))?;
                    args.push(value)?;
                    call_or_rethrow(&mut args.lua, 0)
                }
            }
        })
    }

    /// Installs proxy-aware versions of `pairs`, `rawget`, `rawset` and `setmetatable`.
    fn add_table_functions(&self) -> Result<()> {
        let Self { lua, table: api, proxies, meter } = *self;
        let next = lua.root(lua.globals().field(lua, "next")?)?;
        add(lua, api, meter, "pairs", move |args| {
            let table = args.table(1)?;
            args.push(args.lua.get(next))?;
            // `pairs` returns this table to the script, so it must be a copy of the backing table.
            args.push(
                proxies.backing_of(&args.lua, table).map_or(Ok(table), |backing| copy_of(args, backing))?,
            )?;
            args.push(Value::Nil)
        })?;
        add(lua, api, meter, "rawget", move |args| {
            let (lua, table) = (&args.lua, args.table(1)?);
            args.push(proxies.backing_of(lua, table).unwrap_or(table).get(lua, args.value(2)))
        })?;
        add(lua, api, meter, "rawset", move |args| {
            proxies.check_writable(args)?;
            args.table(1)?.set(&args.lua, args.value(2), args.value(3))?;
            args.push(args.value(1))
        })?;
        add(lua, api, meter, "setmetatable", move |args| {
            let (table, meta) = (args.table(1)?, args.value(2).as_table());
            args.check(meta.is_some() || args.len() >= 2 && args.is_absent(2), 2, "nil or table expected")?;
            proxies.check_writable(args)?;
            if has_metafield(&args.lua, table, "__metatable")? {
                return Err(raise("cannot change a protected metatable"));
            }
            table.set_metatable(&args.lua, meta);
            args.push(table)
        })
    }

    /// Installs the libraries, each behind a proxy.
    fn add_libraries<H: Host + 'static>(&self, execution: &Rc<ExecutionState<H>>) -> Result<()> {
        let Self { lua, table: api, proxies, meter } = *self;
        let (math, table, string) =
            (library_of(lua, "math")?, library_of(lua, "table")?, library_of(lua, "string")?);
        redis::add_random(lua, math, meter, execution)?;
        natives::wrap_string(lua, string, meter)?;
        natives::wrap_table(lua, table, meter)?;
        let os = lua.new_table(0, 0)?;
        add(lua, os, meter, "clock", |args| {
            // Each call advances the clock, so a busy wait on it ends sooner.
            args.charge(1000)?;
            args.push(args.meter.spent() as f64 / CLOCK_INSTRUCTIONS_PER_SECOND)
        })?;
        let all = [
            ("math", math),
            ("table", table),
            ("string", string),
            ("os", os),
            ("cjson", stdlib::json::table(lua, meter)?),
            ("cmsgpack", stdlib::msgpack::table(lua, meter)?),
            ("struct", stdlib::structs::table(lua, meter)?),
            ("bit", stdlib::bits::table(lua, meter)?),
            ("redis", redis::table(lua, meter, execution)?),
        ];
        for (name, table) in all {
            api.set(lua, name, proxies.create(lua, table)?)?;
        }
        // Valkey calls the `redis` table `server`.
        api.set(lua, "server", api.field(lua, "redis")?)?;
        // All strings share one metatable, whose `__index` is the backing table of `string`.
        let public = lua.new_table(0, 0)?;
        public.set(lua, "__index", api.field(lua, "string")?)?;
        lua.string_metatable()?.set(lua, "__metatable", proxies.create(lua, public)?)
    }

    /// A copy of the API as read-only globals. `missing` is the metatable that reports an absent global.
    fn globals(&self, missing: Table<'_>) -> Result<Globals> {
        let (lua, backing) = (self.lua, self.lua.new_table(0, 0)?);
        let visible = self.proxies.create(lua, backing)?;
        self.table.pairs(lua).try_for_each(|(name, value)| backing.set(lua, name, value))?;
        backing.set(lua, "_G", visible)?;
        backing.set_metatable(lua, Some(missing));
        Ok(Globals { visible: lua.root(visible)?, backing: lua.root(backing)? })
    }
}

fn has_metafield(lua: &Lua<'_>, table: Table<'_>, name: &str) -> Result<bool> {
    table.metatable(lua).map_or(Ok(false), |meta| Ok(!meta.field(lua, name)?.is_nil()))
}

fn absent_global(args: &mut Arguments<'_>) -> Result<()> {
    args.charge_bytes(args.string_bytes())?;
    let Some(name) = as_full_text(args.value(2)) else {
        return Err(raise("Second argument to luaProtectedTableError must be a string or number"));
    };
    let name = String::from_utf8_lossy(&name);
    Err(raise(format!("Script attempted to access nonexistent global variable '{name}'")))
}

/// A new table with the entries of `table`.
fn copy_of<'l>(args: &'l Arguments<'_>, table: Table<'_>) -> Result<Table<'l>> {
    let copy = args.lua.new_table(0, 0)?;
    for (name, value) in table.pairs(&args.lua) {
        args.charge(VALUE_COST)?;
        copy.set(&args.lua, name, value)?;
    }
    Ok(copy)
}
