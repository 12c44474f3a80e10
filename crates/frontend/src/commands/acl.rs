//! The ACL command: the cluster's users and permissions, and this node's ACL log.

use super::{CommandResult, is, lossy};
use crate::args::require_number;
use crate::auth::Users;
use crate::auth::log::{AccessLog, Entry};
use crate::catalog_change::{CatalogChanger, CatalogChanges};
use crate::connection::Connections;
use crate::connection::reply::Reply;
use crate::diagnostics::slowlog::SlowLog;
use base::UnixMillis;
use bytes::Bytes;
use catalog::acl::{DEFAULT, Selector, rules};
use catalog::command::CatalogCommand;
use command::categories::{Category, NAMES};
use command::table::COMMANDS;
use command::{Error, Spec};
use env::Env;
use env::request::ConnectionId;
use multiraft::MultiRaft;
use resp::Writer;
use sha2::{Digest, Sha256};

/// The default and the maximum number of bits for ACL GENPASS.
const PASSWORD_BITS: i64 = 256;

const PASSWORD_BITS_MAX: i64 = 4096;

/// The default number of entries for ACL LOG.
const LOG_COUNT_DEFAULT: i64 = 10;

const NO_ACL_FILE: &str = "ERR This Redis instance is not configured to use an ACL file: users live in the cluster, where ACL SETUSER \
    changes them durably and on every node, so there is nothing to load";

/// A handle that runs the ACL command. It changes users only through the catalog.
#[derive(Debug)]
pub(crate) struct AclCommands<'a> {
    pub(crate) acl_log: &'a mut AccessLog,
    pub(crate) users: &'a Users,
    pub(crate) catalog_changes: &'a mut CatalogChanges,
    pub(crate) slow_log: &'a mut SlowLog,
    pub(crate) connections: &'a mut Connections,
    pub(crate) env: &'a mut Env,
    pub(crate) raft: &'a mut MultiRaft,
}

