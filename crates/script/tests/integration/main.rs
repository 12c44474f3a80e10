//! Tests of the script API, of the sandbox and its limits, and of isolation between executions.

use bytes::Bytes;
use resp::{Protocol, Writer};
use script::host::LogLevel;
use script::limits::{Limits, SPECULATIVE_INSTRUCTIONS_MAX, StopReason};
use script::partial::PARTIAL_TAG;
use script::{Call, CallMode, DataUnavailable, Host, Interpreter, Outcome, ReplyKind, Sha, Source};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Regression tests for the guards against Redis's Lua advisories.
mod advisories;
/// The binding to Lua under failing allocations, collections and panics.
mod binding;
/// The reuse of a function's callback.
mod callbacks;
/// Conversions and library functions count against the budget and see the kill flag.
mod metering;
/// The reuse of a Lua state, and the bounds that a thread with other work relies on.
mod short_scripts;

/// A host with a few string commands.
#[derive(Debug, Default)]
struct StringHost {
    values: BTreeMap<Vec<u8>, Vec<u8>>,
    logged: Vec<(LogLevel, Vec<u8>)>,
    /// Keys whose data it doesn't have.
    remote_keys: Vec<Vec<u8>>,
    /// Whether it replies speculatively, with nil, for those keys.
    speculates: bool,
    calls: usize,
    /// A kill flag that any `redis.log` sets, as `SCRIPT KILL` would at that moment.
    killed: Arc<AtomicBool>,
}

impl Host for StringHost {
    fn call(
        &mut self,
        args: &[&[u8]],
        protocol: Protocol,
        reply: &mut Vec<u8>,
    ) -> Result<ReplyKind, DataUnavailable> {
        self.calls += 1;
        if args[1..].iter().any(|key| self.remote_keys.iter().any(|remote| remote == key)) {
            Writer::new(reply, protocol).null();
            return if self.speculates { Ok(ReplyKind::Speculative) } else { Err(DataUnavailable) };
        }
        let mut writer = Writer::new(reply, protocol);
        match (&args[0].to_ascii_lowercase()[..], &args[1..]) {
            (b"ping", []) => writer.simple("PONG"),
            (b"echo", [text]) => writer.bulk(text),
            (b"get", [key]) => writer.bulk_or_null(self.values.get(*key).map(|value| &value[..])),
            (b"set", [key, value]) => {
                self.values.insert(key.to_vec(), value.to_vec());
                writer.ok();
            }
            (b"incr", [key]) => {
                let value = self.values.entry(key.to_vec()).or_insert_with(|| b"0".to_vec());
                match resp::number::parse_integer(value) {
                    Some(number) => {
                        *value = (number + 1).to_string().into_bytes();
                        writer.integer(number + 1);
                    }
                    None => writer.error("ERR value is not an integer or out of range"),
                }
            }
            (b"types", []) => {
                writer.array(8);
                writer.double(0.5);
                writer.bool(true);
                writer.null();
                writer.big_number("12345678901234567890");
                writer.verbatim(*b"txt", b"some text");
                writer.map(1);
                writer.text("field");
                writer.integer(1);
                writer.set(1);
                writer.text("member");
                writer.array(0);
            }
            (b"ping" | b"echo" | b"get" | b"set" | b"incr", _) => {
                writer.error("ERR Wrong number of args calling Redis command from script");
            }
            _ => writer.error("ERR Unknown Redis command called from script"),
        }
        Ok(ReplyKind::Actual)
    }

    fn may_call(&mut self, args: &[&[u8]]) -> Option<bool> {
        match &args[0].to_ascii_lowercase()[..] {
            b"get" | b"set" => Some(true),
            b"incr" => Some(false),
            _ => None,
        }
    }

    fn log(&mut self, level: LogLevel, text: &[u8]) {
        self.killed.store(true, Ordering::Relaxed);
        self.logged.push((level, text.to_vec()));
    }
}

fn call() -> Call {
    let arg = Bytes::from_static;
    let limits = Limits { instructions: 2_000_000, memory_bytes: 8 << 20, ..Limits::default() };
    Call { keys: vec![arg(b"k1"), arg(b"k2")], arguments: vec![arg(b"a1")], limits, ..Call::default() }
}

