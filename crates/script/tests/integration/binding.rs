use super::{StringHost, call, reply_of, source};
use proptest::prelude::*;
use resp::Protocol;
use script::host::LogLevel;
use script::limits::{Limits, StopReason};
use script::{Call, CallMode, DataUnavailable, Host, Interpreter, Outcome, ReplyKind};
use std::panic::{AssertUnwindSafe, catch_unwind};

/// Expressions that together pass through every allocating step of the binding. `s` is a string.
const EXPRESSIONS: &[&str] = &[
    "redis.call('echo', s .. 1.5)",
    "redis.setresp(3), redis.call('types')[4], redis.call('set', s, 7)",
    "redis.pcall('nosuch', s), redis.error_reply(s), redis.status_reply(s), redis.sha1hex(s)",
    "redis.call('nosuch')",
    "cjson.encode(cjson.decode('{\"' .. s .. '\":[1,2,3,4,5,{\"a\\\\n\":null}],\"b\":0.5,\"c\":{}}'))",
    "cjson.decode('[[' .. s)",
    "cmsgpack.unpack(cmsgpack.pack({{s:upper()}, {[s] = 1}}, s:reverse()))",
    "struct.unpack('sI2c3', struct.pack('sI2c3', s, 9, s:sub(2)))",
    "struct.unpack(('b'):rep(100), s:rep(100))",
    "s:gsub('.', function(c) return {c .. s, false} and c:rep(2) .. s end)",
    "s:gsub('(.)(.)', setmetatable({}, {__index = function(_, c) return tostring({}) .. c end}))",
    "s:gsub('.', function(c) error({err = c .. s}) end)",
    "s:gmatch('(.)(.+)')(), s:find('(.)()(.*)')",
    "('%s %d'):format(s, 1), ('%5s %q'):format(s, s), table.concat({s, 1, s}, ',', 1, 3)",
    "('%d'):format(s)",
    "(function(t) for i = 1, 40 do table.insert(t, i .. s) rawset(t, s .. i, i) end return #t end)({})",
    "(function(t) table.sort(t, function(a, b) return a .. s < b .. s end) return t end)({3, 1, 2})",
    "table.foreach({s}, string.rep)",
    "select('#', unpack({}, 1, 300)), select('#', pairs(string))",
    "tostring(setmetatable({}, {__tostring = function() return s .. s end})), tostring(cjson.encode)",
    "loadstring('return ... .. 1', s)(s), _G[s]",
    "xpcall(error, error), select(2, pcall(bit.tohex))",
];

/// The contexts in which an expression runs, in place of `@`.
const CONTEXTS: &[&str] = &[
    "return {@}",
    "return {pcall(function() return @ end)}",
    "return {xpcall(function() return @ end, function(e) return {e, s .. 1} end)}",
    "return {coroutine.resume(coroutine.create(function() coroutine.yield(@) end))}",
    "return {pcall(coroutine.wrap(function() return @ end))}",
    "local r; ('a'):gsub('a', function() r = {@} end) return r",
];

/// Runs `body` as a script or as a function, after it has defined `s`.
fn run(interpreter: &mut Interpreter<StringHost>, body: &str, is_function: bool, limits: Limits) -> Outcome {
    let request = Call { limits, ..call() };
    if is_function {
        let library = format!(
            "#!lua name=l\nlocal p = 'text' redis.register_function('f', function(_, a) local s = p .. a[1] {body} end)"
        );
        interpreter.fcall(&source(library), "f", &request, StringHost::default()).0
    } else {
        let script = format!("local s = 'text' .. ARGV[1] {body}");
        interpreter.eval(&source(script), &request, StringHost::default()).0
    }
}

/// Raises a limit from `first` in steps of `step` until the script finishes, each time in a state that has
/// just failed. Every run must stop for `reason`, or give the reply of an unlimited run.
fn sweep(body: &str, is_function: bool, reason: StopReason, (first, step): (usize, usize)) {
    let expected = run(&mut Interpreter::new(), body, is_function, Limits::default());
    assert!(matches!(expected, Outcome::Replied(_)), "{body}: {expected:?}");
    for mut interpreter in [Interpreter::new(), Interpreter::for_short_scripts()] {
        let outcomes = (first..1 << 20).step_by(step).map(|limit| {
            let limits = match reason {
                StopReason::Memory => Limits { memory_bytes: limit, ..Limits::default() },
                _ => Limits { instructions: limit as u64, ..Limits::default() },
            };
            run(&mut interpreter, body, is_function, limits)
        });
        let finished = { outcomes }.find(|outcome| *outcome != Outcome::Stopped(reason));
        assert_eq!(finished.as_ref(), Some(&expected), "{body}");
    }
}

