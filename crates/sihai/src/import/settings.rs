//! Prints the origin's settings and users that the target lacks. An import copies neither, although
//! applications depend on both. For example, a cache without its eviction policy refuses writes once it is
//! full.

use super::remap::number;
use crate::load::sender::Target;
use crate::origin::Origin;
use crate::origin::field;
use base::OrdMap;
use client::connection::Connection;
use client::errln;
use client::human::{bytes, printable};
use resp::Frame;
use std::io;

/// The settings that applications notice, each with the value of a new cluster.
const SETTINGS: [(&str, &str); 3] =
    [("maxmemory-policy", "noeviction"), ("notify-keyspace-events", ""), ("timeout", "0")];

/// The values of `SETTINGS`, and the rules of each user, as far as a server shows them.
#[derive(Debug, Default)]
struct Setup {
    settings: OrdMap<&'static str, String>,
    users: Option<OrdMap<String, String>>,
}

/// Prints the commands that would make the target behave like the origin, apart from its memory limit. A
/// dry run without a `target` compares with a new cluster.
pub fn report(origin: &Origin, connection: &mut Connection, target: Option<&Target>) -> Result<(), String> {
    let wanted = Setup::read(connection).map_err(|error| origin.connection_error(&error))?;

    let present = match target {
        Some(target) => Setup::read(&mut target.connect()?).map_err(|error| target.failed(&error))?,
        None => Setup::default(),
    };
    if wanted.settings.is_empty() {
        errln!(
            "The origin doesn't answer CONFIG GET. Compare its maxmemory, maxmemory-policy and notify-keyspace-events \
             with the target's yourself: an import copies no settings"
        );
    }
    let commands = wanted.commands_for(&present);
    if !commands.is_empty() {
        errln!(
            "An import copies no settings and no users. These commands would give the target the origin's:"
        );
        commands.iter().for_each(|command| errln!("  {}", printable(command)));
    }
    Ok(())
}

/// A server's `maxmemory`, and the memory that it uses.
#[derive(Clone, Copy, Debug)]
pub struct MemoryLimit {
    limit_bytes: u64,
    used_bytes: u64,
}

impl MemoryLimit {
    /// Reads a server's `maxmemory`, if it has one. For a Redis Cluster, the figures are multiplied by
    /// `masters`.
    pub fn of(connection: &mut Connection, masters: usize) -> Option<Self> {
        let reply = connection.call(&[b"INFO", b"memory"]).ok()?;
        let info = String::from_utf8_lossy(reply.as_bytes()?);
        let read = |name| {
            Some(number(field(&info, name)?.as_bytes())?.saturating_mul(masters as u64))
                .filter(|bytes| *bytes > 0)
        };
        Some(Self { limit_bytes: read("maxmemory")?, used_bytes: read("used_memory")? })
    }

    /// Prints the command that lets the target hold as many keys as the origin can. The same keys take a
    /// different amount of memory in the target: `copy_bytes` on its fullest node.
    pub fn report(self, copy_bytes: u64, target: Option<&Target>) {
        let scaled = u128::from(copy_bytes) * u128::from(self.limit_bytes)
            / u128::from(self.used_bytes.min(self.limit_bytes));
        let needed = self.limit_bytes.max(u64::try_from(scaled).unwrap_or(u64::MAX));
        let present = target.and_then(|target| Self::of(&mut target.connect().ok()?, 1));
        if present.is_none_or(|present| present.limit_bytes < needed) {
            let (limit, used, copy) = (bytes(self.limit_bytes), bytes(self.used_bytes), bytes(copy_bytes));
            errln!(
                "The origin uses {used} of its maxmemory of {limit}, and the copy takes {copy}. This limit \
                 would hold as many keys, if the nodes have the memory:"
            );
            errln!("  CONFIG SET maxmemory {}", needed.saturating_add(needed / 10));
        }
    }
}

impl Setup {
    fn read(connection: &mut Connection) -> io::Result<Self> {
        let text = |frame: &Frame| frame.as_bytes().map(|bytes| String::from_utf8_lossy(bytes).into_owned());
        let mut setup = Self::default();
        for (name, _) in SETTINGS {
            let reply = connection.call(&[b"CONFIG", b"GET", name.as_bytes()])?;
            let value = reply.elements().and_then(|pair| text(pair.get(1)?));
            setup.settings.extend(value.map(|value| (name, value)));
        }
        let user = |line: &Frame| {
            let line = text(line)?;
            let (name, rules) = line.strip_prefix("user ")?.split_once(' ')?;
            Some((name.to_string(), rules.to_string()))
        };
        setup.users =
            connection.call(&[b"ACL", b"LIST"])?.elements().map(|all| all.iter().filter_map(user).collect());
        Ok(setup)
    }

    /// The commands that give `target` the settings of this setup, and the users that it lacks.
    fn commands_for(&self, target: &Self) -> Vec<String> {
        let settings = SETTINGS.into_iter().filter_map(|(name, default)| {
            let wanted = self.settings.get(name).filter(|wanted| *wanted != default)?;
            (target.settings.get(name) != Some(wanted)).then(|| format!("CONFIG SET {name} {wanted}"))
        });
        let is_open =
            |rules: &str| ["on", "nopass"].iter().all(|word| rules.split(' ').any(|it| it == *word));
        let is_missing =
            |name: &str, rules: &str| match target.users.as_ref().and_then(|users| users.get(name)) {
                present if name == "default" => {
                    !is_open(rules) && present.is_none_or(|present| is_open(present))
                }
                present => present.is_none(),
            };
        let mut users =
            Vec::from_iter(self.users.iter().flatten().filter(|(name, rules)| is_missing(name, rules)));
        // The default user comes last, because its rules may forbid the other commands.
        users.sort_by_key(|(name, _)| *name == "default");
        settings
            .chain(users.iter().map(|(name, rules)| format!("ACL SETUSER {name} reset {rules}")))
            .collect()
    }
}