fn source(text: impl AsRef<[u8]>) -> Source {
    Source::new(Bytes::copy_from_slice(text.as_ref()))
}

fn eval(script: &str) -> Outcome {
    Interpreter::new().eval(&source(script), &call(), StringHost::default()).0
}

fn reply_of(script: &str) -> String {
    match eval(script) {
        Outcome::Replied(reply) => reply.escape_ascii().to_string(),
        stopped => panic!("{script}: {stopped:?}"),
    }
}

/// Resolves the escapes (`\n`, `\\`, `\x00`) in a line of `answers.txt`.
fn unescaped(line: &str) -> Vec<u8> {
    let (mut bytes, mut rest) = (Vec::new(), line.bytes());
    while let Some(byte) = rest.next() {
        if byte != b'\\' {
            bytes.push(byte);
            continue;
        }
        bytes.push(match rest.next().expect("an escape") {
            b'n' => b'\n',
            b'r' => b'\r',
            b't' => b'\t',
            b'x' => {
                let digits = [rest.next().expect("a digit"), rest.next().expect("a digit")];
                u8::from_str_radix(str::from_utf8(&digits).expect("digits"), 16).expect("digits")
            }
            other => other,
        });
    }
    bytes
}

/// The stack size of the server's workers. Traversing deeply nested tables needs more than a test thread has.
const STACK_BYTES: usize = 16 << 20;

fn on_worker_stack(test: fn()) {
    on_stack(STACK_BYTES, test);
}

#[expect(clippy::disallowed_methods, reason = "the thread stands for one of the server's")]
fn on_stack(bytes: usize, test: fn()) {
    let thread = std::thread::Builder::new().stack_size(bytes).spawn(test);
    if let Err(panic) = thread.expect("there is room for a thread").join() {
        std::panic::resume_unwind(panic);
    }
}

#[test]
fn replies_match_recorded_redis_replies() {
    on_worker_stack(replay_recorded_scripts);
}

fn replay_recorded_scripts() {
    let (mut interpreter, mut host) = (Interpreter::new(), StringHost::default());
    let mut lines = include_str!("answers.txt").lines().filter(|line| !line.starts_with('#'));
    let mut count = 0;
    while let (Some(script_line), Some(reply_line)) = (lines.next(), lines.next()) {
        let script = unescaped(script_line.strip_prefix("> ").expect("a script"));
        let wanted = unescaped(reply_line.strip_prefix("< ").expect("a reply"));
        let protocol = if script.starts_with(b"--3") { Protocol::Resp3 } else { Protocol::Resp2 };
        let request = Call { protocol, limits: Limits::default(), ..call() };
        let (outcome, back) = interpreter.eval(&source(script), &request, host);
        host = back;
        let Outcome::Replied(reply) = outcome else { panic!("{script_line}: {outcome:?}") };
        assert_eq!(reply.escape_ascii().to_string(), wanted.escape_ascii().to_string(), "{script_line}");
        count += 1;
    }
    assert_eq!(count, 493);
}

#[test]
fn replies_round_trip_through_lua_in_both_protocols() {
    let reply = |script: &str, protocol| {
        let request = Call { protocol, ..call() };
        let (outcome, _) = Interpreter::new().eval(&source(script), &request, StringHost::default());
        let Outcome::Replied(reply) = outcome else { panic!("{script}: {outcome:?}") };
        reply.escape_ascii().to_string()
    };
    let all = "redis.setresp(3); return redis.call('types')";
    // The null ends the Lua array.
    assert_eq!(reply(all, Protocol::Resp3), r"*2\r\n,0.5\r\n#t\r\n");
    let rest =
        "redis.setresp(3); local t = redis.call('types'); return {t[1], t[2], t[4], t[5], t[6], t[7], t[8]}";
    assert_eq!(
        reply(rest, Protocol::Resp3),
        "*7\\r\\n,0.5\\r\\n#t\\r\\n(12345678901234567890\\r\\n=13\\r\\ntxt:some text\\r\\n%1\\r\\n$5\\r\\nfield\\r\\n:1\\r\\n\
         ~1\\r\\n$6\\r\\nmember\\r\\n*0\\r\\n"
    );
    assert_eq!(
        reply(rest, Protocol::Resp2),
        "*7\\r\\n$3\\r\\n0.5\\r\\n:1\\r\\n$20\\r\\n12345678901234567890\\r\\n$9\\r\\nsome text\\r\\n*2\\r\\n$5\\r\\nfield\\r\\n\
         :1\\r\\n*1\\r\\n$6\\r\\nmember\\r\\n*0\\r\\n"
    );
    let in_two = "local t = redis.call('types'); return {type(t[1]), t[2], t[3], type(t[4]), #t[6]}";
    assert_eq!(reply(in_two, Protocol::Resp3), r"*5\r\n$6\r\nstring\r\n:1\r\n_\r\n$6\r\nstring\r\n:2\r\n");
}

