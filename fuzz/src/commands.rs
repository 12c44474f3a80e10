//! Commands that follow their syntax, with extreme values. Mutated bytes alone seldom get past a command's
//! name and keywords.

use command::Spec;
use command::spec::Group;
use command::syntax::{self, Argument};
use libfuzzer_sys::arbitrary::{Arbitrary, Result, Unstructured};
use std::sync::LazyLock;

/// Creates the key on which the commands of each group mostly work.
const SETUP: [(Group, &str); 11] = [
    (Group::String, "SET string 1"),
    (Group::HyperLogLog, "PFADD counter 1"),
    (Group::List, "RPUSH list 1 2 1"),
    (Group::Set, "SADD set 1 2"),
    (Group::Hash, "HSET hash 1 1 2 2"),
    (Group::SortedSet, "ZADD sorted 1 1 2 2"),
    (Group::Geo, "GEOADD places 1 1 1 2 2 2"),
    (Group::Stream, "XADD stream 1-1 1 1"),
    (Group::Stream, "XGROUP CREATE stream 1 0"),
    (Group::Json, r#"JSON.SET document $ {"a":[1,2],"n":1,"s":"x"}"#),
    (Group::Bloom, "BF.ADD filter 1"),
];

const VALUES: &str = r#"1 0 2 -1 100 9223372036854775807 -9223372036854775808 -9223372036854775807
    9223372036854775 281474976710655 18446744073709551615 inf -inf nan 1e308 -1e308 5e-324 0.5 180 85.05112878
    (1 [1 - + * > 1-1 1-* 18446744073709551615-18446744073709551615 i64 u63 #1 $ . $..* $.a $.n $.s "x" [] null"#;

static SPECS: LazyLock<Vec<&Spec>> = LazyLock::new(|| {
    command::table::COMMANDS.iter().flat_map(|spec| spec.subcommands.iter().chain([spec])).collect()
});

/// Any command of the table. Its arguments may not fit its arity.
pub struct Command<'a> {
    pub spec: &'static Spec,
    pub args: Vec<&'a [u8]>,
}

impl<'a> Command<'a> {
    /// The commands that create a key of each type.
    pub fn setup() -> impl Iterator<Item = Self> {
        SETUP.iter().map(|(_, text)| {
            let args: Vec<&[u8]> = text.split(' ').map(str::as_bytes).collect();
            Self { spec: command::resolve(&args).expect("the setup is valid"), args }
        })
    }

    fn add(&mut self, argument: &Argument, input: &mut Unstructured<'a>) -> Result<()> {
        let most = if argument.is_multiple { 3 } else { 1 };
        for nth in 0..input.int_in_range(u8::from(!argument.is_optional)..=most)? {
            self.args
                .extend(argument.token.filter(|_| nth == 0 || argument.repeats_token).map(str::as_bytes));
            match argument.kind {
                "pure-token" => {}
                "block" => argument.parts.iter().try_for_each(|part| self.add(part, input))?,
                "oneof" => self.add(input.choose(&argument.parts)?, input)?,
                "key" => self.args.push(key(self.spec.group, input.arbitrary()?).as_bytes()),
                _ => self.args.push(value(input)?),
            }
        }
        Ok(())
    }
}

/// The key of the group's type three times in four, or else any key, or a missing one.
fn key(group: Group, choice: u8) -> &'static str {
    let own = SETUP.iter().find(|(of, _)| *of == group && choice < 192);
    let chosen = own.or(SETUP.get(usize::from(choice % 16)));
    chosen.and_then(|(_, text)| text.split(' ').nth(1)).unwrap_or("missing")
}

/// `1` one time in four, since most commands accept it. Otherwise an extreme value, or seldom raw bytes.
fn value<'a>(input: &mut Unstructured<'a>) -> Result<&'a [u8]> {
    match input.arbitrary::<u8>()? {
        0..64 => Ok(b"1"),
        choice @ 64..224 => {
            Ok(VALUES.split_ascii_whitespace().nth(usize::from(choice % 48)).unwrap_or_default().as_bytes())
        }
        choice => input.bytes(usize::from(choice - 224).min(input.len())),
    }
}

impl<'a> Arbitrary<'a> for Command<'a> {
    fn arbitrary(input: &mut Unstructured<'a>) -> Result<Self> {
        let spec = *input.choose(&SPECS)?;
        let mut command = Self { spec, args: spec.name.split('|').map(str::as_bytes).collect() };
        syntax::arguments(spec).iter().try_for_each(|argument| command.add(argument, input))?;
        // About one command in ten gets too many or too few arguments.
        loop {
            match input.arbitrary::<u8>()? {
                224..240 => command.args.push(value(input)?),
                240..248 if command.args.len() > 1 => drop(command.args.pop()),
                _ => return Ok(command),
            }
        }
    }
}

impl std::fmt::Debug for Command<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.args.iter().try_for_each(|arg| write!(f, "\"{}\" ", arg.escape_ascii()))
    }
}
