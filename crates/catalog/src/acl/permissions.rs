//! A user's compiled permissions: a bitmap of command ids, plus key and channel patterns. Rebuilt when the
//! rules change, and checked for every command of a restricted user.

use super::{DEFAULT, Selector, User};
use crate::acl::rules::{KeyPattern, RuleError};
use bytes::Bytes;
use command::categories::Category;
use command::spec::{Group, KeyFlags, KeyRef};
use command::table::{COMMANDS, IDS, lookup_full};
use command::{CommandId, Flags, Spec, glob, id};

/// A user with its compiled permissions.
#[derive(Debug)]
pub struct Access {
    name: Bytes,
    user: User,
    selectors: Vec<Permissions>,
    unrestricted: bool,
}

/// The reason why the ACL denies a command. If selectors fail for different reasons, the greatest is
/// reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Denied {
    /// The command isn't allowed.
    Command,
    /// The key at this argument index isn't allowed for this access.
    Key(usize),
    /// The channel at this argument index isn't allowed.
    Channel(usize),
    /// This SORT option could read any key, and the user may not read all keys.
    Option(&'static str),
}

impl Denied {
    /// The error for the client, in Redis's wording.
    pub fn text(self, spec: &Spec) -> String {
        let used = |what| {
            format!("NOPERM this user has no permissions to access one of the {what} used as arguments")
        };
        match self {
            Denied::Command => {
                format!("NOPERM this user has no permissions to run the '{}' command", spec.name)
            }
            Denied::Key(_) => used("keys"),
            Denied::Channel(_) => used("channels"),
            Denied::Option(option) => {
                format!("ERR {option} option of SORT denied due to insufficient ACL permissions.")
            }
        }
    }

    /// The error with which EXEC replaces the reply of a command that was allowed when it was queued.
    pub fn text_at_exec(self, spec: &Spec) -> String {
        let why = match self {
            Denied::Command => "no permission to execute the command or subcommand",
            Denied::Key(_) => "no permission to touch the specified keys",
            Denied::Channel(_) => {
                "no permission to access one of the channels used as arguments to the command"
            }
            Denied::Option(_) => return self.text(spec),
        };
        format!(
            "NOPERM ACLs rules changed between the moment the transaction was accumulated and the EXEC call. This command is \
             no longer allowed for the following reason: {why}"
        )
    }

    /// The error for a script.
    pub fn text_in_script(self, spec: &Spec, user: &[u8]) -> String {
        match self {
            Denied::Command => format!(
                "ERR ACL failure in script: User {} has no permissions to run the '{}' command",
                String::from_utf8_lossy(user),
                spec.name
            ),
            Denied::Key(_) => "ERR ACL failure in script: No permissions to access a key".into(),
            Denied::Channel(_) => "ERR ACL failure in script: No permissions to access a channel".into(),
            Denied::Option(_) => self.text(spec),
        }
    }

    /// The reason as ACL DRYRUN reports it, with the name of the key or channel.
    pub fn text_for_dry_run(self, spec: &Spec, args: &[&[u8]]) -> String {
        let (word, what) = match self {
            Denied::Command => {
                return format!("This user has no permissions to run the '{}' command", spec.name);
            }
            Denied::Key(at) => (args.get(at), "key"),
            Denied::Channel(at) => (args.get(at), "channel"),
            Denied::Option(_) => return self.text(spec),
        };
        let word = String::from_utf8_lossy(word.copied().unwrap_or_default());
        format!("This user has no permissions to access the '{word}' {what}")
    }
}

/// One compiled selector.
#[derive(Debug)]
struct Permissions {
    commands: CommandSet,
    /// Commands that are allowed only with a given first argument.
    first_args: Vec<(CommandId, Box<[u8]>)>,
    all_keys: bool,
    keys: Vec<KeyPattern>,
    all_channels: bool,
    channels: Vec<Bytes>,
}

/// A bitmap of command ids.
#[derive(Clone, Debug, PartialEq, Eq)]
struct CommandSet([u64; IDS / 64]);

impl CommandSet {
    fn has(&self, id: CommandId) -> bool {
        self.0[usize::from(id.0) / 64] >> (id.0 % 64) & 1 == 1
    }

