//! The HOTKEYS command. It covers this node's clients only.

use super::{CommandResult, is, syntax};
use crate::args::parse_number;
use crate::diagnostics::Diagnostics;
use crate::diagnostics::hot_keys::{BYTES, HotKeys, Moment, Options, TIME};
use base::{Duration, OrdSet, Slot};
use command::Spec;
use command::scatter::slot_stats;
use env::Env;
use env::request::ConnectionId;
use resp::Writer;
use std::borrow::Cow;

const METRICS: [&str; 2] = ["cpu", "net"];

fn bounded(arg: &[u8], name: &str, max: u64) -> Result<u64, Cow<'static, str>> {
    let number = parse_number::<u64>(arg).filter(|number| (1..=max).contains(number));
    number.ok_or_else(|| format!("ERR {name} must be between 1 and {max}").into())
}

fn parse_options(mut rest: &[&[u8]]) -> Result<Options, Cow<'static, str>> {
    let mut options =
        Options { metrics: [false; 2], count: 10, duration: None, sample_ratio: 1, slots: OrdSet::new() };
    while let [option, value, more @ ..] = rest {
        rest = more;
        let mut list = |name, max| rest.split_off(..bounded(value, name, max)? as usize).ok_or_else(syntax);
        match option.to_ascii_lowercase().as_slice() {
            b"metrics" => {
                let names = list("METRICS count", METRICS.len() as u64)?;
                options.metrics = METRICS.map(|metric| names.iter().any(|name| is(name, metric)));
            }
            b"slots" => {
                let slots =
                    list("SLOTS count", Slot::COUNT.into())?.iter().map(|slot| slot_stats::slot(slot));
                options.slots = slots.collect::<Result<_, _>>().map_err(|error| error.text().into_owned())?;
            }
            b"count" => options.count = bounded(value, "COUNT", 64)? as usize,
            b"duration" => {
                options.duration = Some(Duration::from_secs(bounded(value, "DURATION", 1_000_000)?))
            }
            b"sample" => options.sample_ratio = bounded(value, "SAMPLE ratio", i32::MAX as u64)?,
            _ => return Err(syntax()),
        }
    }
    match (rest, options.metrics) {
        ([], [false, false]) => Err("ERR METRICS no valid metrics passed. Supported: CPU|NET".into()),
        ([], _) => Ok(options),
        _ => Err(syntax()),
    }
}

impl Diagnostics<'_> {
    pub(super) fn hotkeys_command(
        &mut self,
        connection: ConnectionId,
        spec: &Spec,
        args: &[&[u8]],
    ) -> CommandResult {
        let is_active =
            self.connections.traffic().hot_keys.as_ref().is_some_and(|session| session.is_active());
        match (spec.short_name(), is_active) {
            ("start", true) => return Err("ERR hotkey tracking session already in progress".into()),
            ("start", false) => {
                let session =
                    HotKeys::new(parse_options(&args[2..])?, moment(self.env), self.env.rng().next_u64());
                self.connections.traffic().hot_keys = Some(Box::new(session));
            }
            ("stop", true) => self.stop_hot_keys(),
            ("reset", true) => {
                return Err("ERR hotkey tracking session in progress, stop tracking first".into());
            }
            ("reset", false) => self.connections.traffic().hot_keys = None,
            ("help", _) => return self.reply(connection).help("hotkeys"),
            (name, _) => {
                let (session, now) = (self.connections.traffic().hot_keys.take(), moment(self.env));
                self.reply(connection).with(|reply| match session.as_ref().filter(|_| name == "get") {
                    Some(session) => write_session(session, now, reply),
                    None => reply.null(),
                });
                self.connections.traffic().hot_keys = session;
                return Ok(());
            }
        }
        self.reply(connection).ok()
    }

    /// Stops the HOTKEYS session if its duration has passed.
    pub(crate) fn tick_hot_keys(&mut self) {
        if self.connections.traffic().hot_keys.as_ref().is_some_and(|session| session.is_due(self.env.now()))
        {
            self.stop_hot_keys();
        }
    }

    fn stop_hot_keys(&mut self) {
        let end = Some(moment(self.env));
        self.connections.traffic().hot_keys.iter_mut().for_each(|session| session.end = end);
    }
}