#[test]
fn instruction_limit_cannot_be_caught() {
    for script in [
        "while true do end",
        "pcall(function() while true do end end) return 'swallowed'",
        "while true do pcall(function() while true do end end) end",
        "xpcall(function() while true do end end, function() while true do end end) return 'swallowed'",
        "coroutine.resume(coroutine.create(function() while true do end end)) return 'swallowed'",
        "pcall(coroutine.wrap(function() while true do end end)) return 'swallowed'",
        "while true do coroutine.wrap(function() for i = 1, 100 do end end)() end",
        "pcall(table.sort, {1, 2, 3}, function() while true do end end) return 'swallowed'",
        "pcall(tostring, setmetatable({}, {__tostring = function() while true do end end})) return 'swallowed'",
        "pcall(string.gsub, 'x', 'x', function() while true do end end) return 'swallowed'",
        "return setmetatable({}, {__index = function() while true do end end}).x",
        "pcall(string.find, string.rep('a', 50), string.rep('a*', 50) .. 'b') return 'swallowed'",
        "while true do pcall(redis.call, 'nosuch') end",
        "local a = {}; for i = 1, 100 do a = {a, a} end; pcall(cjson.encode, a) return 'swallowed'",
        "local a = {}; for i = 1, 100 do a = {a, a} end; return a",
        "local a = {}; for i = 1, 15 do a = {a, a, a, a, a} end; pcall(cmsgpack.pack, a) return 'swallowed'",
        "while true do os.clock() end",
    ] {
        assert_eq!(eval(script), Outcome::Stopped(StopReason::Instructions), "{script}");
    }
}

#[test]
fn memory_limit_cannot_be_caught() {
    for script in [
        "local t = {} while true do t[#t + 1] = string.rep('x', 10000) .. #t end",
        "pcall(function() local t = {} while true do t[#t + 1] = string.rep('x', 10000) .. #t end end) return 'swallowed'",
        "pcall(coroutine.wrap(function() local t = {} while true do t[#t + 1] = string.rep('x', 10000) .. #t end end)) \
         return 'swallowed'",
        "pcall(string.rep, 'x', 2 ^ 31 - 1) return 'swallowed'",
        "local s = 'x' for i = 1, 100 do s = s .. s end",
        "local s = string.rep('x', 1000000) local t = {} for i = 1, 200 do t[i] = s end return t",
        "local s = string.rep('x', 1000000) local t = {} for i = 1, 200 do t[i] = s end pcall(cjson.encode, t) return 1",
        "local s = string.rep('x', 1000000) local t = {} for i = 1, 200 do t[i] = s end pcall(table.concat, t) return 1",
        "local s = string.rep('x', 1000000) pcall(string.gsub, s, '.', s) return 'swallowed'",
    ] {
        assert_eq!(eval(script), Outcome::Stopped(StopReason::Memory), "{script}");
    }
}

