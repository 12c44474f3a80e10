use super::{StringHost, call, source};
use script::limits::{Limits, StopReason};
use script::{Call, Interpreter, Outcome};

/// Libraries whose function `f` would reply differently if a call saw what an earlier call has changed.
const LIBRARIES: &[(&str, &str)] = &[
    ("local n = 0", "n = n + 1 return n"),
    ("local n", "local old = n n = 'set' return old"),
    ("local z = 0", "local old = tostring(1 / z) z = -z return old"),
    ("local t = {}", "t[#t + 1] = 1 return #t"),
    ("local t = {} local function size() t[#t + 1] = 1 return #t end", "return size()"),
    ("local n = 0 local function a() n = n + 1 return n end local function b() return a() end", "return b()"),
    ("local function g() return 1 end", "local old = g() g = function() return 2 end return old"),
    ("local word = ('a b c d e f'):gmatch('%a')", "return word()"),
    ("local n = 0", "n = n + 1 error(n)"),
    ("local n = 0", "n = n + 1 if n == 1 then while true do end end return n"),
    ("local n = 0", "if a[1] == 'change' then n = n + 1 end return n"),
    ("local r = redis", "local old = r.LOG_DEBUG .. #r table.insert(r, 1) return old"),
    ("local n = 0 for i = 1, 2500 do n = n + i end", "for i = 1, 700 do end return {n, os.clock() * 1e8}"),
    ("local n = 7 redis.log(0, 'loading')", "return n"),
];

fn library((setup, body): (&str, &str)) -> script::Source {
    source(format!("#!lua name=l\n{setup} redis.register_function('f', function(_, a) {body} end)"))
}

#[test]
fn every_call_behaves_like_the_first_call_of_a_new_interpreter() {
    for parts in LIBRARIES {
        let run = |interpreter: &mut Interpreter<StringHost>, argument: &'static str| {
            let request = Call { arguments: vec![argument.into()], ..call() };
            let (outcome, host) = interpreter.fcall(&library(*parts), "f", &request, StringHost::default());
            (outcome, host.logged)
        };
        let mut reused = Interpreter::new();
        for argument in ["", "", "change", "", "change"] {
            assert_eq!(run(&mut reused, argument), run(&mut Interpreter::new(), argument), "{parts:?}");
        }
    }
}

#[test]
fn a_reused_callback_needs_no_memory_for_its_library_but_pays_its_instructions() {
    let setup = "local k = 5 local function helper() return k end for i = 1, 5000 do local garbage = {} end";
    let library = library((setup, "return helper()"));
    let mut interpreter = Interpreter::for_short_scripts();
    let mut run =
        |limits| interpreter.fcall(&library, "f", &Call { limits, ..call() }, StringHost::default()).0;
    let little_memory = || Limits { memory_bytes: 10_000, ..Limits::default() };
    assert_eq!(run(little_memory()), Outcome::Stopped(StopReason::Memory));
    assert_eq!(run(Limits::default()), Outcome::Replied(b":5\r\n".to_vec()));
    assert_eq!(run(little_memory()), Outcome::Replied(b":5\r\n".to_vec()));
    assert_eq!(
        run(Limits { instructions: 5000, ..Limits::default() }),
        Outcome::Stopped(StopReason::Instructions)
    );
}