impl AclCommands<'_> {
    pub(super) fn run(
        &mut self,
        connection: ConnectionId,
        spec: &'static Spec,
        args: &[&[u8]],
    ) -> CommandResult {
        match (spec.short_name(), &args[2..]) {
            ("whoami", _) => {
                let Some(client) = self.connections.get(connection) else { return Ok(()) };
                let name = client.user().name().clone();
                self.reply(connection).with(|reply| reply.bulk(&name));
            }
            ("users", _) => {
                let names: Vec<Bytes> = self.users.iter().map(|user| user.name().clone()).collect();
                self.reply(connection).strings(&names);
            }
            ("list", _) => {
                let lines = self
                    .users
                    .iter()
                    .map(|access| [b"user ", &access.name()[..], b" ", &access.user().describe()].concat());
                let lines: Vec<Vec<u8>> = lines.collect();
                self.reply(connection).strings(&lines);
            }
            ("getuser", [name]) => self.get_user(connection, name),
            ("setuser", [name, rules @ ..]) => return self.set_user(connection, name, rules, args),
            ("deluser", names) => return self.delete_users(connection, names, args),
            ("cat", []) => self.reply(connection).strings(&NAMES),
            ("cat", [category]) => return self.list_category(connection, category),
            ("dryrun", [name, args @ ..]) => return self.dry_run(connection, name, args),
            ("genpass", []) => self.generate_password(connection, PASSWORD_BITS),
            ("genpass", [bits]) => {
                let bits = require_number::<i64>(bits)?;
                if !(1..=PASSWORD_BITS_MAX).contains(&bits) {
                    return Err("ERR ACL GENPASS argument must be the number of bits for the output password, a positive \
                                number up to 4096"
                        .into());
                }
                self.generate_password(connection, bits);
            }
            ("log", []) => self.reply_acl_log(connection, LOG_COUNT_DEFAULT),
            ("log", [reset]) if is(reset, "reset") => {
                self.acl_log.clear();
                return self.reply(connection).ok();
            }
            ("log", [count]) => {
                let count = require_number::<i64>(count)?;
                self.reply_acl_log(connection, count);
            }
            // Any visible user is already durable on a quorum.
            ("save", _) => return self.reply(connection).ok(),
            ("load", _) => return Err(NO_ACL_FILE.into()),
            ("help", _) => return self.reply(connection).help("acl"),
            _ => {
                return Err(format!(
                    "ERR unknown subcommand or wrong number of arguments for '{}'. Try ACL HELP.",
                    lossy(args[1])
                )
                .into());
            }
        }
        Ok(())
    }

    fn get_user(&mut self, connection: ConnectionId, name: &[u8]) {
        let Some(access) = self.users.get(name).cloned() else {
            return self.reply(connection).with(|reply| reply.null());
        };
        let user = access.user();
        self.reply(connection).with(|reply| {
            reply.map(6);
            reply.text("flags");
            reply.set(user.flags().count());
            user.flags().for_each(|flag| reply.text(flag));
            reply.text("passwords");
            reply.array(user.passwords.len());
            user.passwords.iter().for_each(|password| reply.text(&password.hex()));
            describe_selector(&user.root, reply);
            reply.text("selectors");
            reply.array(user.selectors.len());
            for selector in &user.selectors {
                reply.map(3);
                describe_selector(selector, reply);
            }
        });
    }

    fn set_user(
        &mut self,
        connection: ConnectionId,
        name: &[u8],
        rules: &[&[u8]],
        args: &[&[u8]],
    ) -> CommandResult {
        let spaces = |byte: &u8| byte.is_ascii_whitespace() || *byte == 0x0b || *byte == 0;
        if name.iter().any(spaces) {
            return Err("ERR Usernames can't contain spaces or null characters".into());
        }
        let rules = rules::parse_all(rules).map_err(|error| format!("ERR {error}"))?;
        let command = CatalogCommand::SetUser { name: Bytes::copy_from_slice(name), rules };
        self.changer().propose(connection, args, &command);
        Ok(())
    }

    fn delete_users(&mut self, connection: ConnectionId, names: &[&[u8]], args: &[&[u8]]) -> CommandResult {
        if names.contains(&DEFAULT) {
            return Err("ERR The 'default' user cannot be removed".into());
        }
        let names = names.iter().map(|name| Bytes::copy_from_slice(name)).collect();
        if base::bug!(self.env.config().bugs.deluser_replies_early) {
            self.changer().submit(env::request::Waiter::None, &CatalogCommand::DeleteUsers { names });
            self.reply(connection).with(|reply| reply.count(1));
            return Ok(());
        }
        self.changer().propose(connection, args, &CatalogCommand::DeleteUsers { names });
        Ok(())
    }

    fn list_category(&mut self, connection: ConnectionId, name: &[u8]) -> CommandResult {
        let category =
            Category::parse(name).ok_or_else(|| format!("ERR Unknown category '{}'", lossy(name)))?;
        let all = COMMANDS.iter().flat_map(|spec| std::iter::once(spec).chain(spec.subcommands));
        let found: Vec<&str> = all.filter(|spec| category.has(spec)).map(|spec| spec.name).collect();
        self.reply(connection).strings(&found);
        Ok(())
    }

    fn dry_run(&mut self, connection: ConnectionId, name: &[u8], args: &[&[u8]]) -> CommandResult {
        let user = self.users.get(name);
        let user = user.ok_or_else(|| format!("ERR User '{}' not found", lossy(name)))?;
        let spec = match command::resolve(args) {
            Ok(spec) => spec,
            Err(Error::Arity(name)) => return Err(Error::Arity(name).text().into_owned().into()),
            Err(_) => return Err(format!("ERR Command '{}' not found", lossy(args[0])).into()),
        };
        let result = user.check(spec, args).map_err(|denied| denied.text_for_dry_run(spec, args));
        self.reply(connection).with(|reply| match result {
            Ok(()) => reply.ok(),
            Err(why) => reply.text(&why),
        });
        Ok(())
    }

    /// ACL GENPASS. The password is a SHA-256 hash of the cluster's secret key, this node's incarnation, the
    /// time, and output of the RNG, which the system seeded at startup.
    fn generate_password(&mut self, connection: ConnectionId, bits: i64) {
        let secret = self.raft.catalog().map(|meta| meta.hash_key()).unwrap_or_default();
        let mut digits = String::new();
        let length = (bits as usize).div_ceil(4);
        while digits.len() < length {
            let mut hash = Sha256::new_with_prefix(b"ACL GENPASS");
            let random = [self.env.rng().next_u64(), self.env.rng().next_u64()];
            for number in
                secret.into_iter().chain([self.env.session().incarnation, self.env.wall().0]).chain(random)
            {
                hash.update(number.to_le_bytes());
            }
            digits.extend(hash.finalize().iter().map(|byte| format!("{byte:02x}")));
        }
        digits.truncate(length);
        self.reply(connection).with(|reply| reply.text(&digits));
    }

    fn reply_acl_log(&mut self, connection: ConnectionId, count: i64) {
        let count = usize::try_from(count).unwrap_or(0).min(self.acl_log.entries().len());
        let now = self.env.wall();
        let entries: Vec<Entry> = self.acl_log.entries().take(count).cloned().collect();
        self.reply(connection).with(|reply| {
            reply.array(entries.len());
            entries.iter().for_each(|entry| describe_entry(entry, now, reply));
        });
    }

    fn changer(&mut self) -> CatalogChanger<'_> {
        let Self { catalog_changes, slow_log, connections, env, raft, .. } = self;
        CatalogChanger { catalog_changes, slow_log, connections, env, raft }
    }

    fn reply(&mut self, connection: ConnectionId) -> Reply<'_> {
        Reply { connection, connections: self.connections, env: self.env, raft: self.raft }
    }
}

fn describe_selector(selector: &Selector, reply: &mut Writer<'_>) {
    reply.text("commands");
    reply.text(&selector.describe_commands());
    reply.text("keys");
    reply.bulk(&selector.describe_keys());
    reply.text("channels");
    reply.bulk(&selector.describe_channels());
}

fn describe_entry(entry: &Entry, now: UnixMillis, reply: &mut Writer<'_>) {
    reply.map(10);
    reply.text("count");
    reply.count(entry.count);
    for (field, value) in [
        ("reason", entry.denial.reason.name().as_bytes()),
        ("context", entry.denial.context.name().as_bytes()),
        ("object", &entry.denial.object),
        ("username", &entry.denial.user),
    ] {
        reply.text(field);
        reply.bulk(value);
    }
    reply.text("age-seconds");
    reply.double(now.0.saturating_sub(entry.updated.0) as f64 / 1000.0);
    reply.text("client-info");
    reply.text(entry.client.trim_end());
    for (field, value) in [
        ("entry-id", entry.id),
        ("timestamp-created", entry.created.0),
        ("timestamp-last-updated", entry.updated.0),
    ] {
        reply.text(field);
        reply.count(value);
    }
}
