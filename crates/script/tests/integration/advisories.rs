use super::{StringHost, call, on_worker_stack, reply_of, source};
use bytes::Bytes;
use script::limits::SOURCE_BYTES_MAX;
use script::{Interpreter, Outcome, Sha, Source};

fn assert_fails_with(script: &str, message: &str) {
    let reply = reply_of(script);
    assert!(reply.starts_with("-ERR ") && reply.contains(message), "{script}: {reply}");
}

/// CVE-2025-46817.
#[test]
fn unpack_checks_its_range() {
    for range in
        ["0, 2147483647", "-2, 2147483647", "-2147483648, -2", "-2147483648", "'0', '2147483647'", "1, 8000"]
    {
        let script = format!("return {{unpack({{1, 2, 3}}, {range})}}");
        assert_fails_with(&script, "user_script:1: too many results to unpack");
    }
    let ends = "local t = {[-2147483648] = 1, [-2147483647] = 2, [2147483646] = 3, [2147483647] = 4}";
    assert_eq!(
        reply_of(&format!("{ends} return {{unpack(t, -2147483648, -2147483647)}}")),
        r"*2\r\n:1\r\n:2\r\n"
    );
    assert_eq!(
        reply_of(&format!("{ends} return {{unpack(t, 2147483646, 2147483647)}}")),
        r"*2\r\n:3\r\n:4\r\n"
    );
    assert_eq!(reply_of("return select('#', unpack({}, 2147483647, -2147483648))"), r":0\r\n");
    assert_eq!(
        reply_of("local t = {} for i = 1, 7999 do t[i] = 'k' .. i end return #{unpack(t)}"),
        r":7999\r\n"
    );
}

/// CVE-2025-46818, CVE-2022-24735, CVE-2022-24736.
#[test]
fn no_table_that_a_script_can_reach_is_shared_with_the_next_run() {
    // Visits everything that can be reached from the globals and from the metatables of basic types.
    let walk = |visit: &str| {
        format!(
            "local seen, count = {{}}, 0 \
             local function walk(value) \
               if type(getmetatable(value)) == 'table' then walk(getmetatable(value)) end \
               if type(value) ~= 'table' or seen[value] then return end \
               seen[value] = true \
               local _, state = pairs(value) \
               for _, member in pairs(value) do walk(member) end \
               for _, t in ipairs({{value, state}}) do {visit} end \
             end \
             for _, root in ipairs({{_G, '', 0, true, walk, coroutine.create(walk), cjson.null}}) do walk(root) end \
             walk(nil) return count"
        )
    };
    let mark = walk(
        "pcall(function() t.mark = 1 end) pcall(rawset, t, 'mark', 1) pcall(setmetatable, t, {mark = 1}) count = count + 1",
    );
    let find =
        walk("if rawget(t, 'mark') or rawget(getmetatable(t) or {}, 'mark') then count = count + 1 end");
    let mut interpreter = Interpreter::new();
    let mut run = |script: &str| interpreter.eval(&source(script), &call(), StringHost::default()).0;
    // Both views of 15 tables: the globals, KEYS, ARGV, ten libraries and two metatables.
    assert_eq!(run(&mark), Outcome::Replied(b":30\r\n".to_vec()));
    assert_eq!(run(&find), Outcome::Replied(b":0\r\n".to_vec()));
}

/// CVE-2025-49844.
#[test]
fn the_reader_of_load_is_drained_before_the_parser_starts() {
    // The parser would have given up at the first piece.
    let script = "local calls = 0 local f = load(function() calls = calls + 1 if calls <= 5 then return ') ) ' end end) \
                  return {tostring(f), calls}";
    assert_eq!(reply_of(script), r"*2\r\n$3\r\nnil\r\n:6\r\n");
}

/// CVE-2025-46819.
#[test]
fn a_source_that_could_overflow_the_lexer_is_not_compiled() {
    // Zeroed and never read, so it takes no memory.
    let text = Bytes::from(vec![0; SOURCE_BYTES_MAX + 1]);
    let mut interpreter = Interpreter::new();
    let errors = [
        interpreter.check(&text, &script::Limits::default()).expect_err("too long"),
        format!("{:?}", interpreter.load(&text, &script::Limits::default())),
        match interpreter
            .eval(&Source::with_sha(text.clone(), Sha([0; 20])), &call(), StringHost::default())
            .0
        {
            Outcome::Replied(reply) => reply.escape_ascii().to_string(),
            stopped => format!("{stopped:?}"),
        },
    ];
    assert!(errors.iter().all(|error| error.contains("script-source-bytes-max")), "{errors:?}");
}

/// CVE-2024-46981.
#[test]
fn a_script_cannot_install_a_finalizer() {
    assert_fails_with("return newproxy(true)", "nonexistent global variable");
    assert_fails_with("setmetatable(cjson.null, {__gc = function() end})", "table expected, got userdata");
    // Library errors are a light userdata while they propagate, but no script can catch them in that form.
    let caught = "local function f() bit.tobit() end \
                  return type(select(2, pcall(f))) .. select(2, xpcall(f, type)) .. type(select(2, coroutine.resume(coroutine.create(f))))";
    assert_eq!(reply_of(caught), r"$18\r\nstringstringstring\r\n");
}

/// CVE-2025-67733.
#[test]
fn line_ends_in_errors_and_statuses_do_not_end_the_reply() {
    for script in [
        r"return redis.error_reply('X a\r\nb')",
        r"return {err = 'X a\r\nb'}",
        r"return redis.status_reply('a\r\nb')",
        r"error('a\r\nb')",
        r"error({err = 'a\r\nb'})",
        r"loadstring('error()', 'a\r\nb')()",
    ] {
        let reply = reply_of(script);
        assert!(reply.contains("a  b") && reply.matches(r"\r\n").count() == 1, "{script}: {reply}");
    }
}

/// CVE-2024-31449, CVE-2020-14147, CVE-2015-8080, CVE-2018-11219, CVE-2022-24834.
#[test]
fn sizes_and_offsets_out_of_range_are_errors() {
    assert_eq!(reply_of("return bit.tohex(255, -2147483648)"), r"$8\r\n000000FF\r\n");
    assert_fails_with("return struct.pack('I2147483648', 1)", "integral size overflow");
    assert_fails_with("return struct.unpack('i4', 'abcd', -3)", "data string too short");
    assert_fails_with(r"return struct.unpack('bc0', '\255abc')", "data string too short");
    assert_fails_with(r"return cmsgpack.unpack('\219\255\255\255\255')", "Missing bytes in input");
    assert_fails_with(r"return cmsgpack.unpack('\221\255\255\255\255')", "Missing bytes in input");
}

/// CVE-2021-32626, CVE-2018-11218.
#[test]
fn deep_nesting_and_many_values_are_errors() {
    on_worker_stack(|| {
        let deep = "local t = {} for i = 1, 5000 do t = {t} end";
        assert!(reply_of(&format!("{deep} return t")).ends_with(r"-ERR reached lua stack limit\r\n"));
        assert_fails_with(&format!("{deep} return cjson.encode(t)"), "excessive nesting");
        assert_fails_with("return cjson.decode(string.rep('[', 5000))", "too many nested");
        assert_fails_with(r"return cmsgpack.unpack(string.rep('\145', 5000))", "too many nested");
        assert_fails_with(r"return cmsgpack.unpack(string.rep('\1', 9000))", "stack overflow");
    });
}
