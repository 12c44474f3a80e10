//! Every command of the table runs on large values under a counting allocator. Its memory must stay within a
//! multiple of its charges and its arguments, and with half of its allowance it must have no effect.

use crate::allocations::peak_bytes;
use base::database::{Database, EventClasses};
use base::meter::{Account, Allowance, Meter};
use base::{DatabaseId, UnixMillis};
use cases::{CASES, SETUP};
use command::{Context, Error, Spec};
use keyspace::Keyspace;
use resp::{Protocol, Writer};
use std::collections::{BTreeMap, BTreeSet};

mod amplified;
mod available;
mod cases;
mod catch_up;
mod clients;
mod requests;
mod writes;

const DATABASE: DatabaseId = DatabaseId(1);
const NOW: UnixMillis = UnixMillis(1_700_000_000_000);
/// The number of small elements in a large collection.
const MANY: usize = 20_000;
/// The length of a large element.
const LARGE_BYTES: usize = 400_000;
/// Any command may take this much, for example for the nodes of a tree that it splits.
const BASE_BYTES: usize = 100_000;
const UNLIMITED: Allowance = Allowance { growth_bytes: usize::MAX, work_bytes: usize::MAX };

type Args = Vec<Vec<u8>>;

/// One run of a command.
struct Outcome {
    result: Result<(), Error>,
    reply: Vec<u8>,
    peak_bytes: usize,
    charges: Allowance,
}

fn spec_of(args: &Args) -> &'static Spec {
    command::resolve(&shard::op::args_of(args)).expect("the command exists")
}

fn is_bounded(args: &Args) -> bool {
    command::is_bounded(spec_of(args), &shard::op::args_of(args))
}

fn run(keyspace: &mut Keyspace, args: &Args, allowance: Option<Allowance>) -> Outcome {
    let (account, mut reply, mut result) =
        (allowance.map(|it| Account::within(it, UNLIMITED)), Vec::new(), Ok(()));
    let (spec, args) = (spec_of(args), shard::op::args_of(args));
    let mut db = keyspace.database(DATABASE, NOW);
    let context = Context::new(&mut db, DATABASE, &args, Writer::new(&mut reply, Protocol::Resp2));
    let target = (spec.name == "move").then_some(DatabaseId(2));
    let context = &mut Context { meter: Meter::of(&account), target, ..context };
    let peak_bytes = peak_bytes(|| result = command::run(spec, context));
    Outcome { result, reply, peak_bytes, charges: account.map(|it| it.needed()).unwrap_or_default() }
}

/// The arguments of a line. `BIG` stands for a large element, `NUMBERS` for a JSON array of many numbers, and
/// `@` for each of many numbers, with which the words in parentheses are repeated.
fn parse(line: &str, number: usize) -> Args {
    if let Some((before, rest)) = line.split_once(" (") {
        let (repeated, after) = rest.split_once(')').expect("the parenthesis is closed");
        let all = (1..=MANY).flat_map(|number| parse(repeated, number));
        return parse(before, 0).into_iter().chain(all).chain(parse(after, 0)).collect();
    }
    let expand = |word: &str| match word {
        _ if word.contains("BIG") || word.contains("NUMBERS") => word
            .replace("BIG", &"x".repeat(LARGE_BYTES))
            .replace("NUMBERS", &format!("[{}1]", "1,".repeat(MANY))),
        _ => word.replace('@', &number.to_string()),
    };
    line.split_whitespace().map(|word| expand(word).into_bytes()).collect()
}

/// A keyspace with the values of [`SETUP`] that these arguments name. No value shares memory with another
/// keyspace.
fn keyspace_for(args: &Args, values: &mut BTreeMap<&str, Vec<Vec<u8>>>) -> Keyspace {
    let mut keyspace = Keyspace::new([1, 2]);
    for (key, lines) in SETUP.iter().filter(|(key, _)| args.iter().any(|arg| arg.starts_with(key.as_bytes())))
    {
        let chunks = values.entry(key).or_insert_with(|| {
            let mut keyspace = Keyspace::new([1, 2]);
            for line in lines.split("; ") {
                let count = if line.contains('@') && !line.contains('(') { MANY } else { 1 };
                for number in 1..=count {
                    assert_eq!(run(&mut keyspace, &parse(line, number), None).result, Ok(()), "{line}");
                }
            }
            keyspace.begin_snapshot();
            std::iter::from_fn(|| keyspace.next_chunk(usize::MAX)).collect()
        });
        chunks.iter().for_each(|chunk| keyspace.load_chunk(chunk).expect("it was written here"));
    }
    keyspace.listen(EventClasses::EVERY);
    keyspace
}