/// By default, Lua 5.1's collector waits until memory has doubled, even if that is past the limit. Garbage
/// from earlier executions must not count either.
#[test]
fn garbage_does_not_count_against_the_memory_limit() {
    let mut interpreter = Interpreter::new();
    for script in [
        "local t = {} for i = 1, 450 do t[i] = string.rep('x', 10000) .. i end return #t",
        "local s = '' for i = 1, 450 do s = s .. string.rep('x', 1000) end return 450",
        "return 450",
    ] {
        for _ in 0..5 {
            let outcome = interpreter.eval(&source(script), &call(), StringHost::default()).0;
            assert_eq!(outcome, Outcome::Replied(b":450\r\n".to_vec()), "{script}");
        }
    }
    // Lua's own `string.rep` would take minutes here, and couldn't be interrupted.
    assert_eq!(reply_of("return string.rep('', 2 ^ 31 - 1)"), "$0\\r\\n\\r\\n");
}

#[test]
fn kill_flag_stops_the_script() {
    let killed = Arc::new(AtomicBool::new(true));
    let limits = Limits { killed: Arc::clone(&killed), ..Limits::default() };
    let request = Call { limits, ..call() };
    let mut interpreter = Interpreter::new();
    let (outcome, host) = interpreter.eval(
        &source(b"pcall(function() while true do end end)"),
        &request,
        StringHost::default(),
    );
    assert_eq!(outcome, Outcome::Stopped(StopReason::Killed));
    killed.store(false, Ordering::Relaxed);
    let (outcome, _) = interpreter.eval(&source(b"return 1"), &request, host);
    assert_eq!(outcome, Outcome::Replied(b":1\r\n".to_vec()));
}

#[test]
fn speculative_run_has_a_small_budget_between_commands() {
    let host =
        || StringHost { remote_keys: vec![b"far".to_vec()], speculates: true, ..StringHost::default() };
    let short = b"if not redis.call('get', 'far') then return redis.call('echo', 'on') end";
    let (outcome, _) = Interpreter::new().eval(&source(short), &call(), host());
    assert_eq!(outcome, Outcome::Replied(b"$2\r\non\r\n".to_vec()));
    let unlimited = Call { limits: Limits::default(), ..call() };
    let mut interpreter = Interpreter::new();
    let computing = source("redis.call('get', 'far') while true do end");
    assert_eq!(
        interpreter.eval(&computing, &unlimited, host()).0,
        Outcome::Stopped(StopReason::Instructions)
    );
    assert!(interpreter.spent() < SPECULATIVE_INSTRUCTIONS_MAX + 2000, "{}", interpreter.spent());

    let calling = source(
        "redis.call('get', 'far') for i = 1, 30 do for j = 1, 1e5 do end redis.call('ping') end return 1",
    );
    assert_eq!(interpreter.eval(&calling, &unlimited, host()).0, Outcome::Replied(b":1\r\n".to_vec()));
    assert!(interpreter.spent() > SPECULATIVE_INSTRUCTIONS_MAX);
    // The call's own budget still applies.
    assert_eq!(interpreter.eval(&calling, &call(), host()).0, Outcome::Stopped(StopReason::Instructions));
}

#[test]
fn unavailable_data_stops_the_run_uncatchably() {
    for script in [
        "redis.call('set', 'a', 1) return redis.call('get', 'far')",
        "pcall(redis.call, 'get', 'far') return 'swallowed'",
        "local r = redis.pcall('get', 'far') return 'swallowed'",
        "coroutine.wrap(function() redis.pcall('get', 'far') end)() return 'swallowed'",
        "pcall(string.gsub, 'far', '.*', function(key) redis.call('get', key) end) return 'swallowed'",
        "xpcall(function() redis.call('get', 'far') end, function() return 'seen' end) return 'swallowed'",
    ] {
        let host = StringHost { remote_keys: vec![b"far".to_vec()], ..StringHost::default() };
        let (outcome, host) = Interpreter::new().eval(&source(script), &call(), host);
        assert_eq!(outcome, Outcome::Stopped(StopReason::DataUnavailable), "{script}");
        assert!(host.calls > 0);
    }
}

