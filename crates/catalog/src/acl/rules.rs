//! The rules of ACL SETUSER: parsing them, and applying them to a user.

use super::{CommandRule, Selector, User};
use crate::acl::password::PasswordDigest;
use bytes::Bytes;
use command::categories::Category;
use command::table::lookup_full;
use std::fmt;

/// One parsed and validated rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Rule {
    /// `on`: enables the user.
    On,
    /// `off`: disables new logins. Authenticated connections stay.
    Off,
    /// `nopass`: accepts any password.
    AnyPassword,
    /// `resetpass`: accepts no password.
    ResetPasswords,
    /// `sanitize-payload`, `skip-sanitize-payload`.
    Sanitize(bool),
    /// `>password`, `#digest`: adds a password.
    AddPassword(PasswordDigest),
    /// `<password`, `!digest`: removes a password.
    RemovePassword(PasswordDigest),
    /// `(rules)`: adds a selector.
    AddSelector(Selector),
    /// `clearselectors`: removes all selectors but the root.
    ClearSelectors,
    /// `reset`: returns to the state of a new user.
    Reset,
    /// A rule for the root selector.
    Root(SelectorRule),
}

/// One rule about commands, keys or channels.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SelectorRule {
    /// `allcommands`, `+@all`.
    AllCommands,
    /// `nocommands`, `-@all`.
    NoCommands,
    /// `+…`, `-…`.
    Command(CommandRule),
    /// `allkeys`, `~*`.
    AllKeys,
    /// `resetkeys`.
    ResetKeys,
    /// `~pattern`, `%RW~pattern`.
    Keys(KeyPattern),
    /// `allchannels`, `&*`.
    AllChannels,
    /// `resetchannels`.
    ResetChannels,
    /// `&pattern`.
    Channels(Bytes),
}

/// A key pattern with its permissions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyPattern {
    /// Whether matching keys may be read.
    pub read: bool,
    /// Whether matching keys may be written.
    pub write: bool,
    /// A glob pattern.
    pub pattern: Bytes,
}

/// The reason why a rule is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RuleError {
    /// The rule names an unknown command or category.
    Unknown,
    /// The rule is malformed.
    Syntax,
    /// The rule adds a key pattern although all keys are allowed.
    KeysAfterAll,
    /// The rule adds a channel pattern although all channels are allowed.
    ChannelsAfterAll,
    /// The rule removes a password that the user doesn't have.
    NoSuchPassword,
    /// The rule's password digest is malformed.
    BadDigest,
    /// The rule restricts a subcommand to a first argument.
    FirstArgOfSubcommand,
    /// The rule restricts the user to some databases, which only Valkey supports.
    Databases,
}

impl RuleError {
    /// The error's message, in Redis's wording where Redis has the same error.
    pub const fn text(self) -> &'static str {
        match self {
            RuleError::Unknown => "Unknown command or category name in ACL",
            RuleError::Syntax => "Syntax error",
            RuleError::KeysAfterAll => {
                "Adding a pattern after the * pattern (or the 'allkeys' flag) is not valid and does not have any effect. \
                 Try 'resetkeys' to start with an empty list of patterns"
            }
            RuleError::ChannelsAfterAll => {
                "Adding a pattern after the * pattern (or the 'allchannels' flag) is not valid and does not have any \
                 effect. Try 'resetchannels' to start with an empty list of channels"
            }
            RuleError::NoSuchPassword => "The password you are trying to remove from the user does not exist",
            RuleError::BadDigest => {
                "The password hash must be exactly 64 characters and contain only lowercase hexadecimal characters"
            }
            RuleError::FirstArgOfSubcommand => "Allowing first-arg of a subcommand is not supported",
            RuleError::Databases => "Syntax error: a user can't be restricted to some databases",
        }
    }
}

/// Parses the arguments of ACL SETUSER after the user name. The error is the reply text without its code.
pub fn parse_all(args: &[&[u8]]) -> Result<Vec<Rule>, String> {
    let mut rules = Vec::new();
    for arg in join_selectors(args)? {
        if has_effect(&arg) {
            rules.push(Rule::parse(&arg).map_err(|error| error_text(&arg, error))?);
        }
    }
    Ok(rules)
}

