//! Names the origin's settings and users that the target lacks. An import copies neither, and applications
//! depend on both: a cache that isn't told to evict refuses writes once it is full.

use super::remap::number;
use crate::load::sender::Target;
use crate::origin::Origin;
use client::connection::Connection;
use client::human::printable;
use resp::Frame;
use std::collections::BTreeMap;
use std::io;

/// The settings that applications notice, each with the value of a new cluster.
const SETTINGS: [(&str, &str); 4] = [
    ("maxmemory", "0"),
    ("maxmemory-policy", "noeviction"),
    ("notify-keyspace-events", ""),
    ("timeout", "0"),
];

/// The values of `SETTINGS`, and the rules of each user, as far as a server shows them.
#[derive(Debug, Default)]
struct Setup {
    settings: BTreeMap<&'static str, String>,
    users: Option<BTreeMap<String, String>>,
}

/// Prints the commands that would make the target behave like the origin, which has this many `masters`. A
/// dry run without a `target` compares with a new cluster.
pub fn report(
    origin: &Origin,
    connection: &mut Connection,
    masters: usize,
    target: Option<&Target>,
) -> Result<(), String> {
    let mut wanted = Setup::read(connection).map_err(|error| origin.connection_error(&error))?;
    // Each master of a Redis Cluster has its own limit, and a node may hold the keys of all.
    if let Some(limit) = wanted.settings.get_mut("maxmemory") {
        *limit = number(limit.as_bytes()).unwrap_or(0).saturating_mul(masters as u64).to_string();
    }
    let present = match target {
        Some(target) => Setup::read(&mut target.connect()?).map_err(|error| target.failed(&error))?,
        None => Setup::default(),
    };
    if wanted.settings.is_empty() {
        eprintln!(
            "The origin doesn't answer CONFIG GET. Compare its maxmemory, maxmemory-policy and notify-keyspace-events \
             with the target's yourself: an import copies no settings"
        );
    }
    let commands = wanted.commands_for(&present);
    if !commands.is_empty() {
        eprintln!(
            "An import copies no settings and no users. These commands would give the target the origin's:"
        );
        commands.iter().for_each(|command| eprintln!("  {}", printable(command)));
    }
    Ok(())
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