#[test]
fn no_state_leaks_between_runs() {
    let mut interpreter = Interpreter::new();
    let mut reply = |script: &str| {
        let (outcome, _) = interpreter.eval(&source(script), &call(), StringHost::default());
        let Outcome::Replied(reply) = outcome else { panic!("{script}: {outcome:?}") };
        reply.escape_ascii().to_string()
    };
    assert_eq!(reply("cjson.encode_number_precision(3) return cjson.encode(1/3)"), r"$5\r\n0.333\r\n");
    assert_eq!(reply("return cjson.encode(1/3)"), r"$16\r\n0.33333333333333\r\n");
    assert_eq!(reply("redis.setresp(3) return true"), r":1\r\n");
    assert_eq!(reply("return math.random(1000)"), reply("return math.random(1000)"));
    assert_eq!(reply("table.insert(string, 'left behind') return 1"), r":1\r\n");
    assert_eq!(reply("return tostring(string[1])"), r"$3\r\nnil\r\n");
    assert_eq!(reply("KEYS[1] = 'changed' return KEYS[1]"), r"$7\r\nchanged\r\n");
    assert_eq!(reply("return KEYS[1]"), r"$2\r\nk1\r\n");
    assert_eq!(reply("return tostring({}) .. tostring({})"), reply("return tostring({}) .. tostring({})"));
    let forbidden = "-ERR user_script:1: Attempt to modify a readonly table";
    for script in ["getmetatable('').__index = 5", "string.rep = 5", "x = 5", "getmetatable(_G).__index = {}"]
    {
        assert!(reply(script).starts_with(forbidden), "{script}");
    }
}

#[test]
fn bytecode_is_not_loaded() {
    assert_eq!(reply_of("return loadstring(string.dump(function() return 5 end))"), r"$-1\r\n");
    assert_eq!(
        reply_of(
            "local s = string.dump(function() return 5 end) local n = 0 return load(function() n = n + 1 if n == 1 \
                 then return s end end)"
        ),
        r"$-1\r\n"
    );
    assert!(reply_of("\u{1b}Lua").starts_with("-ERR Error compiling script (new function): "));
    for name in
        ["newproxy", "getfenv", "setfenv", "dofile", "loadfile", "require", "print", "io", "debug", "module"]
    {
        let message = reply_of(&format!("return {name}"));
        assert!(message.contains(&format!(r"access nonexistent global variable \'{name}\'")), "{message}");
    }
}

#[test]
fn library_is_reloaded_for_each_call() {
    let library = "#!lua name=counting\nlocal count = 0\nlocal function add(keys, args) count = count + 1 return {count, keys[1], \
                   args[1]} end\nredis.register_function('add', add)\nredis.register_function{function_name='read', \
                   description='Reads.', callback=function(keys) return redis.call('get', keys[1]) end, flags={'no-writes'}}\n\
                   redis.register_function('fail', function() return redis.call('nosuch') end)";
    let mut interpreter = Interpreter::new();
    let found = interpreter.load(library.as_bytes(), &Limits::default()).expect("a library");
    assert_eq!(found.name, "counting");
    let named: Vec<_> = found.functions.iter().map(|function| function.name.as_str()).collect();
    assert_eq!(named, ["add", "read", "fail"]);
    assert_eq!(found.functions[1].description.as_deref(), Some(&b"Reads."[..]));
    assert_eq!(found.functions[1].flags, script::Flags::NO_WRITES);
    let mut call_it = |function: &str| {
        let (outcome, _) = interpreter.fcall(&source(library), function, &call(), StringHost::default());
        let Outcome::Replied(reply) = outcome else { panic!("{function}: {outcome:?}") };
        reply.escape_ascii().to_string()
    };
    for _ in 0..2 {
        assert_eq!(call_it("add"), r"*3\r\n:1\r\n$2\r\nk1\r\n$2\r\na1\r\n");
    }
    assert_eq!(call_it("read"), r"$-1\r\n");
    assert_eq!(
        call_it("fail"),
        r"-ERR Unknown Redis command called from script script: fail, on @user_function:6.\r\n"
    );
    assert_eq!(call_it("nosuch"), r"-ERR Function not found\r\n");
}