/// Redis's error message for an invalid rule.
pub fn error_text(rule: &[u8], error: RuleError) -> String {
    format!("Error in ACL SETUSER modifier '{}': {}", String::from_utf8_lossy(rule), error.text())
}

/// Whether an argument of ACL SETUSER is logged as a rule. An empty argument is ignored, as in Redis.
/// Valkey's `alldbs` is ignored too, because every user has all databases here.
fn has_effect(arg: &[u8]) -> bool {
    !arg.is_empty() && !arg.eq_ignore_ascii_case(b"alldbs")
}

/// Joins selectors that span several arguments, such as `(~key` and `+get)`.
fn join_selectors(args: &[&[u8]]) -> Result<Vec<Vec<u8>>, String> {
    let mut joined: Vec<Vec<u8>> = Vec::new();
    let mut open: Option<&[u8]> = None;
    for arg in args {
        match (open, joined.last_mut()) {
            (Some(_), Some(selector)) => {
                selector.push(b' ');
                selector.extend_from_slice(arg);
            }
            _ => joined.push(arg.to_vec()),
        }
        let ends = arg.last() == Some(&b')');
        open = match open {
            None if arg.first() == Some(&b'(') && !ends => Some(arg),
            Some(_) if ends => None,
            open => open,
        };
    }
    match open {
        None => Ok(joined),
        Some(arg) => Err(format!(
            "Unmatched parenthesis in acl selector starting at '{}'.",
            String::from_utf8_lossy(arg)
        )),
    }
}

impl Rule {
    /// Parses a rule. Command names are validated here, and nowhere else.
    pub fn parse(arg: &[u8]) -> Result<Self, RuleError> {
        let digest = |hex| PasswordDigest::from_hex(hex).ok_or(RuleError::BadDigest);
        Ok(match (arg.to_ascii_lowercase().as_slice(), arg) {
            (b"on", _) => Rule::On,
            (b"off", _) => Rule::Off,
            (b"nopass", _) => Rule::AnyPassword,
            (b"resetpass", _) => Rule::ResetPasswords,
            (b"sanitize-payload", _) => Rule::Sanitize(true),
            (b"skip-sanitize-payload", _) => Rule::Sanitize(false),
            (b"clearselectors", _) => Rule::ClearSelectors,
            (b"reset", _) => Rule::Reset,
            (_, [b'>', password @ ..]) => Rule::AddPassword(PasswordDigest::of(password)),
            (_, [b'<', password @ ..]) => Rule::RemovePassword(PasswordDigest::of(password)),
            (_, [b'#', hex @ ..]) => Rule::AddPassword(digest(hex)?),
            (_, [b'!', hex @ ..]) => Rule::RemovePassword(digest(hex)?),
            (_, [b'(', inside @ .., b')']) => {
                let mut selector = Selector::default();
                for arg in inside.split(u8::is_ascii_whitespace).filter(|arg| has_effect(arg)) {
                    selector.apply(&SelectorRule::parse(arg)?)?;
                }
                Rule::AddSelector(selector)
            }
            _ => Rule::Root(SelectorRule::parse(arg)?),
        })
    }
}

impl SelectorRule {
    fn parse(arg: &[u8]) -> Result<Self, RuleError> {
        Ok(match (arg.to_ascii_lowercase().as_slice(), arg) {
            (b"allcommands" | b"+@all", _) => SelectorRule::AllCommands,
            (b"nocommands" | b"-@all", _) => SelectorRule::NoCommands,
            (b"allkeys" | b"~*", _) => SelectorRule::AllKeys,
            (b"resetkeys", _) => SelectorRule::ResetKeys,
            (b"allchannels" | b"&*", _) => SelectorRule::AllChannels,
            (b"resetchannels", _) => SelectorRule::ResetChannels,
            (b"resetdbs" | [b'd', b'b', b'=', ..], _) => return Err(RuleError::Databases),
            (_, [b'~' | b'%', ..]) => SelectorRule::Keys(KeyPattern::parse(arg)?),
            (_, [b'&', pattern @ ..]) => {
                SelectorRule::Channels(Bytes::copy_from_slice(without_spaces(pattern)?))
            }
            ([sign @ (b'+' | b'-'), target @ ..], _) => {
                let allow = *sign == b'+';
                check_command(target, allow)?;
                let target = std::str::from_utf8(target).map_err(|_| RuleError::Unknown)?.into();
                SelectorRule::Command(CommandRule { allow, target })
            }
            _ => return Err(RuleError::Syntax),
        })
    }

