//! ACL users: their passwords and permissions. Users are cluster-wide and stored in the catalog. Each node
//! compiles them into an `Access`, so that checking a command is cheap.
//!
//! A user is stored as its rules, not as the commands that the rules match, so a release with more commands
//! can read the same rules. For the same reason `User::apply_all` knows no command names: it must give the
//! same state on every release. Names are validated once, in `Rule::parse`. Only digests of passwords are
//! stored, logged or shown.

use bytes::Bytes;
use password::PasswordDigest;
use rules::KeyPattern;

pub(crate) mod changes;
mod codec;
pub mod password;
pub mod permissions;
pub mod rules;
#[cfg(test)]
mod tests;

/// The name of the default user, which always exists. A connection has this user until it authenticates.
pub const DEFAULT: &[u8] = b"default";

/// How many users there may be.
pub(crate) const USERS_MAX: usize = 10_000;

/// How long a user's name may be, in bytes.
pub(crate) const NAME_BYTES_MAX: usize = 512;

/// How many bytes a user's rules and digests may take, as snapshots write them.
pub(crate) const USER_BYTES_MAX: usize = 32 << 10;

/// An ACL user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    /// Whether the user may log in.
    pub enabled: bool,
    /// Whether any password is accepted (`nopass`).
    pub any_password: bool,
    /// The `sanitize-payload` flag. Only stored, as in Redis: RESTORE always validates its input.
    pub sanitizes: bool,
    /// The accepted passwords, in the order in which they were added.
    pub passwords: Vec<PasswordDigest>,
    /// The root selector.
    pub root: Selector,
    /// Additional selectors. A command is allowed if any one selector allows all of it.
    pub selectors: Vec<Selector>,
}

/// Commands together with the keys and channels on which they are allowed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Selector {
    /// Whether commands that no rule names are allowed.
    pub all_commands: bool,
    /// Exceptions to `all_commands`; later rules win.
    pub commands: Vec<CommandRule>,
    /// Whether all keys are allowed; then there are no patterns.
    pub all_keys: bool,
    /// The keys that are allowed.
    pub keys: Vec<KeyPattern>,
    /// Whether all channels are allowed; then there are no patterns.
    pub all_channels: bool,
    /// The channels that are allowed.
    pub channels: Vec<Bytes>,
}

/// Allows or forbids commands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommandRule {
    /// Whether the rule allows the commands, or forbids them.
    pub allow: bool,
    /// The commands, in lowercase: `@category`, `command`, `container|subcommand` or `command|first-arg`.
    pub target: Box<str>,
}

impl User {
    /// A new user: disabled, and without permissions.
    pub fn new() -> Self {
        Self {
            enabled: false,
            any_password: false,
            sanitizes: true,
            passwords: Vec::new(),
            root: Selector::default(),
            selectors: Vec::new(),
        }
    }

    /// The default user of a new cluster: no password, all permissions.
    pub fn unrestricted() -> Self {
        let root = Selector { all_commands: true, all_keys: true, all_channels: true, ..Selector::default() };
        Self { enabled: true, any_password: true, root, ..Self::new() }
    }

    /// Whether the user can log in without a password.
    pub fn is_open(&self) -> bool {
        self.enabled && self.any_password
    }

    /// Whether the user can log in with this password. Takes the same time whichever password matches, if
    /// any.
    pub fn accepts(&self, password: &[u8]) -> bool {
        self.accepts_digest(&PasswordDigest::of(password))
    }

    /// Whether the user can log in with the password that has this digest.
    pub fn accepts_digest(&self, given: &PasswordDigest) -> bool {
        let right = self.passwords.iter().fold(false, |right, known| right | known.equals(given));
        self.enabled && (self.any_password || right)
    }

    /// The selectors, the root first.
    pub(crate) fn all_selectors(&self) -> impl Iterator<Item = &Selector> {
        std::iter::once(&self.root).chain(&self.selectors)
    }

    /// The user's flags, as ACL GETUSER shows them.
    pub fn flags(&self) -> impl Iterator<Item = &'static str> + Clone {
        [
            (self.enabled, "on"),
            (!self.enabled, "off"),
            (self.any_password, "nopass"),
            (!self.sanitizes, "skip-sanitize-payload"),
            (self.sanitizes, "sanitize-payload"),
        ]
        .into_iter()
        .filter_map(|(set, flag)| set.then_some(flag))
    }

    /// All the user's rules, as ACL LIST shows them. Applied to a new user, the rules recreate this user.
    pub fn describe(&self) -> Vec<u8> {
        let mut text = Vec::new();
        for flag in self.flags() {
            text.extend_from_slice(flag.as_bytes());
            text.push(b' ');
        }
        for password in &self.passwords {
            text.push(b'#');
            text.extend_from_slice(password.hex().as_bytes());
            text.push(b' ');
        }
        text.extend(self.root.describe());
        for selector in &self.selectors {
            text.extend_from_slice(b" (");
            text.extend(selector.describe());
            text.push(b')');
        }
        text
    }
}

impl Default for User {
    fn default() -> Self {
        Self::new()
    }
}

impl Selector {
    /// The selector's rules, as ACL LIST shows them.
    pub fn describe(&self) -> Vec<u8> {
        let mut text = self.describe_keys();
        if !text.is_empty() {
            text.push(b' ');
        }
        if !self.all_channels {
            text.extend_from_slice(b"resetchannels ");
        }
        let channels = self.describe_channels();
        if !channels.is_empty() {
            text.extend(channels);
            text.push(b' ');
        }
        text.extend_from_slice(self.describe_commands().as_bytes());
        text
    }

    /// The selector's command rules.
    pub fn describe_commands(&self) -> String {
        let mut text = if self.all_commands { "+@all" } else { "-@all" }.to_string();
        for rule in &self.commands {
            text.push_str(if rule.allow { " +" } else { " -" });
            text.push_str(&rule.target);
        }
        text
    }

    /// The selector's key rules; empty if no key is allowed.
    pub fn describe_keys(&self) -> Vec<u8> {
        if self.all_keys {
            return b"~*".to_vec();
        }
        self.keys.iter().map(KeyPattern::describe).collect::<Vec<_>>().join(&b' ')
    }

    /// The selector's channel rules; empty if no channel is allowed.
    pub fn describe_channels(&self) -> Vec<u8> {
        if self.all_channels {
            return b"&*".to_vec();
        }
        self.channels.iter().map(|pattern| [b"&", &pattern[..]].concat()).collect::<Vec<_>>().join(&b' ')
    }
}