#[test]
fn invalid_library_reports_the_reason() {
    let load_error = |code: &str| {
        Interpreter::<StringHost>::new()
            .load(format!("#!lua name=lib\n{code}").as_bytes(), &Limits::default())
            .expect_err("it is none")
    };
    assert_eq!(load_error("return 1"), "ERR No functions registered");
    assert_eq!(
        load_error("redis.register_function('f', 1)"),
        "ERR Error registering functions: ERR second argument to redis.register_function must be a function"
    );
    assert_eq!(
        load_error("redis.register_function('f-1', function() end)"),
        format!("ERR Error registering functions: ERR {}", script::header::BAD_NAME)
    );
    let twice = "redis.register_function('f', function() end)";
    assert_eq!(
        load_error(&format!("{twice} {twice}")),
        "ERR Error registering functions: ERR Function already exists in the library"
    );
    assert_eq!(
        load_error("redis.call('ping')"),
        "ERR Error registering functions: ERR user_function:2: Script attempted to access nonexistent global variable 'call'"
    );
    assert_eq!(
        load_error("math.random()"),
        "ERR Error registering functions: ERR user_function:2: Script attempted to access nonexistent global variable 'math'"
    );
    assert!(load_error("return (").starts_with("ERR Error compiling function: user_function:2: "));
    assert_eq!(load_error("while true do end"), "ERR FUNCTION LOAD timeout");
    let endless = load_error("local s = 'xxxxxxxx' while true do s = s .. s end");
    assert!(endless.contains("memory"), "{endless}");
}

/// Stock Lua skips the byte in which these keys differ. They would all collide, and come in another order.
#[test]
fn every_byte_of_a_string_is_hashed_as_in_redis() {
    let script = "local t, order = {}, '' for i = 1, 9 do t[('x'):rep(180) .. i .. ('y'):rep(179)] = i end \
                  for _, i in pairs(t) do order = order .. i end return order";
    // The reply of redis-server 8.8.0.
    assert_eq!(reply_of(script), r"$9\r\n962178453\r\n");
}

#[test]
fn log_messages_reach_the_host() {
    let script = b"redis.log(redis.LOG_WARNING, 'one', 2, 'three')";
    let (_, host) = Interpreter::new().eval(&source(script), &call(), StringHost::default());
    assert_eq!(host.logged, [(LogLevel::Warning, b"one 2 three".to_vec())]);
}

#[test]
fn sha_matches_the_client_side_digest() {
    let sha = Sha::of(b"return 1");
    assert_eq!(sha.to_string(), "e0e1f9fabfc9d4800c877a703b823ac0578ff8db");
    assert_eq!(Sha::parse(b"E0E1F9FABFC9D4800C877A703B823AC0578FF8DB"), Some(sha));
    assert_eq!(Sha::parse(b"e0e1"), None);
    assert_eq!(Sha::parse(&[b'x'; 40]), None);
    let mut interpreter = Interpreter::<StringHost>::new();
    assert_eq!(interpreter.check(b"return 1", &Limits::default()), Ok(sha));
    assert!(
        interpreter
            .check(b"return (", &Limits::default())
            .is_err_and(|message| message.starts_with("ERR Error compiling script"))
    );
}

#[test]
fn large_tables_do_not_exhaust_the_lua_stack() {
    for script in [
        "local t = {} for i = 1, 20000 do t[i] = 'x' .. i end return #cmsgpack.pack(t)",
        "local t = {} for i = 1, 20000 do t['x' .. i] = 'y' .. i end return #cmsgpack.pack(t)",
        "local t = {} for i = 1, 20000 do t[i] = 'x' .. i end return #cjson.encode(t)",
        "local t = {} for i = 1, 7000 do t[i] = 'x' .. i end return #redis.pcall('nosuch', unpack(t)).err",
        "local t = {} for i = 1, 7000 do t[i] = 'x' .. i end return #{cmsgpack.unpack(cmsgpack.pack(unpack(t)))}",
    ] {
        let limits = Limits::default();
        let (outcome, _) =
            Interpreter::new().eval(&source(script), &Call { limits, ..call() }, StringHost::default());
        let Outcome::Replied(reply) = outcome else { panic!("{script}: {outcome:?}") };
        assert!(reply.starts_with(b":"), "{script}: {}", reply.escape_ascii());
    }
    let script = b"local t = {} for i = 1, 20000 do t[i] = 'x' .. i end return t";
    let (outcome, _) = Interpreter::new().eval(
        &source(script),
        &Call { limits: Limits::default(), ..call() },
        StringHost::default(),
    );
    let Outcome::Replied(reply) = outcome else { panic!("{outcome:?}") };
    assert!(reply.starts_with(b"*20000\r\n$2\r\nx1\r\n"));
}