    fn describe(&self) -> Vec<u8> {
        match self {
            SelectorRule::AllCommands => b"+@all".to_vec(),
            SelectorRule::NoCommands => b"-@all".to_vec(),
            SelectorRule::Command(rule) => {
                format!("{}{}", if rule.allow { '+' } else { '-' }, rule.target).into_bytes()
            }
            SelectorRule::AllKeys => b"~*".to_vec(),
            SelectorRule::ResetKeys => b"resetkeys".to_vec(),
            SelectorRule::Keys(keys) => keys.describe(),
            SelectorRule::AllChannels => b"&*".to_vec(),
            SelectorRule::ResetChannels => b"resetchannels".to_vec(),
            SelectorRule::Channels(pattern) => [b"&", &pattern[..]].concat(),
        }
    }
}

/// Checks that the command or category exists, here or in Redis.
fn check_command(target: &[u8], allow: bool) -> Result<(), RuleError> {
    /// Looks up a command and returns whether it has subcommands.
    fn known(name: &[u8]) -> Result<bool, RuleError> {
        match lookup_full(name) {
            Some(spec) => Ok(!spec.subcommands.is_empty()),
            None => Err(RuleError::Unknown),
        }
    }
    if let [b'@', category @ ..] = target {
        return Category::parse(category).map(|_| ()).ok_or(RuleError::Unknown);
    }
    // Only an allowing rule can name a first argument.
    let bar = target.iter().rposition(|byte| *byte == b'|').filter(|_| allow);
    let Some(bar) = bar else { return known(target).map(|_| ()) };
    let (name, arg) = (&target[..bar], &target[bar + 1..]);
    let has_subcommands = known(name)?;
    if name.contains(&b'|') {
        Err(RuleError::FirstArgOfSubcommand)
    } else if arg.is_empty() {
        Err(RuleError::Syntax)
    } else if !has_subcommands {
        // The rule must remain a single word in ACL LIST.
        without_spaces(arg).map(|_| ())
    } else {
        known(target).map(|_| ())
    }
}

fn without_spaces(pattern: &[u8]) -> Result<&[u8], RuleError> {
    let space = |byte: &u8| byte.is_ascii_whitespace() || *byte == 0x0b || *byte == 0;
    if pattern.iter().any(space) { Err(RuleError::Syntax) } else { Ok(pattern) }
}

impl KeyPattern {
    /// Parses `~pattern`, optionally preceded by `%R`, `%W` or `%RW`.
    fn parse(arg: &[u8]) -> Result<Self, RuleError> {
        let tilde = arg.iter().position(|byte| *byte == b'~').ok_or(RuleError::Syntax)?;
        let (read, write) = match arg[..tilde].to_ascii_uppercase().as_slice() {
            b"" | b"%RW" | b"%WR" => (true, true),
            b"%R" => (true, false),
            b"%W" => (false, true),
            _ => return Err(RuleError::Syntax),
        };
        let pattern = Bytes::copy_from_slice(without_spaces(&arg[tilde + 1..])?);
        Ok(Self { read, write, pattern })
    }

    /// The pattern in rule syntax.
    pub fn describe(&self) -> Vec<u8> {
        let rights: &[u8] = match (self.read, self.write) {
            (true, false) => b"%R~",
            (false, true) => b"%W~",
            // Not `~*`, which means `allkeys` and can't be followed by more patterns.
            _ if self.pattern == b"*"[..] => b"%RW~",
            _ => b"~",
        };
        [rights, &self.pattern].concat()
    }
}

