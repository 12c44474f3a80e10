//! Two bytes of limits, and a Lua script: it runs as a script and as a function, and meets its limits at any
//! point. Every reply is terminated, and the interpreter stays usable. Run this target with the address
//! sanitizer, because the binding to Lua is `unsafe`.
#![no_main]

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use resp::{Protocol, Writer};
use script::host::LogLevel;
use script::{Call, DataUnavailable, Host, Interpreter, Limits, Outcome, ReplyKind, Source};

/// Replies to `raw` with its argument's bytes, which need not be RESP, and to any other command with its
/// words.
struct EchoHost;

impl Host for EchoHost {
    fn call(
        &mut self,
        args: &[&[u8]],
        protocol: Protocol,
        reply: &mut Vec<u8>,
    ) -> Result<ReplyKind, DataUnavailable> {
        let mut writer = Writer::new(reply, protocol);
        match args {
            [b"far", ..] => return Err(DataUnavailable),
            [b"raw", bytes] => writer.raw(bytes),
            _ => {
                writer.array(args.len());
                args.iter().for_each(|arg| writer.bulk(arg));
            }
        }
        Ok(ReplyKind::Actual)
    }

    fn may_call(&mut self, _: &[&[u8]]) -> Option<bool> {
        Some(true)
    }

    fn log(&mut self, _: LogLevel, _: &[u8]) {}
}

fuzz_target!(|bytes: &[u8]| {
    let [memory, instructions, text @ ..] = bytes else { return };
    let limits = Limits {
        memory_bytes: usize::from(*memory).pow(2) * 16,
        instructions: u64::from(*instructions).pow(2) * 16,
        ..Limits::default()
    };
    let call = Call { keys: vec!["key".into()], arguments: vec!["12".into()], limits, ..Call::default() };
    let script = Source::new(Bytes::copy_from_slice(text));
    let library =
        [b"#!lua name=l\nlocal v redis.register_function('f', function(KEYS, ARGV) ", text, b"\nend)"];
    let library = Source::new(library.concat().into());
    for mut interpreter in [Interpreter::new(), Interpreter::for_short_scripts()] {
        let outcomes = [
            interpreter.eval(&script, &call, EchoHost).0,
            interpreter.fcall(&library, "f", &call, EchoHost).0,
            interpreter.fcall(&library, "f", &call, EchoHost).0,
        ];
        for outcome in outcomes {
            if let Outcome::Replied(reply) = outcome {
                assert!(reply.ends_with(b"\r\n"), "{}", reply.escape_ascii());
            }
        }
        let probe = Source::new("return redis.call('a', #_G)".into());
        let expected = Outcome::Replied(b"*2\r\n$1\r\na\r\n$1\r\n0\r\n".to_vec());
        assert_eq!(interpreter.eval(&probe, &Call::default(), EchoHost).0, expected);
    }
});
