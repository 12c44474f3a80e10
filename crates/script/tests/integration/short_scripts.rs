use super::{StringHost, call, on_stack, on_worker_stack, reply_of, source};
use bytes::Bytes;
use script::limits::{Limits, StopReason};
use script::{Call, Interpreter, Outcome, Sha, Source};

fn small_call() -> Call {
    Call { limits: Limits { instructions: 1_000_000, memory_bytes: 8 << 20, ..Limits::default() }, ..call() }
}

fn run(interpreter: &mut Interpreter<StringHost>, script: &str) -> Outcome {
    let host = StringHost { remote_keys: vec![b"far".to_vec()], ..StringHost::default() };
    interpreter.eval(&source(script), &small_call(), host).0
}

fn replied(reply: &str) -> Outcome {
    Outcome::Replied(reply.into())
}

#[test]
fn compiled_scripts_survive_a_stop_but_not_a_modified_sandbox() {
    let cached = format!("return 1 --{}", "x".repeat(5000));
    for mut interpreter in [Interpreter::new(), Interpreter::for_short_scripts()] {
        run(&mut interpreter, &cached);
        assert!(interpreter.spent() > 5000);
        for (script, reason) in [
            ("redis.call('get', 'far')", StopReason::DataUnavailable),
            ("coroutine.wrap(function() pcall(redis.call, 'get', 'far') end)()", StopReason::DataUnavailable),
            ("while true do end", StopReason::Instructions),
            ("string.gsub('a', 'a', function() while true do end end)", StopReason::Instructions),
            ("local s = 'x' while true do s = s .. s end", StopReason::Memory),
        ] {
            assert_eq!(run(&mut interpreter, script), Outcome::Stopped(reason), "{script}");
            assert_eq!(run(&mut interpreter, &cached), replied(":1\r\n"));
            assert!(interpreter.spent() < 100, "compiled again after {script}");
        }
        for table in ["_G", "string", "getmetatable(_G)"] {
            run(&mut interpreter, &format!("table.insert({table}, 'left') while true do end"));
            assert_eq!(run(&mut interpreter, &format!("return next({table})")), replied("$-1\r\n"));
        }
    }
}

#[test]
fn functions_and_scripts_do_not_see_each_others_globals() {
    let library = source(
        "#!lua name=l\n\
         redis.register_function{FUNCTION_NAME = 7, callback = function() return 7 end}\n\
         redis.register_function('f', function() return type(rawget(_G, 'KEYS')) .. type(loadstring('return _G')() == _G and math) end)",
    );
    let mut interpreter = Interpreter::new();
    for _ in 0..2 {
        assert_eq!(run(&mut interpreter, "return loadstring('return KEYS[1]')()"), replied("$2\r\nk1\r\n"));
        let mut fcall = |name| interpreter.fcall(&library, name, &call(), StringHost::default()).0;
        assert_eq!(fcall("f"), replied("$8\r\nniltable\r\n"));
        assert_eq!(fcall("7"), replied(":7\r\n"));
    }
}

#[test]
fn a_source_that_the_budget_does_not_cover_is_not_compiled() {
    // Compiling these zeros would end in a syntax error.
    let huge = Source::with_sha(Bytes::from(vec![0; 100 << 20]), Sha([1; 20]));
    let mut interpreter = Interpreter::new();
    let stopped = Outcome::Stopped(StopReason::Instructions);
    assert_eq!(interpreter.eval(&huge, &small_call(), StringHost::default()).0, stopped);
    assert_eq!(interpreter.fcall(&huge, "f", &small_call(), StringHost::default()).0, stopped);

    let mut short = Interpreter::for_short_scripts();
    let of_length = |bytes| format!("return 1 --{}", "x".repeat(bytes));
    assert_eq!(run(&mut short, &of_length(90_000)), replied(":1\r\n"));
    assert_eq!(run(&mut short, &of_length(110_000)), stopped);
    assert_eq!(run(&mut short, "loadstring(('x'):rep(110000))"), stopped);
}

#[test]
fn the_budget_stops_a_script_at_the_same_point_whatever_ran_before() {
    let counting = source("while true do for i = 1, 7 do end redis.call('ping') end");
    let request = Call { limits: Limits { instructions: 50_000, ..Limits::default() }, ..call() };
    let mut interpreter = Interpreter::new();
    let first = interpreter.eval(&counting, &request, StringHost::default()).1.calls;
    for steps in (0..1000).step_by(97) {
        run(&mut interpreter, &format!("for i = 1, {steps} do end"));
        assert_eq!(interpreter.eval(&counting, &request, StringHost::default()).1.calls, first);
        run(&mut interpreter, "for i = 1, 900 do end");
        run(&mut interpreter, "for i = 1, 900 do end");
        assert!(interpreter.spent() < 100, "the hook's count carried over");
    }
}

#[test]
fn a_large_conversion_beyond_the_memory_limit_stops_the_script() {
    let script =
        "local s = string.rep('a', 100000) local t = {} for i = 1, 99 do t[i] = cjson.encode({s, i}) end";
    let request = Call { limits: Limits { memory_bytes: 1 << 20, ..Limits::default() }, ..call() };
    for mut interpreter in [Interpreter::new(), Interpreter::for_short_scripts()] {
        let outcome = interpreter.eval(&source(script), &request, StringHost::default()).0;
        assert_eq!(outcome, Outcome::Stopped(StopReason::Memory));
    }
}

