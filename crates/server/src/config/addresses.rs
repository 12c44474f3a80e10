//! Parses and validates the addresses that a node listens on, advertises and dials.

use super::values::items;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::num::NonZeroU16;

/// A flag that takes addresses to listen on, and the flag for their port.
#[derive(Clone, Copy)]
pub(super) struct BindFlags {
    address: &'static str,
    port: &'static str,
}

pub(super) const BIND: BindFlags = BindFlags { address: "--bind", port: "--port" };
pub(super) const HTTP_BIND: BindFlags = BindFlags { address: "--http-bind", port: "--http-port" };

/// The addresses to listen on; `None` if none is given. Loopback addresses come last, because the first
/// address is advertised to other nodes.
pub(super) fn bind(given: &[String], flags: BindFlags) -> Result<Option<Vec<IpAddr>>, String> {
    if items(given).next().is_none() {
        return Ok(None);
    }
    let mut all = Vec::new();
    for item in items(given) {
        // As in redis.conf, `-` marks an address that the machine may lack.
        let optional = item.strip_prefix('-');
        let ip = resolve(optional.unwrap_or(item), flags)?;
        if !all.contains(&ip) && (optional.is_none() || UdpSocket::bind((ip, 0)).is_ok()) {
            all.push(ip);
        }
    }
    let wildcards: Vec<IpAddr> = all.iter().copied().filter(IpAddr::is_unspecified).collect();
    all.retain(|ip| ip.is_unspecified() || !wildcards.iter().any(|any| any.is_ipv4() == ip.is_ipv4()));
    all.sort_by_key(IpAddr::is_loopback);
    if all.is_empty() {
        return Err(format!("this machine has none of the addresses of {}", flags.address));
    }
    Ok(Some(all))
}

fn resolve(host: &str, BindFlags { address: flag, port }: BindFlags) -> Result<IpAddr, String> {
    let plain = match host {
        "*" => return Ok(Ipv4Addr::UNSPECIFIED.into()),
        "::*" => return Ok(Ipv6Addr::UNSPECIFIED.into()),
        _ => without_brackets(host),
    };
    if let Ok(ip) = plain.parse() {
        return Ok(ip);
    }
    if has_port(host) {
        return Err(format!("{flag} {host} has a port: give the address alone, and the port with {port}"));
    }
    let found: Vec<SocketAddr> = (plain, 0).to_socket_addrs().into_iter().flatten().collect();
    let chosen = found.iter().find(|address| address.is_ipv4()).or(found.first());
    chosen.map(SocketAddr::ip).ok_or_else(|| {
        format!("{flag} {host} is no address of this machine: give an IP address, or 0.0.0.0 for all")
    })
}

/// The members that `flag` lists, each `HOST:PEERPORT`.
pub(super) fn members(flag: &str, given: &[String]) -> Result<Vec<String>, String> {
    const PEER_PORT: &str = "the peer port is the member's client port + 10000 by default";
    let check = |target: &str| {
        if target.contains("://") || target.contains('@') {
            // Not shown: a URL may hold a password.
            return Err(format!("{flag} takes HOST:PEERPORT, not a URL; {PEER_PORT}"));
        }
        match target.rsplit_once(':') {
            Some((host, port)) if is_host(host) && port.parse::<u16>().is_ok_and(|port| port > 0) => {
                Ok(target.to_string())
            }
            _ => Err(format!("{flag} {target} isn't HOST:PEERPORT; {PEER_PORT}")),
        }
    };
    items(given).map(check).collect()
}

/// The list of `--initial-members`.
pub(super) fn initial_members(given: &[String]) -> Result<Vec<String>, String> {
    let all = members("--initial-members", given)?;
    match all.iter().enumerate().find(|(at, member)| all[..*at].contains(member)) {
        Some((_, twice)) => Err(format!("--initial-members lists {twice} twice")),
        None => Ok(all),
    }
}

/// An address by which others reach this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Advertised {
    /// A name or an IP address, without brackets.
    pub host: String,
    /// The port; `None` stands for the port that the node listens on.
    pub port: Option<u16>,
}

impl Advertised {
    /// Parses the `HOST[:PORT]` of `flag`.
    pub(crate) fn parse(flag: &str, given: &str) -> Result<Self, String> {
        let given = given.trim();
        let split = given.rsplit_once(':').filter(|_| has_port(given));
        let host = without_brackets(split.map_or(given, |(host, _)| host));
        let can_be_dialled = match host.split('%').next().unwrap_or_default().parse::<IpAddr>() {
            Ok(ip) => !ip.is_unspecified() && !ip.is_multicast() && ip != Ipv4Addr::BROADCAST,
            Err(_) => is_host(host) && !host.contains(':'),
        };
        if !can_be_dialled || given.contains('/') {
            // Not shown: a URL may hold a password.
            return Err(format!(
                "{flag} must be a host that others can reach, or HOST:PORT; not a wildcard or a URL"
            ));
        }
        let port = split.map(|(_, port)| port.parse::<NonZeroU16>()).transpose();
        let port = port.map_err(|_| format!("the port in {flag} must be between 1 and 65535"))?;
        Ok(Self { host: host.to_string(), port: port.map(NonZeroU16::get) })
    }

    /// `HOST:PORT`, for a node that listens on port `listening`.
    pub(super) fn address(&self, listening: u16) -> String {
        let (host, port) = (&self.host, self.port.unwrap_or(listening));
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
    }
}

/// The host names under which the console is served: the names of `--http-host`, and the names among
/// `addresses`.
pub(super) fn http_hosts(given: &[String], addresses: &[String]) -> Result<Vec<String>, String> {
    // Browsers send international names as Punycode.
    if items(given).any(|name| !is_host(name) || has_port(name) || !name.is_ascii()) {
        // Not shown: a URL may hold a password.
        return Err(
            "--http-host takes names such as db.example.net, in ASCII, and without a scheme, a port \
                    or a wildcard"
                .into(),
        );
    }
    let all = items(given).chain(items(addresses).map(|item| item.trim_start_matches('-')));
    let is_name = |host: &&str| is_host(host) && without_brackets(host).parse::<IpAddr>().is_err();
    Ok(all.filter(is_name).map(String::from).collect())
}

fn is_host(host: &str) -> bool {
    let is_allowed = |character: char| character.is_alphanumeric() || "-._:%".contains(character);
    !without_brackets(host).is_empty() && without_brackets(host).chars().all(is_allowed)
}

/// Whether `host` ends with a port. An IPv6 address has colons of its own.
fn has_port(host: &str) -> bool {
    host.contains("]:") || host.matches(':').count() == 1
}

fn without_brackets(host: &str) -> &str {
    host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host)
}
