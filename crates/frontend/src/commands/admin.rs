//! Redis's administration commands: SAVE, SHUTDOWN, REPLICAOF, ROLE, MODULE and related ones.

use super::{CommandResult, is, syntax};
use crate::diagnostics::inspector::Extent;
use crate::frontend::Frontend;
use base::{NodeId, ReplicaId};
use bytes::Bytes;
use catalog::Catalog;
use catalog::command::CatalogCommand;
use command::Spec;
use env::Env;
use env::request::ConnectionId;
use multiraft::MultiRaft;

/// The status reply to BGSAVE.
const SAVED: &str = "every acknowledged write is on disk already, nothing is left to save; \
                     'sihai export' writes an RDB file";

impl Frontend<'_> {
    pub(super) fn admin_command(
        &mut self,
        connection: ConnectionId,
        spec: &'static Spec,
        args: &[&[u8]],
    ) -> CommandResult {
        match (spec.name, &args[1..]) {
            ("save", _) => {
                self.reset_changes();
                self.reply(connection).ok()
            }
            ("bgsave", [option]) if is(option, "cancel") => {
                Err("ERR Background saving is currently not in progress or scheduled".into())
            }
            ("bgsave", [option]) if !is(option, "schedule") => Err(syntax()),
            ("bgsave", [] | [_]) => {
                self.reset_changes();
                self.reply(connection).status(SAVED)
            }
            ("bgsave", _) => Err(syntax()),
            ("bgrewriteaof", _) => {
                self.reply(connection).status("the log is shortened by itself, nothing is left to rewrite")
            }
            ("lastsave", _) => {
                let now = self.env.wall().0 / 1000;
                self.reply(connection).with(|reply| reply.count(now));
                Ok(())
            }
            ("role", _) if self.connections.port_of(connection) == status::sentinel::Port::Sentinel => {
                let names = self.state.sentinel.names(self.raft);
                self.reply(connection).with(|reply| status::sentinel::role_of_sentinel(&names, reply));
                Ok(())
            }
            ("role", _) => {
                let status = self.inspector().status_for(connection, Extent::All);
                self.reply(connection).with(|reply| status::sentinel::role(&status, reply));
                Ok(())
            }
            ("replicaof" | "slaveof", [host, port]) if is(host, "no") && is(port, "one") => self.reply(connection).ok(),
            ("replicaof" | "slaveof", _) => Err("ERR a node of Sihai follows no other server: copy its data with \
                 'sihai import --from redis://HOST:PORT', or join a cluster with 'sihai serve --join HOST:PEERPORT'"
                .into()),
            ("failover", _) => {
                Err("ERR leaders change by themselves, shard by shard; SHUTDOWN transfers this node's leaderships".into())
            }
            ("shutdown", _) => self.shutdown_command(connection, args),
            ("module|list", _) => {
                self.reply(connection).with(status::format::write_modules);
                Ok(())
            }
            ("module|help", _) => self.reply(connection).help("module"),
            ("pfselftest", _) => match command::families::hyperloglog::self_test() {
                Ok(()) => self.reply(connection).ok(),
                Err(text) => Err(text.into()),
            },
            _ => Err("ERR there are no modules in Sihai; JSON and Bloom filters are built in".into()),
        }
    }

    /// SHUTDOWN: drains and stops the node, as on SIGTERM. As in Redis, the caller gets no reply and sees its
    /// connection close. With SAFE, the node stops only if every group keeps a majority without it.
    fn shutdown_command(&mut self, connection: ConnectionId, args: &[&[u8]]) -> CommandResult {
        let options = &args[1..];
        let known = ["nosave", "save", "now", "force", "abort", "safe", "failover"];
        if options.iter().any(|arg| !known.iter().any(|known| is(arg, known))) {
            return Err(syntax());
        }
        let has = |option: &str| options.iter().any(|arg| is(arg, option));
        match (has("abort"), has("save") && has("nosave"), options.len()) {
            (true, _, 1) => {
                return Err(if self.raft.service().is_stopping() {
                    "ERR this node is handing over its leaderships, which can't be aborted".into()
                } else {
                    "ERR No shutdown in progress.".into()
                });
            }
            (true, ..) | (_, true, _) => return Err(syntax()),
            _ => {}
        }
        let me = self.env.me();
        // SAFE needs no check if the node is cut off or already draining, since no majority relies on it.
        let service = self.raft.service();
        let is_checked = has("safe") && !has("force") && service.outage().is_none() && !service.is_draining();
        if let Some(catalog) = self.raft.catalog().filter(|catalog| is_checked && catalog.host_count() > 1) {
            let is_up = |node: NodeId| {
                self.raft.service().serves_clients(self.env, node)
                    && (node == me || self.env.is_in_contact(node))
                    && !self.env.is_impaired(node)
            };
            let down: Vec<NodeId> =
                catalog.active().map(|(node, _)| node).filter(|node| !is_up(*node)).collect();
            // A node that refuses clients because of a fault may still vote, but may never apply the
            // catalog's answer. Such a node checks the majorities by itself.
            let asks_catalog = self.raft.service().serves_clients(self.env, me);
            check_majorities(self.env, self.raft, catalog, &down, asks_catalog)?;
            if asks_catalog {
                let drain = CatalogCommand::BeginDrain { asker: self.env.session(), down };
                // The node stops when it has applied the change, even if this reply is lost.
                if let Some(ticket) = self.changer().begin(connection, args) {
                    self.changer().propose_for(ticket, &drain, Some(Bytes::new()));
                }
                return Ok(());
            }
        }
        self.raft.stop(self.env);
        Ok(())
    }
}

/// Fails if a group would have no majority without this node. With `asks_catalog`, the catalog checks
/// most groups. It knows only the intended voters, so groups whose replicas are moving are still checked
/// here.
fn check_majorities(
    env: &Env,
    raft: &MultiRaft,
    catalog: &Catalog,
    down: &[NodeId],
    asks_catalog: bool,
) -> CommandResult {
    let me = env.me();
    let is_here = |voter: &ReplicaId| catalog.host_of(voter.node) == catalog.host_of(me);
    let stays = |voter: &&ReplicaId| {
        !is_here(voter) && !down.contains(&voter.node) && catalog.drained_incarnation(voter.node).is_none()
    };
    for (group, wanted) in catalog.placement() {
        let Some(actual) = raft.replica(*group).map(|it| it.raft().membership()) else { continue };
        for voters in [&actual.voters, &actual.outgoing] {
            let is_moving = voters.iter().any(|voter| !wanted.replicas.contains(voter));
            if (is_moving || !asks_catalog && raft.leader_of(env, *group).is_some())
                && voters.iter().any(is_here)
                && voters.iter().filter(stays).count() <= voters.len() / 2
            {
                let when = if is_moving { " while its replicas move" } else { "" };
                let why = format!("without it, {group} would have no majority{when}");
                return Err(format!("ERR node {me} keeps running: {why}").into());
            }
        }
    }
    Ok(())
}