proptest::proptest! {
    #[test]
    fn arbitrary_source_never_panics(text: Vec<u8>) {
        let (outcome, _) = Interpreter::new().eval(&source(text), &call(), StringHost::default());
        proptest::prop_assert!(outcome != Outcome::Stopped(StopReason::DataUnavailable));
    }

    #[test]
    fn shortcuts_of_backtracking_find_the_same_match(text in "[ab,]{0,12}", front in "(a|\\.|\\[\\^,\\])[*+]", back in "[ab?*+-]{0,2}") {
        // A set of one byte, and a position capture before `$`, take no shortcut.
        let script = "local function find(pattern) return table.concat({string.find(ARGV[1], pattern)}, ' ', 1, \
                      string.find(ARGV[1], pattern) and 2 or 0) end \
                      return {find(ARGV[2] .. 'b' .. ARGV[3]) == find(ARGV[2] .. '[b]' .. ARGV[3]), \
                      find(ARGV[2] .. '$') == find(ARGV[2] .. '()$')}";
        let request = Call { arguments: vec![text.into(), front.into(), back.into()], ..call() };
        let (outcome, _) = Interpreter::new().eval(&source(script), &request, StringHost::default());
        proptest::prop_assert_eq!(outcome, Outcome::Replied(b"*2\r\n:1\r\n:1\r\n".to_vec()));
    }

    #[test]
    fn arbitrary_pattern_gets_a_reply(text in "[ab().%*+?^$-]{0,12}", pattern in "[ab().%*+?^$\\[\\]-]{0,8}") {
        let request = Call { arguments: vec![text.into(), pattern.into()], ..call() };
        let script = b"return {pcall(string.find, ARGV[1], ARGV[2]), pcall(string.gsub, ARGV[1], ARGV[2], '%1')}";
        let (outcome, _) = Interpreter::new().eval(&source(script), &request, StringHost::default());
        proptest::prop_assert!(matches!(outcome, Outcome::Replied(_)));
    }
}

#[test]
fn partial_results_reach_the_merge_function_unchanged() {
    let library = "#!lua name=l\n\
        redis.register_function('first', function(keys) if keys[1] == 'none' then return nil end\n\
        return {name = keys[1], list = {1, 2.5, 'x', true}} end)\n\
        redis.register_function('fails', function() error('no') end)\n\
        redis.register_function('second', function(answers, arguments)\n\
        local said = {} for _, a in ipairs(answers) do said[#said + 1] = a.name .. a.list[2] .. tostring(a.list[4]) end\n\
        said[#said + 1] = arguments[1] return said end)";
    let mut interpreter = Interpreter::new();
    let mut partials = Vec::new();
    for key in ["a", "none", "b"] {
        let request =
            Call { keys: vec![key.into()], mode: CallMode::Partial, limits: Limits::default(), ..call() };
        let (outcome, _) = interpreter.fcall(&source(library), "first", &request, StringHost::default());
        let Outcome::Replied(partial) = outcome else { panic!("{outcome:?}") };
        assert_eq!(partial.first(), Some(&PARTIAL_TAG));
        partials.push(partial.into());
    }
    let request = Call { mode: CallMode::Partial, limits: Limits::default(), ..call() };
    let (outcome, _) = interpreter.fcall(&source(library), "fails", &request, StringHost::default());
    assert!(matches!(outcome, Outcome::Replied(error) if error.starts_with(b"-")), "an error is no answer");
    let request = Call { mode: CallMode::Merge(partials), limits: Limits::default(), ..call() };
    let (outcome, _) = interpreter.fcall(&source(library), "second", &request, StringHost::default());
    let expected = b"*3\r\n$8\r\na2.5true\r\n$8\r\nb2.5true\r\n$2\r\na1\r\n";
    assert_eq!(outcome, Outcome::Replied(expected.to_vec()));
}
