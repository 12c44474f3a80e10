use super::{StringHost, call, eval, on_worker_stack, reply_of, source};
use resp::Frame;
use script::limits::{Limits, StopReason};
use script::{Call, CallMode, Interpreter, Outcome};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

/// A call with the default limits, and a host whose `redis.log` kills it.
fn killed_by_logging() -> (Call, StringHost) {
    let host = StringHost::default();
    (Call { limits: Limits { killed: Arc::clone(&host.killed), ..Limits::default() }, ..call() }, host)
}

fn eval_with(limits: Limits, script: &str) -> Outcome {
    Interpreter::new().eval(&source(script), &Call { limits, ..call() }, StringHost::default()).0
}

#[test]
fn the_conversion_of_a_reply_sees_the_kill_flag() {
    on_worker_stack(|| {
        let body = "local t = {} t[1] = t t[2] = t t[3] = t redis.log(0, 'kill') return t";
        let (request, host) = killed_by_logging();
        assert_eq!(
            Interpreter::new().eval(&source(body), &request, host).0,
            Outcome::Stopped(StopReason::Killed)
        );

        let library = format!("#!lua name=l\nredis.register_function('f', function() {body} end)");
        let (request, host) = killed_by_logging();
        let request = Call { mode: CallMode::Partial, ..request };
        assert_eq!(
            Interpreter::new().fcall(&source(&library), "f", &request, host).0,
            Outcome::Stopped(StopReason::Killed)
        );
    });
}

#[test]
fn a_script_that_was_killed_in_the_queue_does_not_start() {
    let limits = Limits { killed: Arc::new(AtomicBool::new(true)), ..Limits::default() };
    assert_eq!(eval_with(limits, "error('it ran')"), Outcome::Stopped(StopReason::Killed));
}

/// A function that is added to a library without a meter has to be named here, with its reason.
#[test]
fn library_functions_see_the_kill_flag_unless_they_do_no_more_than_an_operator() {
    // Written in Lua, or a switch to a Lua function: the hook counts them.
    let hooked = "load pcall xpcall coroutine.resume coroutine.yield";
    let like_an_operator = "assert error getmetatable ipairs next rawequal select type coroutine.running coroutine.status \
                            string.byte string.char string.len table.getn table.setn";
    let is_arithmetic = |name: &str| name.starts_with("math.") && !name.starts_with("math.random");
    let list = "local names = {} for name, value in pairs(_G) do \
                if type(value) == 'function' then names[#names + 1] = name \
                elseif type(value) == 'table' and name ~= '_G' then for field, member in pairs(value) do \
                if type(member) == 'function' then names[#names + 1] = name .. '.' .. field end end end end \
                return table.concat(names, ' ')";
    let Outcome::Replied(reply) = eval(list) else { panic!("no list") };
    let Ok(Some((Frame::Bulk(names), _))) = Frame::parse(&reply) else { panic!("{}", reply.escape_ascii()) };
    let names: Vec<&str> = str::from_utf8(&names).expect("names").split(' ').collect();
    assert!(names.len() > 100, "{names:?}");
    let exempt: Vec<&str> = hooked.split(' ').chain(like_an_operator.split(' ')).collect();
    for name in names.into_iter().filter(|name| !exempt.contains(name) && !is_arithmetic(name)) {
        let script = format!("local f = {name} redis.log(0, 'kill') f() error('unseen')");
        let (request, host) = killed_by_logging();
        assert_eq!(
            Interpreter::new().eval(&source(&script), &request, host).0,
            Outcome::Stopped(StopReason::Killed),
            "{name}"
        );
    }
}

/// Each case is a few Lua instructions on a large input. One repetition must fit the budget, and 300 must
/// not.
#[test]
fn library_functions_are_charged_for_the_size_of_their_input() {
    let text = "local s = string.rep('a', 200000)";
    let digits = "local s = string.rep('0', 200000)";
    let list = "local t = {} for i = 1, 7000 do t[i] = i end";
    let sparse = "local t = {} for i = 1, 7000 do t[-i] = i end";
    let texts = "local t = {} for i = 1, 4 do t[i] = string.rep('a', 100000) .. i end";
    for (setup, work) in [
        (text, "s:upper()"),
        (text, "s:lower()"),
        (text, "s:reverse()"),
        (text, "s:sub(2)"),
        (text, "s:rep(1)"),
        (text, "string.format('%q', s)"),
        (text, "string.format('%.1s', s)"),
        (text, "table.concat({s, s})"),
        (text, "s:find('b', 1, true)"),
        (text, "('a'):find(s)"),
        (text, "('a'):gmatch(s)()"),
        (text, "s:gsub('^a', 'b')"),
        (text, "redis.sha1hex(s)"),
        (text, "redis.error_reply(s)"),
        (text, "redis.call('set', 'k', s)"),
        (text, "redis.acl_check_cmd('get', s)"),
        (text, "redis.log(0, s)"),
        (text, "cjson.encode(s)"),
        (text, "struct.pack('s', s)"),
        (text, "struct.unpack('c200000', s)"),
        (text, "pcall(error, s)"),
        (text, "pcall(function() return _G[s] end)"),
        (text, "loadstring('--' .. s)"),
        (text, "loadstring('', s)"),
        (digits, "tonumber(s)"),
        (digits, "tonumber(s, 8)"),
        (digits, "bit.band(s, 1)"),
        (digits, "cjson.decode(s)"),
        ("local s = cmsgpack.pack(string.rep('a', 200000))", "cmsgpack.unpack(s)"),
        ("local s = string.rep('b', 10000)", "struct.size(s)"),
        ("local f = loadstring('return \"' .. string.rep('a', 100000) .. '\"')", "string.dump(f)"),
        ("local s = string.rep('a', 900)", "s:find('a*') s:find('a*') s:find('a*') s:find('a*')"),
        ("local p = '[' .. string.rep('b', 1000) .. ']'", "string.rep('a', 100):find(p)"),
        ("local s = string.rep('a', 2000) local p = string.rep('a', 1000) .. 'b'", "s:find(p, 1, true)"),
        (list, "unpack(t)"),
        (list, "table.concat(t)"),
        (list, "table.insert(t, 1, 0)"),
        (list, "table.remove(t, 1)"),
        (list, "table.sort(t)"),
        (list, "table.sort(t, rawequal)"),
        (list, "table.foreachi(t, coroutine.running)"),
        (sparse, "table.foreach(t, coroutine.running)"),
        (sparse, "table.maxn(t)"),
        (texts, "table.sort(t)"),
    ] {
        let run = |times: u32| {
            let limits = Limits { instructions: 700_000, ..Limits::default() };
            eval_with(limits, &format!("{setup} for _ = 1, {times} do {work} end return 1"))
        };
        assert_eq!(run(1), Outcome::Replied(b":1\r\n".to_vec()), "{work}");
        assert_eq!(run(300), Outcome::Stopped(StopReason::Instructions), "{work}");
    }
}

