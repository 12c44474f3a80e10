//! Tests of the request parser.

use super::*;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec;
use proptest::prelude::*;

type Args = Vec<Vec<u8>>;

/// The result of parsing a connection's input: the commands, the leftover bytes, and any error.
#[derive(Debug, PartialEq)]
struct Parsed {
    commands: Vec<Args>,
    left: usize,
    error: Option<ProtocolError>,
}

/// Parses `input` as if it arrived in chunks of these sizes. The last size repeats.
fn parse_chunked(limits: Limits, input: &[u8], chunks: &[usize]) -> Parsed {
    let mut reader = Reader::new(limits);
    let mut chunks = chunks.iter().chain(core::iter::repeat(chunks.last().unwrap_or(&1)));
    let (mut start, mut end) = (0, 0);
    let mut commands = Vec::new();
    loop {
        match reader.next(&input[start..end]) {
            Ok(Progress::Command { consumed }) => {
                let args: Args = reader.args(&input[start..end]).map(<[u8]>::to_vec).collect();
                assert_eq!(args.len(), reader.len());
                assert!(!args.is_empty());
                assert_eq!(reader.arg(&input[start..end], 0), args[0]);
                commands.push(args);
                start += consumed;
            }
            Ok(Progress::Empty { consumed }) => {
                assert!(consumed > 0);
                start += consumed;
            }
            Ok(Progress::Incomplete { needed }) => {
                assert!(needed > 0);
                if end == input.len() {
                    return Parsed { commands, left: end - start, error: None };
                }
                end = (end + chunks.next().map_or(1, |size| (*size).max(1))).min(input.len());
            }
            Err(error) => return Parsed { commands, left: 0, error: Some(error) },
        }
    }
}

fn parse_all(input: &[u8]) -> Parsed {
    parse_chunked(Limits::default(), input, &[usize::MAX / 2])
}

fn argv(args: &[&str]) -> Args {
    args.iter().map(|arg| arg.as_bytes().to_vec()).collect()
}

fn error_of(input: &[u8]) -> String {
    parse_all(input).error.map_or(String::new(), |error| error.to_string())
}

fn encoded(commands: &[Args]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for command in commands {
        bytes.extend_from_slice(format!("*{}\r\n", command.len()).as_bytes());
        for arg in command {
            bytes.extend_from_slice(format!("${}\r\n", arg.len()).as_bytes());
            bytes.extend_from_slice(arg);
            bytes.extend_from_slice(b"\r\n");
        }
    }
    bytes
}

#[test]
fn arrays_and_inline_commands_are_parsed() {
    let input = b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\nPING\r\n  set  k \"a b\"  \n*1\r\n$0\r\n\r\n";
    let Parsed { commands, left, error } = parse_all(input);
    assert_eq!(commands, [argv(&["GET", "k"]), argv(&["PING"]), argv(&["set", "k", "a b"]), argv(&[""])]);
    assert_eq!((left, error), (0, None));
}

#[test]
fn empty_requests_are_skipped() {
    let Parsed { commands, left, .. } = parse_all(b"*0\r\n*-1\r\n\r\n\n   \r\nPING\r\n");
    assert_eq!((commands, left), (vec![argv(&["PING"])], 0));
}