    fn set(&mut self, id: CommandId, allow: bool) {
        let (word, bit) = (&mut self.0[usize::from(id.0) / 64], 1 << (id.0 % 64));
        *word = if allow { *word | bit } else { *word & !bit };
    }
}

impl Access {
    /// Compiles the permissions of `user`.
    pub fn new(name: Bytes, user: User) -> Self {
        let selectors: Vec<Permissions> = user.all_selectors().map(Permissions::compile).collect();
        let unrestricted = selectors.iter().any(Permissions::is_unrestricted);
        Self { name, user, selectors, unrestricted }
    }

    /// The user of connections to a node that doesn't know the users yet. It has no permissions and can't log
    /// in.
    pub fn nobody() -> Self {
        Self::new(Bytes::from_static(DEFAULT), User::new())
    }

    /// The user's name.
    pub fn name(&self) -> &Bytes {
        &self.name
    }

    /// The user's rules.
    pub fn user(&self) -> &User {
        &self.user
    }

    /// Whether the user may do everything, so that checks can be skipped.
    #[inline]
    pub fn is_unrestricted(&self) -> bool {
        self.unrestricted
    }

    /// Whether the user can log in and change users, and so undo any restriction.
    pub fn can_administer(&self) -> bool {
        let args: &[&[u8]] = &[b"acl", b"setuser", b"default"];
        let has_login = self.user.enabled && (self.user.any_password || !self.user.passwords.is_empty());
        has_login && command::resolve(args).is_ok_and(|spec| self.check(spec, args).is_ok())
    }

    /// Checks a command. A single selector must allow the command with all its keys and channels.
    pub fn check(&self, spec: &Spec, args: &[&[u8]]) -> Result<(), Denied> {
        if self.unrestricted {
            return Ok(());
        }
        let keys = spec.key_refs(args);
        let mut worst = Denied::Command;
        for selector in &self.selectors {
            match selector.check(spec, args, &keys) {
                Ok(()) => {
                    let option = spec.external_key_option(args);
                    let option = option.filter(|_| !self.reads_all_keys(spec, args));
                    return option.map_or(Ok(()), |option| Err(Denied::Option(option)));
                }
                Err(denied) => worst = worst.max(denied),
            }
        }
        Err(worst)
    }

    /// Whether a selector allows this command together with read access to all keys.
    fn reads_all_keys(&self, spec: &Spec, args: &[&[u8]]) -> bool {
        let all = |keys: &KeyPattern| keys.read && keys.pattern == b"*"[..];
        self.selectors.iter().any(|selector| {
            (selector.all_keys || selector.keys.iter().any(all)) && selector.check(spec, args, &[]).is_ok()
        })
    }

    /// Whether one selector allows a command together with reading, and perhaps deleting, every key that
    /// begins with one of `prefixes`.
    pub fn covers_prefixes(&self, spec: &Spec, args: &[&[u8]], prefixes: &[Vec<u8>], deletes: bool) -> bool {
        // A pattern that ends with a wildcard matches whatever is appended to a match.
        let covers = |keys: &KeyPattern, prefix: &[u8]| {
            let is_open =
                keys.pattern.ends_with(b"*") && glob::matches(&keys.pattern, &[prefix, b"\0"].concat());
            keys.read && (keys.write || !deletes) && is_open && glob::matches(&keys.pattern, prefix)
        };
        self.selectors.iter().filter(|selector| selector.check(spec, args, &[]).is_ok()).any(|selector| {
            selector.all_keys
                || prefixes.iter().all(|prefix| selector.keys.iter().any(|keys| covers(keys, prefix)))
        })
    }

    /// Whether the user may subscribe to this channel or pattern.
    pub fn may_subscribe(&self, name: &[u8], is_pattern: bool) -> bool {
        self.selectors.iter().any(|selector| selector.allows_channel(name, is_pattern))
    }
}

impl Permissions {
    fn compile(selector: &Selector) -> Self {
        let mut permissions = Self {
            commands: CommandSet([if selector.all_commands { u64::MAX } else { 0 }; IDS / 64]),
            first_args: Vec::new(),
            all_keys: selector.all_keys,
            keys: selector.keys.clone(),
            all_channels: selector.all_channels,
            channels: selector.channels.clone(),
        };
        for rule in &selector.commands {
            // An unknown name comes from a newer release, and matches no command that this release can run.
            let _ = permissions.add(&rule.target, rule.allow);
        }
        permissions
    }