#[test]
fn operators_are_charged_for_the_length_of_their_strings() {
    for work in ["s .. 'x'", "s < s", "s <= s", "s + 1", "math.floor(s)"] {
        let run = |length: u32| {
            let limits = Limits { instructions: 50_000, ..Limits::default() };
            eval_with(
                limits,
                &format!("local s = ('0'):rep({length}) for _ = 1, 1000 do local _ = {work} end return 1"),
            )
        };
        assert_eq!(run(100), Outcome::Replied(b":1\r\n".to_vec()), "{work}");
        assert_eq!(run(16_000), Outcome::Stopped(StopReason::Instructions), "{work}");
    }
}

#[test]
fn copies_outside_the_heap_of_lua_are_held_to_the_memory_limit() {
    let many = "local s = string.rep('a', 1000000) local t = {} for i = 1, 20 do t[i] = s end";
    for work in [
        "redis.call('echo', unpack(t))",
        "redis.acl_check_cmd('get', unpack(t))",
        "redis.log(0, unpack(t))",
        "s:gsub('^.*$', string.rep('%0', 1000000))",
        "cjson.encode(string.rep('\\1', 2000000))",
        "for i = 1, 9 do t[i] = {ok = s} end return {unpack(t, 1, 9)}",
    ] {
        let limits = Limits { memory_bytes: 8 << 20, ..Limits::default() };
        assert_eq!(
            eval_with(limits, &format!("{many} {work}")),
            Outcome::Stopped(StopReason::Memory),
            "{work}"
        );
    }
}

#[test]
fn oversized_table_shift_is_rejected() {
    let reply = reply_of("table.insert({}, -20000000, 1)");
    assert!(
        reply.starts_with(r"-ERR user_script:1: bad argument #2 to \'insert\' (position out of bounds)"),
        "{reply}"
    );
    assert_eq!(
        reply_of(
            "local t = {} table.insert(t, -2, 7) table.insert(t, 20000000, 8) return t[-2] + t[20000000]"
        ),
        r":15\r\n"
    );
}

#[test]
fn loading_a_library_is_bounded_and_can_be_killed() {
    let load = |code: &str, killed: bool| {
        let library = format!("#!lua name=l\nlocal f = function() end {code}");
        Interpreter::<StringHost>::new().load(
            library.as_bytes(),
            &Limits { killed: Arc::new(AtomicBool::new(killed)), ..Limits::default() },
        )
    };
    let one = "redis.register_function('f', f)";
    assert!(load(one, false).is_ok());
    assert_eq!(load(one, true), Err("ERR FUNCTION LOAD timeout".into()));
    let described = "local s = ('a'):rep(1000000) \
                     for i = 1, 140 do redis.register_function{function_name = 'f' .. i, callback = f, description = s} end";
    assert!(load(described, false).is_err_and(|error| error.contains("script-memory-bytes-max")));
}

#[test]
fn ordinary_work_on_large_values_takes_a_small_part_of_the_budget() {
    for script in [
        // Iterates over the lines of a megabyte: each search is charged for the bytes it scans, not for the
        // rest.
        "local s, at, n = string.rep(string.rep('a', 99) .. '\\n', 10000), 1, 0 \
         while true do local stop = s:find('\\n', at, true) if not stop then return n / 10000 end \
         n, at = n + #s:sub(at, stop) / 100, stop + 1 end",
        "local t = {} for i = 1, 20000 do table.insert(t, i * 7919 % 20011) end table.sort(t) \
         for i = 2, #t do assert(t[i - 1] <= t[i]) end while table.remove(t) do end return 1",
        "local t = {} for i = 1, 500 do t[i] = string.rep('a', 300) .. '\\0' .. i * 7 % 503 end table.sort(t) \
         for i = 2, #t do assert(t[i - 1] <= t[i]) end return 1",
        // Many iterators at once.
        "local t = {} for i = 1, 10000 do t[i] = ('k' .. i):gmatch('%d+') end return tonumber(t[10000]()) / 10000",
    ] {
        let limits = Limits { instructions: Limits::default().instructions / 100, ..Limits::default() };
        assert_eq!(eval_with(limits, script), Outcome::Replied(b":1\r\n".to_vec()), "{script}");
    }
}