/// No object is smaller than 16 bytes, so almost every allocation is the first to fail in some run.
#[test]
fn an_allocation_may_fail_at_any_point() {
    for (index, expression) in EXPRESSIONS.iter().enumerate() {
        let body = CONTEXTS[index % CONTEXTS.len()].replace('@', expression);
        sweep(&body, index % 2 == 0, StopReason::Memory, (0, 16));
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn a_limit_stops_a_script_or_changes_nothing(
        expression in prop::sample::select(EXPRESSIONS),
        contexts in prop::collection::vec(prop::sample::select(CONTEXTS), 1..4),
        is_function: bool,
        reason in prop::sample::select(&[StopReason::Memory, StopReason::Instructions][..]),
        steps in (0..100usize, 30..200usize),
    ) {
        let nest = |inner: String, context: &&str| format!("(function() {} end)()", context.replace('@', &inner));
        let body = format!("return {}", contexts.iter().fold(expression.to_string(), nest));
        sweep(&body, is_function, reason, steps);
    }

    #[test]
    fn the_shortcuts_for_strings_match_the_c_functions(
        mantissa: i64,
        shift in 0..64,
        exponent in -6..3,
        text in "[a-cX%\\x00 ]{0,6}",
    ) {
        let request = Call { arguments: vec![format!("{}e{exponent}", mantissa >> shift).into(), text.into()], ..call() };
        // A width, a range or a base selects the C function.
        let script = "local n, s = tonumber(ARGV[1]), ARGV[2] local c = ('%.14g'):format(n) \
            assert(n .. '' == c and tostring(n) == c and ('%s'):format(n) == c) \
            assert(('%d|%%%s'):format(n, s) == ('%1d|%%%0s'):format(n, s)) \
            assert(table.concat({n, s, n}, s) == table.concat({n, s, n}, s, 1)) \
            assert(tonumber(c) == tonumber(c, 10)) return 1";
        let outcome = Interpreter::new().eval(&source(script), &request, StringHost::default()).0;
        prop_assert_eq!(outcome, Outcome::Replied(b":1\r\n".to_vec()));
    }
}

/// The garbage before each expression shifts the point at which the collector runs.
#[test]
fn a_collection_frees_no_value_that_rust_holds() {
    for expression in EXPRESSIONS.iter().filter(|expression| !expression.contains("tostring")) {
        let body = format!(
            "local function f(s) return cmsgpack.pack(pcall(function() return {expression} end)) end \
             local first = f(s) for i = 1, 300 do local _ = ('x'):rep(i * 7) assert(f(s) == first) end return 1"
        );
        let outcome = run(&mut Interpreter::new(), &body, false, Limits::default());
        assert_eq!(outcome, Outcome::Replied(b":1\r\n".to_vec()), "{expression}");
    }
    // The callback drops every other reference to the text and the pattern.
    let dropping = "local t = {('ab'):rep(50), ('a'):rep(1) .. '(b)'} \
        return select(2, t[1]:gsub(t[2], function() t[1], t[2] = nil return ('x'):rep(20000) end))";
    assert_eq!(reply_of(dropping), r":50\r\n");
}

/// Lua reports these failures as ordinary errors.
#[test]
fn a_stack_that_cannot_grow_stops_the_script() {
    for body in [
        "return {pcall(string.byte, s:rep(50), 1, -1)}",
        "return {coroutine.wrap(function() return unpack({}, 1, 300) end)()}",
    ] {
        sweep(body, false, StopReason::Memory, (0, 64));
    }
}

#[test]
fn a_partial_result_may_exhaust_the_memory_at_any_point() {
    let library = source("#!lua name=l\nredis.register_function('f', function(parts) return parts end)");
    let part = bytes::Bytes::from_static(b"\x00\x92\x81\xa3key\xa5value\x90");
    let mut interpreter = Interpreter::for_short_scripts();
    let mut outcomes = (0..1 << 16).step_by(8).map(|memory_bytes| {
        let limits = Limits { memory_bytes, ..Limits::default() };
        let request = Call { limits, mode: CallMode::Combine(vec![part.clone(); 20]), ..call() };
        interpreter.fcall(&library, "f", &request, StringHost::default()).0
    });
    let expected = [&b"\x00\xdc\x00\x14"[..], &part[1..].repeat(20)].concat();
    assert_eq!(
        outcomes.find(|outcome| *outcome != Outcome::Stopped(StopReason::Memory)),
        Some(Outcome::Replied(expected))
    );
}

/// Lua creates these messages outside any protected call, where a failed allocation ends the process.
#[test]
fn an_overflow_of_the_c_stack_may_meet_the_memory_limit() {
    // The innermost coroutine allocates nothing after its `resume` has failed.
    let script = source(
        "local all = {} for i = 1, 210 do \
         all[i] = coroutine.create(function() coroutine.resume(all[i + 1]) while true do end end) end \
         coroutine.resume(all[1])",
    );
    let run = |memory_bytes| {
        let limits = Limits { memory_bytes, instructions: 230_000, ..Limits::default() };
        Interpreter::for_short_scripts().eval(&script, &Call { limits, ..call() }, StringHost::default()).0
    };
    assert_eq!(run(8 << 20), Outcome::Stopped(StopReason::Instructions));
    // Bisects to the least limit with which the script gets that far, and then tries the limits just below.
    let (mut low, mut high) = (0, 8 << 20);
    while high - low > 1 {
        let middle = usize::midpoint(low, high);
        if run(middle) == Outcome::Stopped(StopReason::Memory) { low = middle } else { high = middle }
    }
    for below in (1..1500).step_by(32) {
        assert_eq!(run(high - below), Outcome::Stopped(StopReason::Memory));
    }
}

struct PanickingHost;

impl Host for PanickingHost {
    fn call(&mut self, _: &[&[u8]], _: Protocol, _: &mut Vec<u8>) -> Result<ReplyKind, DataUnavailable> {
        panic!("the host's panic")
    }

    fn may_call(&mut self, _: &[&[u8]]) -> Option<bool> {
        None
    }

    fn log(&mut self, _: LogLevel, _: &[u8]) {
        panic!("the script went on")
    }
}

#[test]
fn a_panic_of_the_host_reaches_the_caller_and_no_script_catches_it() {
    for context in CONTEXTS {
        let body = context.replace('@', "redis.pcall('get', 'k')");
        let script = source(format!("local s = '' pcall(function() {body} end) redis.log(0, '')"));
        let mut interpreter = Interpreter::new();
        let panic = catch_unwind(AssertUnwindSafe(|| interpreter.eval(&script, &call(), PanickingHost).0));
        assert_eq!(panic.expect_err(context).downcast_ref(), Some(&"the host's panic"), "{context}");
    }
}

/// `loadstring` returns its error, and `table.foreach` rewords an error that has a location in the prelude.
#[test]
fn no_script_outlives_a_failed_allocation() {
    for failing in [
        "loadstring('return {' .. ('{},'):rep(20000) .. '}')",
        "pcall(table.foreach, {1}, coroutine.wrap(function() while true do s = s .. s end end))",
    ] {
        for rest in ["return 1", "while true do end"] {
            let limits = Limits { memory_bytes: 300_000, ..call().limits };
            let outcome = run(&mut Interpreter::new(), &format!("{failing} {rest}"), false, limits);
            assert_eq!(outcome, Outcome::Stopped(StopReason::Memory), "{failing} {rest}");
        }
    }
}

/// A table remembers the keys of removed entries, and `next` accepts these keys.
#[test]
fn a_removed_entry_of_a_proxy_leaves_no_trace() {
    for (change, key) in [("table.insert(bit, 1) table.remove(bit)", 1), ("table.insert(bit, 77, nil)", 77)] {
        let probe = format!("return {{pcall(next, bit, {key})}}");
        let mut interpreter = Interpreter::new();
        let expected = run(&mut interpreter, &probe, false, Limits::default());
        run(&mut interpreter, change, false, Limits::default());
        assert_eq!(run(&mut interpreter, &probe, false, Limits::default()), expected, "{change}");
    }
}

/// A long input starts a collection, even if its first byte is invalid.
#[test]
fn unpacking_pays_for_the_collection_before_it() {
    let body = r"s = ('\193'):rep(2^20) for i = 1, 100 do pcall(cmsgpack.unpack, s) end";
    let outcome = run(&mut Interpreter::new(), body, false, call().limits);
    assert_eq!(outcome, Outcome::Stopped(StopReason::Instructions));
}