/// Checks one case, in which `DUMP:key` stands for the payload of a value and `HEADER` for that of a filter.
/// Returns the charges, or else how the command has exceeded them.
fn check(line: &str, values: &mut BTreeMap<&str, Vec<Vec<u8>>>) -> Result<Allowance, String> {
    let mut args = parse(line, 0);
    for arg in &mut args {
        if let Some(key) = arg.strip_prefix(b"DUMP:").map(<[u8]>::to_vec) {
            let mut source = keyspace_for(&vec![key.clone()], values);
            *arg = source.database(DATABASE, NOW).dump(&key).expect("the key exists").to_vec();
        } else if arg == b"HEADER" {
            let mut source = keyspace_for(&vec![b"filter".to_vec()], values);
            let db = source.database(DATABASE, NOW);
            *arg = base::database::Filters::filter(&db, b"filter")
                .expect("a filter")
                .expect("a filter")
                .chunk(0)
                .1;
        }
    }
    let mut keyspace = keyspace_for(&args, values);
    let stored_bytes = keyspace.memory_bytes();
    let Outcome { result, reply, peak_bytes, charges } = run(&mut keyspace, &args, Some(UNLIMITED));
    result.map_err(|error| format!("it failed: {error}"))?;
    let Allowance { growth_bytes, work_bytes } = charges;
    let argument_bytes: usize = args.iter().map(|arg| arg.len() + 32).sum();
    if peak_bytes > BASE_BYTES + 6 * argument_bytes + 4 * work_bytes + 2 * growth_bytes {
        return Err(format!(
            "it took {peak_bytes} bytes, with {charges:?} and {argument_bytes} bytes of arguments"
        ));
    }
    if charges != Allowance::default() && spec_of(&args).is_write() && is_bounded(&args) {
        return Err(format!("it runs without a meter, and needs {charges:?}"));
    }
    if reply.len() > 64 && is_bounded(&args) {
        return Err(format!("it runs without a meter, and its reply has {} bytes", reply.len()));
    }
    // Zeroed pages and shared copies are allocated only later.
    let grown_bytes = keyspace.memory_bytes().saturating_sub(stored_bytes) as usize;
    if grown_bytes > BASE_BYTES + 6 * argument_bytes + 2 * growth_bytes {
        return Err(format!("it added {grown_bytes} bytes, with {charges:?}"));
    }
    if work_bytes > BASE_BYTES + 8 * peak_bytes.max(argument_bytes) {
        return Err(format!("it took only {peak_bytes} bytes, and was charged {charges:?}"));
    }
    if work_bytes + growth_bytes < BASE_BYTES {
        return Ok(charges);
    }
    let mut again = keyspace_for(&args, values);
    let before = again.digest();
    for allowance in [
        Allowance { work_bytes: work_bytes / 2, ..charges },
        Allowance { growth_bytes: growth_bytes / 2, ..charges },
        Allowance::default(),
    ] {
        // Half of a small charge may still be enough.
        if allowance != Allowance::default()
            && charges.work_bytes + charges.growth_bytes - allowance.work_bytes - allowance.growth_bytes
                < BASE_BYTES / 2
        {
            continue;
        }
        let refused = run(&mut again, &args, Some(allowance));
        if !refused.reply.starts_with(b"-OOM the request needs at least") {
            return Err(format!("it needs {charges:?}, and {allowance:?} didn't refuse it"));
        }
        if (again.digest(), again.take_events().len()) != (before, 0) {
            return Err(format!("{allowance:?} refused it after it had had an effect"));
        }
        if refused.peak_bytes > BASE_BYTES + 6 * argument_bytes + 4 * allowance.work_bytes {
            return Err(format!("it took {} bytes before {allowance:?} refused it", refused.peak_bytes));
        }
    }
    let mut unmetered = keyspace_for(&args, values);
    assert!(run(&mut unmetered, &args, None).reply == reply, "{line} has another reply without a meter");
    assert!(run(&mut again, &args, Some(charges)).reply == reply, "{line} needs more than its charges");
    assert_eq!([unmetered.digest(), again.digest()], [keyspace.digest(); 2], "{line}");
    Ok(charges)
}

fn cases() -> impl Iterator<Item = &'static str> {
    CASES.lines().flat_map(|line| line.split("; ")).filter(|line| !line.is_empty())
}

#[test]
fn every_command_stays_within_its_charges() {
    let mut values = BTreeMap::new();
    let outcomes = Vec::from_iter(cases().map(|line| (line, check(line, &mut values))));
    let failures = Vec::from_iter(outcomes.iter().filter(|(_, outcome)| outcome.is_err()));
    assert!(failures.is_empty(), "{failures:#?}");
    assert_charges_are_pinned(outcomes.into_iter().filter_map(|(line, outcome)| Some((line, outcome.ok()?))));
}

/// Charges decide how logs replay. `charges/golden.txt` has the growth and the work of each case that has
/// any.
fn assert_charges_are_pinned<'a>(charges: impl Iterator<Item = (&'a str, Allowance)>) {
    let charged = charges.filter(|(_, charges)| *charges != Allowance::default());
    let found = String::from_iter(
        charged.map(|(line, it)| format!("{} {} {line}\n", it.growth_bytes, it.work_bytes)),
    );
    let pinned = include_str!("charges/golden.txt");
    let (found, pinned) = (BTreeSet::from_iter(found.lines()), BTreeSet::from_iter(pinned.lines()));
    let changes = Vec::from_iter(found.symmetric_difference(&pinned));
    assert!(
        changes.is_empty(),
        "a changed charge needs a new dialect; add the line of a new case: {changes:#?}"
    );
}

#[test]
fn every_command_on_data_has_a_case() {
    let covered = BTreeSet::from_iter(cases().map(|line| spec_of(&parse(line, 0)).name));
    let on_data = command::table::COMMANDS.iter().filter(|spec| spec.execute.is_some());
    assert_eq!(Vec::from_iter(on_data.map(|spec| spec.name).filter(|name| !covered.contains(name))), [""; 0]);
}