#[test]
fn small_conversions_count_against_the_memory_limit() {
    // The array is filled in advance, so that only the conversions allocate.
    for convert in
        ["redis.call('types')", "cjson.decode('[[],[],[]]')", r"cmsgpack.unpack('\147\144\144\144')"]
    {
        let script =
            format!("local t = {{}} for i = 1, 4096 do t[i] = 0 end for i = 1, 4096 do t[i] = {convert} end");
        let request = Call { limits: Limits { memory_bytes: 256 << 10, ..Limits::default() }, ..call() };
        let outcome = Interpreter::new().eval(&source(script), &request, StringHost::default()).0;
        assert_eq!(outcome, Outcome::Stopped(StopReason::Memory), "{convert}");
    }
}

#[test]
fn short_scripts_bound_the_work_of_operators() {
    let mut interpreter = Interpreter::for_short_scripts();
    let appending = "local s = '' for i = 1, 100000 do s = s .. 'ten bytes.' end";
    assert!(matches!(run(&mut interpreter, appending), Outcome::Stopped(_)));
    let comparing = "local a = ('x'):rep(1e6) local b = a .. 'y' for i = 1, 100000 do local less = a < b end";
    assert_eq!(run(&mut interpreter, comparing), Outcome::Stopped(StopReason::Instructions));
    // Garbage doesn't add up over runs.
    for _ in 0..20 {
        let ordinary = "local t = {} for i = 1, 2000 do t[i] = {redis.call('echo', i)} end return #t";
        assert_eq!(run(&mut interpreter, ordinary), replied(":2000\r\n"));
    }
}

#[test]
fn substrings_match_those_of_lua() {
    // Indexes given as strings take the C function.
    let script = "for i = -7, 7 do for j = -7, 7 do assert(('abcde'):sub(i, j) == ('abcde'):sub(i .. '', j .. '')) end \
                  assert(('abcde'):sub(i) == ('abcde'):sub(i .. '')) end return 1";
    assert_eq!(reply_of(script), r":1\r\n");
}

/// Conversions that recurse on the native stack, of the values that `nested` builds.
const CONVERSIONS: [&str; 7] = [
    "pcall(cjson.encode, array)",
    "pcall(cjson.encode, object)",
    "pcall(cjson.decode, ('['):rep(levels))",
    r#"pcall(cjson.decode, ('{"a":'):rep(levels))"#,
    r"pcall(cmsgpack.unpack, ('\145'):rep(levels))",
    r"pcall(cmsgpack.unpack, ('\129\1'):rep(levels))",
    "do return array end",
];

fn nested(levels: usize) -> String {
    format!(
        "local levels, array, object = {levels}, {{}}, {{}} \
         for i = 1, levels do array, object = {{array}}, {{a = object}} end"
    )
}

/// Recurses through native code as deep as Lua allows, and converts values of `levels` at the bottom.
fn recurse(interpreter: &mut Interpreter<StringHost>, recursion: &str, levels: usize) {
    let (values, conversions) = (nested(levels), CONVERSIONS[..6].join(" "));
    // The first descent finds the limit, and the second stops just short of it.
    let script = format!(
        "{values} local depth, bottom, reached = 0, nil, false \
         local function f() depth = depth + 1 \
           if depth == bottom then {conversions} pcall(cmsgpack.pack, object) \
             pcall(string.find, ('a'):rep(300), ('a-'):rep(300)) loadstring('return ' .. ('('):rep(300)) \
             reached = true error('end') end \
           {recursion} end \
         pcall(f) bottom, depth = depth - 4, 0 pcall(f) return {{reached, array}}"
    );
    let request = Call { limits: Limits::default(), ..call() };
    let outcome = interpreter.eval(&source(script), &request, StringHost::default()).0;
    assert!(
        matches!(&outcome, Outcome::Replied(reply) if reply.starts_with(b"*2\r\n:1")),
        "{recursion}: {outcome:?}"
    );
}

#[test]
fn the_deepest_recursion_of_a_short_run_fits_two_mebibytes() {
    on_stack(2 << 20, || {
        let mut interpreter = Interpreter::for_short_scripts();
        for recursion in [
            "f()",
            "assert(pcall(f))",
            "coroutine.wrap(f)()",
            "string.gsub('a', 'a', f)",
            "string.gsub('a', 'a', setmetatable({}, {__index = f}))",
            "table.sort({1, 2}, f)",
            "table.foreach({1}, f)",
            "tostring(setmetatable({}, {__tostring = f}))",
        ] {
            recurse(&mut interpreter, recursion, 31);
        }
        for conversion in CONVERSIONS {
            let outcome = run(&mut interpreter, &format!("{} {conversion}", nested(2000)));
            assert_eq!(outcome, Outcome::Stopped(StopReason::Memory), "{conversion}");
        }
    });
}

#[test]
fn the_deepest_recursion_of_any_run_fits_a_workers_stack() {
    on_worker_stack(|| recurse(&mut Interpreter::new(), "string.gsub('a', 'a', f)", 2000));
}
