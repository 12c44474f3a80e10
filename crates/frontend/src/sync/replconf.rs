//! REPLCONF: the handshake of a client that asks for a snapshot (a replica, `redis-cli --rdb`,
//! `sihai export`), and a replica's ACKs.

use crate::args::parse_number;
use crate::connection::reply::CommandResult;
use crate::frontend::Frontend;
use command::args::is;
use env::request::ConnectionId;
use keyspace::rdb;
use resp::number::parse_integer;

/// The options that a SYNC or PSYNC client has sent with REPLCONF.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ReplConf {
    /// `capa eof`: the client accepts an RDB file that ends with a mark, in place of a length prefix.
    pub(super) capa_eof: bool,
    /// `rdb-only`: the client wants no replication stream after the snapshot.
    pub(super) rdb_only: bool,
    /// `rdb-filter-only functions`: the client wants the function libraries, and no keys.
    pub(super) functions_only: bool,
    /// `listening-port`, if announced.
    pub(super) port: Option<u16>,
    /// The RDB version that the client has requested or is known to read.
    pub(super) version: Option<u16>,
}

impl ReplConf {
    /// Whether the client is a Redis or Valkey server. Only servers announce a listening port.
    pub(super) fn is_server(self) -> bool {
        self.port.is_some_and(|port| port != 0)
    }
}

impl Frontend<'_> {
    pub(crate) fn replconf_command(&mut self, connection: ConnectionId, args: &[&[u8]]) -> CommandResult {
        let (pairs, []) = args[1..].as_chunks::<2>() else {
            return Err(command::Error::Syntax.text().into_owned().into());
        };
        let Some(client) = self.connections.get(connection) else { return Ok(()) };
        for [option, value] in pairs {
            if is(option, "ack") {
                // An ACK gets no reply, which would land in the replication stream.
                let id = client.id();
                if let Some(offset) = parse_number::<u64>(value) {
                    self.exporter().handle_follower_ack(id, offset);
                }
                return Ok(());
            } else if is(option, "listening-port") {
                client.replconf.port = parse_number::<u16>(value);
            } else if is(option, "capa") {
                client.replconf.capa_eof |= is(value, "eof");
                // Redis doesn't announce its version, but only 8.0 and later announce this capability.
                if is(value, "rdb-channel-repl") {
                    client.replconf.version.get_or_insert(rdb::VERSION_FIELD_EXPIRY);
                }
            } else if is(option, "version") {
                // `sihai import` and `sihai export` also send `version`, for Valkey's sake, but announce no
                // port.
                if client.replconf.is_server() {
                    client.replconf.version = client.replconf.version.or(rdb_version_of_valkey(value));
                }
            } else if is(option, "rdb-only") {
                client.replconf.rdb_only = parse_integer(value) == Some(1);
            } else if is(option, "rdb-filter-only") {
                if !is(value, "functions") {
                    return Err(format!(
                        "ERR Unrecognized rdb-filter-only option: {}",
                        String::from_utf8_lossy(value)
                    )
                    .into());
                }
                client.replconf.functions_only = true;
            } else if is(option, "rdb-version") {
                let version = parse_number::<u16>(value);
                let known = version.filter(|version| rdb::file::Writer::for_version(*version).is_some());
                if known.is_none() {
                    return Err(format!(
                        "ERR RDB version {} isn't written: {} (Redis 7.0), {} (7.2), {} (7.4), {} (8.8) and {} (Valkey 9) are",
                        String::from_utf8_lossy(value),
                        rdb::VERSION_REDIS_7_0,
                        rdb::VERSION,
                        rdb::VERSION_FIELD_EXPIRY,
                        rdb::VERSION_REDIS_8_8,
                        rdb::file::Writer::VERSION_VALKEY_9
                    )
                    .into());
                }
                client.replconf.version = known;
            } else if !is_hint(option, value) {
                return Err(
                    format!("ERR Unrecognized REPLCONF option: {}", String::from_utf8_lossy(option)).into()
                );
            }
        }
        self.reply(connection).ok()
    }
}

/// The RDB version for a Valkey of this release, such as `9.1.0`. Only Valkey announces a release.
fn rdb_version_of_valkey(release: &[u8]) -> Option<u16> {
    let major = parse_integer(release.split(|byte| *byte == b'.').next()?)?;
    Some(if major >= 9 { rdb::file::Writer::VERSION_VALKEY_9 } else { rdb::VERSION })
}

/// Whether an option may be accepted and ignored.
fn is_hint(option: &[u8], value: &[u8]) -> bool {
    ["ip-address", "rdb-no-compress", "rdb-no-checksum"].iter().any(|hint| is(option, hint))
        || (is(option, "rdb-filter-only") && value.is_empty())
}