impl User {
    /// Applies all rules atomically. The error names the rule that failed, and why.
    pub fn apply_all(&mut self, rules: &[Rule]) -> Result<(), String> {
        let mut changed = self.clone();
        for rule in rules {
            changed.apply(rule).map_err(|error| error_text(rule.to_string().as_bytes(), error))?;
        }
        *self = changed;
        Ok(())
    }

    fn apply(&mut self, rule: &Rule) -> Result<(), RuleError> {
        match rule {
            Rule::On => self.enabled = true,
            Rule::Off => self.enabled = false,
            Rule::AnyPassword => {
                self.any_password = true;
                self.passwords.clear();
            }
            Rule::ResetPasswords => {
                self.any_password = false;
                self.passwords.clear();
            }
            Rule::Sanitize(sanitizes) => self.sanitizes = *sanitizes,
            Rule::AddPassword(digest) => {
                self.any_password = false;
                if !self.passwords.contains(digest) {
                    self.passwords.push(*digest);
                }
            }
            Rule::RemovePassword(digest) => {
                let at = self.passwords.iter().position(|known| known == digest);
                self.passwords.remove(at.ok_or(RuleError::NoSuchPassword)?);
            }
            Rule::AddSelector(selector) => self.selectors.push(selector.clone()),
            Rule::ClearSelectors => self.selectors.clear(),
            Rule::Reset => *self = User::new(),
            Rule::Root(rule) => self.root.apply(rule)?,
        }
        Ok(())
    }
}

impl Selector {
    fn apply(&mut self, rule: &SelectorRule) -> Result<(), RuleError> {
        match rule {
            SelectorRule::AllCommands | SelectorRule::NoCommands => {
                self.all_commands = *rule == SelectorRule::AllCommands;
                self.commands.clear();
            }
            SelectorRule::Command(rule) => {
                // The new rule overrides earlier rules for the same command or its subcommands.
                self.commands.retain(|earlier| {
                    let rest = earlier.target.strip_prefix(&*rule.target);
                    !rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('|'))
                });
                self.commands.push(rule.clone());
            }
            SelectorRule::AllKeys => {
                self.all_keys = true;
                self.keys.clear();
            }
            SelectorRule::ResetKeys => {
                self.all_keys = false;
                self.keys.clear();
            }
            SelectorRule::Keys(_) if self.all_keys => return Err(RuleError::KeysAfterAll),
            SelectorRule::Keys(added) => {
                match self.keys.iter_mut().find(|known| known.pattern == added.pattern) {
                    Some(known) => {
                        known.read |= added.read;
                        known.write |= added.write;
                    }
                    None => self.keys.push(added.clone()),
                }
            }
            SelectorRule::AllChannels => {
                self.all_channels = true;
                self.channels.clear();
            }
            SelectorRule::ResetChannels => {
                self.all_channels = false;
                self.channels.clear();
            }
            SelectorRule::Channels(_) if self.all_channels => return Err(RuleError::ChannelsAfterAll),
            SelectorRule::Channels(pattern) => {
                if !self.channels.contains(pattern) {
                    self.channels.push(pattern.clone());
                }
            }
        }
        Ok(())
    }
}

impl fmt::Display for Rule {
    /// The rule in ACL syntax, for messages. Passwords appear as digests.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match self {
            Rule::On => b"on".to_vec(),
            Rule::Off => b"off".to_vec(),
            Rule::AnyPassword => b"nopass".to_vec(),
            Rule::ResetPasswords => b"resetpass".to_vec(),
            Rule::Sanitize(true) => b"sanitize-payload".to_vec(),
            Rule::Sanitize(false) => b"skip-sanitize-payload".to_vec(),
            Rule::AddPassword(digest) => format!("#{}", digest.hex()).into_bytes(),
            Rule::RemovePassword(digest) => format!("!{}", digest.hex()).into_bytes(),
            Rule::AddSelector(selector) => [b"(", &selector.describe()[..], b")"].concat(),
            Rule::ClearSelectors => b"clearselectors".to_vec(),
            Rule::Reset => b"reset".to_vec(),
            Rule::Root(rule) => rule.describe(),
        };
        f.write_str(&String::from_utf8_lossy(&text))
    }
}