fn moment(env: &Env) -> Moment {
    let (time, wall) = (env.now(), env.wall());
    Moment { time, wall, cpu_us: env.system_stats().cpu_us }
}

/// The numeric fields of HOTKEYS GET that follow `selected-slots`. Which fields appear follows Redis.
fn totals(session: &HotKeys, now: Moment) -> Vec<(&'static str, u64)> {
    let (options, start, end) = (&session.options, session.start, session.end.unwrap_or(now));
    let [sampled, selected, all] = session.totals;
    let has_slots = !options.slots.is_empty();
    let has_samples = has_slots && options.sample_ratio > 1;
    let fields = [
        (has_samples, "sampled-commands-selected-slots-us", sampled[TIME]),
        (has_slots, "all-commands-selected-slots-us", selected[TIME]),
        (true, "all-commands-all-slots-us", all[TIME]),
        (has_samples, "net-bytes-sampled-commands-selected-slots", sampled[BYTES]),
        (has_slots, "net-bytes-all-commands-selected-slots", selected[BYTES]),
        (true, "net-bytes-all-commands-all-slots", all[BYTES]),
        (true, "collection-start-time-unix-ms", start.wall.0),
        (true, "collection-duration-ms", end.time.since(start.time).as_millis() as u64),
        (options.metrics[TIME], "total-cpu-time-user-ms", end.cpu_us.0.saturating_sub(start.cpu_us.0) / 1000),
        (options.metrics[TIME], "total-cpu-time-sys-ms", end.cpu_us.1.saturating_sub(start.cpu_us.1) / 1000),
        (options.metrics[BYTES], "total-net-bytes", all[BYTES]),
    ];
    fields.into_iter().filter_map(|(is_shown, name, value)| is_shown.then_some((name, value))).collect()
}

fn write_session(session: &HotKeys, now: Moment, reply: &mut Writer<'_>) {
    let (options, totals) = (&session.options, totals(session, now));
    let mut lists = vec![(TIME, "by-cpu-time-us"), (BYTES, "by-net-bytes")];
    lists.retain(|(metric, _)| options.metrics[*metric]);
    let write_fields = |reply: &mut Writer<'_>, fields: &[(&str, u64)]| {
        for (name, value) in fields {
            reply.text(name);
            reply.count(*value);
        }
    };
    reply.array(1);
    reply.map(3 + totals.len() + lists.len());
    write_fields(
        reply,
        &[("tracking-active", session.is_active().into()), ("sample-ratio", options.sample_ratio)],
    );
    reply.text("selected-slots");
    write_ranges(&options.slots, reply);
    write_fields(reply, &totals);
    for (metric, name) in lists {
        let hottest = session.hottest(metric);
        reply.text(name);
        reply.array(2 * hottest.len());
        for (key, amount) in hottest {
            reply.bulk(&key);
            reply.count(amount);
        }
    }
}

/// Writes each range of slots as `[first, last]`, or as `[slot]` for one slot. An empty set means all slots.
fn write_ranges(slots: &OrdSet<Slot>, reply: &mut Writer<'_>) {
    let mut numbers: Vec<u16> = slots.iter().map(|slot| slot.number()).collect();
    if numbers.is_empty() {
        numbers.extend(0..Slot::COUNT);
    }
    let runs = || numbers.chunk_by(|one, next| one + 1 == *next);
    reply.array(runs().count());
    for run in runs() {
        let ends = OrdSet::from([run[0], run[run.len() - 1]]);
        reply.array(ends.len());
        ends.into_iter().for_each(|slot| reply.count(slot.into()));
    }
}