#[test]
fn lines_are_split_as_redis_splits_them() {
    for (line, expected) in [
        (r#"a "b\n\r\t\b\a\\\"\x41\xzz" c"#, argv(&["a", "b\n\r\t\u{8}\u{7}\\\"Axzz", "c"])),
        (r"a 'b\n\'' c", argv(&["a", r"b\n'", "c"])),
        (r#"a"b c""#, argv(&["ab c"])),
        (r#""" ''"#, argv(&["", ""])),
        ("a\tb\u{b}c d", argv(&["a", "b\u{b}c", "d"])),
        ("a b\0c d", argv(&["a", "b"])),
        ("a \"b\"\0c d", argv(&["a", "b"])),
    ] {
        let Parsed { commands, error, .. } = parse_all(format!("{line}\r\n").as_bytes());
        assert_eq!((commands, error), (vec![expected], None), "{line}");
    }
    for line in ["\"", "'a", "\"a\"b", "'a'b", "\"a\\\"", "\"a\0\"", "a \"b\0"] {
        assert_eq!(error_of(format!("{line}\n").as_bytes()), "Protocol error: unbalanced quotes in request");
    }
}

#[test]
fn errors_match_redis() {
    for (input, error) in [
        ("*a\r\n", "invalid multibulk length"),
        ("*01\r\n", "invalid multibulk length"),
        ("*\r\n", "invalid multibulk length"),
        ("*8388609\r\n", "invalid multibulk length: at most 8388608 words (command-words-max)"),
        ("*99999999999999999999", "invalid multibulk length"),
        ("*1\rx", "invalid multibulk length"),
        ("*1\r\n$-1\r\n", "invalid bulk length"),
        ("*1\r\n$x\r\n", "invalid bulk length"),
        ("*1\r\n$536870913\r\n", "invalid bulk length"),
        ("*1\r\n$629145600\r\n", "invalid bulk length"),
        ("*1\r\n:1\r\n", "expected '$', got ':'"),
        ("*1\r\n\r\n", "expected '$', got ' '"),
        ("*1\r\n\0", "expected '$', got '?'"),
        ("*1\r\n$1\r\nabc", "expected CRLF after bulk string"),
        ("POST / HTTP/1.1\r\n", "this is not an HTTP port"),
        ("host: x\r\n", "this is not an HTTP port"),
    ] {
        assert_eq!(error_of(input.as_bytes()), format!("Protocol error: {error}"), "{input:?}");
    }
}

#[test]
fn incomplete_input_within_limits_asks_for_more() {
    for (input, needed) in [
        ("", 1),
        ("*1", 1),
        ("*1\r", 1),
        ("*1048576\r\n", 1),
        ("*-", 1),
        ("*1\r\n$", 1),
        ("*1\r\n$10\r\nabc", 9),
        ("*1\r\n$3\r\nabc\r", 1),
        ("*1\r\n$536870912\r\n", 536_870_914),
        ("PING", 1),
    ] {
        let got = Reader::default().next(input.as_bytes());
        assert_eq!(got, Ok(Progress::Incomplete { needed }), "{input:?}");
    }
}

#[test]
fn declared_lengths_allocate_nothing() {
    let mut reader = Reader::default();
    assert!(matches!(reader.next(b"*1048576\r\n$536870912\r\n"), Ok(Progress::Incomplete { .. })));
    assert_eq!(reader.spans.capacity(), 0);
    assert_eq!(reader.unquoted.capacity(), 0);
}

#[test]
fn capacity_of_a_huge_command_is_released() {
    let huge = encoded(&[vec![b"x".to_vec(); 100_000]]);
    let mut reader = Reader::default();
    assert_eq!(reader.next(&huge), Ok(Progress::Command { consumed: huge.len() }));
    assert!(reader.spans.capacity() >= 100_000);
    assert_eq!(reader.next(b"*1\r\n$4\r\nPING\r\n"), Ok(Progress::Command { consumed: 14 }));
    assert!(reader.spans.capacity() <= RETAINED_ARGS_MAX);
}

#[test]
fn overlong_inline_command_is_rejected() {
    let line = vec![b'a'; INLINE_BYTES_MAX + 1];
    assert_eq!(parse_all(&line).error, Some(ProtocolError::TooBigInline));
    assert_eq!(parse_chunked(Limits::default(), &line, &[1000]).error, Some(ProtocolError::TooBigInline));
    let longest = [&line[1..], b"\n"].concat();
    assert_eq!(parse_all(&longest).commands.len(), 1);
}

#[test]
fn unauthenticated_clients_have_tight_limits() {
    let limits = Limits { unauthenticated: true, ..Limits::default() };
    let error = |input: &[u8]| parse_chunked(limits, input, &[1]).error.map(|error| error.to_string());
    assert_eq!(error(b"*10\r\n"), None);
    assert_eq!(error(b"*11\r\n").as_deref(), Some("Protocol error: unauthenticated multibulk length"));
    assert_eq!(error(b"*1\r\n$16384\r\n"), None);
    assert_eq!(error(b"*1\r\n$16385\r\n").as_deref(), Some("Protocol error: unauthenticated bulk length"));
    // After authentication the normal limits apply.
    let mut reader = Reader::new(limits);
    reader.set_limits(Limits::default());
    assert!(matches!(reader.next(b"*11\r\n$20000\r\n"), Ok(Progress::Incomplete { needed: 20_002 })));
}

#[test]
fn total_command_size_is_bounded() {
    let limits = Limits { command_bytes_max: 100, ..Limits::default() };
    let command = encoded(&[vec![vec![b'x'; 40], vec![b'x'; 60]]]);
    assert_eq!(parse_chunked(limits, &command, &[1]).error, Some(ProtocolError::TooBigCommand));
    let command = encoded(&[vec![vec![b'x'; 40], vec![b'x'; 20]]]);
    assert_eq!(parse_chunked(limits, &command, &[1]).commands.len(), 1);
}

#[test]
fn large_fragmented_arg_is_parsed_once() {
    let body = vec![b'v'; 1 << 20];
    let input = encoded(&[vec![b"SET".to_vec(), b"k".to_vec(), body]]);
    let mut reader = Reader::default();
    let mut end = 0;
    let consumed = loop {
        match reader.next(&input[..end]).expect("well formed") {
            Progress::Incomplete { needed } => {
                // Between chunks the reader stays at the argument's start, and knows how much is missing.
                if end > 100 {
                    assert_eq!(needed, input.len() - end);
                    assert_eq!(reader.stage, Stage::Body { length: 1 << 20 });
                }
                end = (end + 64).min(input.len());
            }
            Progress::Command { consumed } => break consumed,
            Progress::Empty { .. } => unreachable!("there is a command"),
        }
    };
    assert_eq!(consumed, input.len());
}

fn some_commands() -> impl Strategy<Value = Vec<Args>> {
    let arg = prop_oneof![
        proptest::collection::vec(any::<u8>(), 0..12),
        proptest::collection::vec(any::<u8>(), 90..130),
    ];
    let command = proptest::collection::vec(arg, 1..6);
    proptest::collection::vec(command, 0..5)
}

/// Bytes that often look like the protocol.
fn garbage() -> impl Strategy<Value = Vec<u8>> {
    let piece = prop_oneof![
        4 => proptest::sample::select(vec![
            "*", "$", "\r\n", "\r", "\n", "0", "1", "2", "-1", "9999", "PING", "\"", "'", "\\x4", " ", "\0",
            "*1\r\n", "*2\r\n", "$1\r\na\r\n", "$3\r\nGET\r\n",
        ])
        .prop_map(|text| text.as_bytes().to_vec()),
        1 => proptest::collection::vec(any::<u8>(), 0..4),
    ];
    proptest::collection::vec(piece, 0..20).prop_map(|chunks| chunks.concat())
}

proptest! {
    #[test]
    fn commands_round_trip(commands in some_commands(), chunks in proptest::collection::vec(1usize..50, 1..20)) {
        let input = encoded(&commands);
        let expected = Parsed { commands, left: 0, error: None };
        prop_assert_eq!(&parse_all(&input), &expected);
        prop_assert_eq!(&parse_chunked(Limits::default(), &input, &chunks), &expected);
        prop_assert_eq!(&parse_chunked(Limits::default(), &input, &[1]), &expected);
    }

    #[test]
    fn result_is_independent_of_chunking(input in garbage(), chunks in proptest::collection::vec(1usize..9, 1..9)) {
        let whole = parse_all(&input);
        prop_assert_eq!(&parse_chunked(Limits::default(), &input, &[1]), &whole);
        prop_assert_eq!(&parse_chunked(Limits::default(), &input, &chunks), &whole);
    }

    /// `peek_keys` finds the same keys and command ends as the reader, and stops at an incomplete command.
    #[test]
    fn peek_keys_agrees_with_the_reader(commands in some_commands(), cut in 0usize..2_000) {
        let mut expected = Vec::new();
        let mut input = Vec::new();
        for command in commands.iter().filter(|command| !command.is_empty()) {
            input.extend_from_slice(&encoded(core::slice::from_ref(command)));
            expected.push((command.get(1).cloned().unwrap_or_default(), input.len()));
        }
        let input = &input[..cut.min(input.len())];
        expected.retain(|(_, end)| *end <= input.len());
        let seen: Vec<_> = super::peek_keys(input).map(|(key, end)| (key.to_vec(), end)).collect();
        // It also yields a command that lacks only its final CRLF.
        prop_assert!(seen.len() <= expected.len() + 1);
        prop_assert_eq!(&seen[..expected.len()], &expected[..]);
    }

    #[test]
    fn peek_keys_skips_a_subcommand(key in proptest::collection::vec(any::<u8>(), 0..20)) {
        let input = encoded(&[[b"Memory".to_vec(), b"USAGE".to_vec(), key.clone()].to_vec()]);
        prop_assert_eq!(super::peek_keys(&input).next(), Some((&key[..], input.len())));
    }

    #[test]
    fn arbitrary_bytes_never_panic(input in proptest::collection::vec(any::<u8>(), 0..200)) {
        let _ = parse_all(&input);
        let _ = super::peek_keys(&input).count();
    }
}

#[test]
fn an_idle_reader_keeps_little_of_a_large_command_and_all_of_an_incomplete_one() {
    let (mut reader, input) = (Reader::default(), [&b"*5000\r\n"[..], &b"$1\r\na\r\n".repeat(5000)].concat());
    assert!(matches!(reader.next(&input[..20_000]), Ok(Progress::Incomplete { .. })));
    reader.release_command();
    assert!(matches!(reader.next(&input), Ok(Progress::Command { .. })));
    assert_eq!(reader.args(&input).count(), 5000);
    reader.release_command();
    assert!(reader.spans.capacity() <= RETAINED_ARGS_MAX);
}