    fn add(&mut self, what: &str, allow: bool) -> Result<(), RuleError> {
        if let Some(category) = what.strip_prefix('@') {
            let category = Category::parse(category.as_bytes()).ok_or(RuleError::Unknown)?;
            let all = COMMANDS.iter().flat_map(|spec| std::iter::once(spec).chain(spec.subcommands));
            all.filter(|spec| category.has(spec)).for_each(|spec| self.set(spec, allow));
            return Ok(());
        }
        if let Some(spec) = lookup_full(what.as_bytes()) {
            self.set(spec, allow);
            return Ok(());
        }
        let (name, word) = what.split_once('|').ok_or(RuleError::Unknown)?;
        let spec = lookup_full(name.as_bytes()).filter(|spec| spec.subcommands.is_empty());
        self.first_args.push((spec.ok_or(RuleError::Unknown)?.id, word.as_bytes().into()));
        Ok(())
    }

    /// Allows or forbids a command, including its subcommands and any first argument.
    fn set(&mut self, spec: &Spec, allow: bool) {
        for spec in std::iter::once(spec).chain(spec.subcommands) {
            self.commands.set(spec.id, allow);
            self.first_args.retain(|(id, _)| *id != spec.id);
        }
    }

    /// Whether the selector allows everything, including commands of future releases.
    fn is_unrestricted(&self) -> bool {
        self.all_keys && self.all_channels && self.commands.0.iter().all(|word| *word == u64::MAX)
    }

    fn check(&self, spec: &Spec, args: &[&[u8]], keys: &[KeyRef]) -> Result<(), Denied> {
        let by_first_arg = |(id, word): &(CommandId, Box<[u8]>)| {
            *id == spec.id && args.get(1).is_some_and(|first| first.eq_ignore_ascii_case(word))
        };
        let allowed = self.commands.has(spec.id)
            || spec.flags.has(Flags::NO_AUTH)
            || self.first_args.iter().any(by_first_arg);
        if !allowed {
            return Err(Denied::Command);
        }
        if !self.all_keys
            && let Some(place) = keys.iter().find(|place| !self.allows_key(args[place.index], place.flags))
        {
            return Err(Denied::Key(place.index));
        }
        if !self.all_channels
            && spec.group == Group::PubSub
            && let Some(denied) = self.denied_channel(spec, args)
        {
            return Err(Denied::Channel(denied));
        }
        Ok(())
    }

    fn allows_key(&self, key: &[u8], flags: KeyFlags) -> bool {
        let reads = flags.has(KeyFlags::ACCESS);
        let writes = [KeyFlags::INSERT, KeyFlags::DELETE, KeyFlags::UPDATE].iter().any(|f| flags.has(*f));
        self.keys
            .iter()
            .any(|keys| (keys.read || !reads) && (keys.write || !writes) && glob::matches(&keys.pattern, key))
    }

    /// The argument index of the first channel that isn't allowed.
    fn denied_channel(&self, spec: &Spec, args: &[&[u8]]) -> Option<usize> {
        let (count, is_pattern) = match spec.id {
            id::PUBLISH | id::SPUBLISH => (1, false),
            id::SUBSCRIBE | id::SSUBSCRIBE => (usize::MAX, false),
            id::PSUBSCRIBE => (usize::MAX, true),
            // Unsubscribing is always allowed, and PUBSUB reveals no messages.
            _ => return None,
        };
        let channels = args.iter().enumerate().skip(1).take(count);
        channels.into_iter().find(|(_, name)| !self.allows_channel(name, is_pattern)).map(|(at, _)| at)
    }

    /// A subscription pattern must match an allowed pattern literally; containment between patterns isn't
    /// checked.
    fn allows_channel(&self, name: &[u8], is_pattern: bool) -> bool {
        let allows = |pattern: &Bytes| match is_pattern {
            true => pattern == name,
            false => glob::matches(pattern, name),
        };
        self.all_channels || self.channels.iter().any(allows)
    }
}
