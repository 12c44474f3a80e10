//! A client address, with the node that must answer there.
//!
//! From this machine, a member's advertised address may lead to another node or another cluster, as behind a
//! tunnel, and any address may do so after a restart. So every new connection is checked before it is used.

use crate::query::{self, TIMEOUT};
use client::connection::{Connection, Credentials};
use client::retry::Failure;
use resp::Frame;
use status::json::{Node, Report};
use std::time::Duration;

/// Where to connect, and what to expect there.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Endpoint {
    /// HOST:PORT.
    pub address: String,
    expected: Expected,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Expected {
    Anything,
    AnyMember {
        cluster: String,
    },
    /// One particular node. `is_named` is true if the user gave the address, which may be a load balancer's.
    Member {
        cluster: String,
        node: u32,
        is_named: bool,
    },
}

impl Endpoint {
    /// An endpoint that accepts any server at `address`.
    pub fn unchecked(address: &str) -> Self {
        Self { address: address.into(), expected: Expected::Anything }
    }

    /// The endpoint for the user's `address`, from which `report` came. Any node of that cluster may answer.
    pub(crate) fn named(address: &str, report: &Report) -> Self {
        match report.nodes.is_empty() {
            // The node doesn't know its cluster yet.
            true => Self::unchecked(address),
            false => Self {
                address: address.into(),
                expected: Expected::AnyMember { cluster: report.cluster.clone() },
            },
        }
    }

    /// Like [`Self::named`], for the cluster that answers now. Unchecked if the user may not read its status.
    pub(crate) fn discover(address: &str, credentials: &Credentials) -> Self {
        query::fetch_report(address, credentials)
            .map_or_else(|_| Self::unchecked(address), |report| Self::named(address, &report))
    }

    /// The endpoint of one member in `report`, which came from the address `named`.
    pub(crate) fn member(named: &str, report: &Report, node: &Node) -> Self {
        Self {
            address: if node.me { named } else { &node.client }.into(),
            expected: Expected::Member { cluster: report.cluster.clone(), node: node.id, is_named: node.me },
        }
    }

    /// Connects and authenticates. The failure is permanent if another cluster answers, or if another node
    /// answers at a member's advertised address.
    pub(crate) fn connect(
        &self,
        credentials: &Credentials,
        timeout: Duration,
    ) -> Result<Connection, Failure> {
        let mut connection = Connection::to_node(&self.address, credentials, timeout)?;
        if self.expected != Expected::Anything {
            let reply = connection.execute(&[b"SIHAI", b"STATUS"])?;
            let json = String::from_utf8_lossy(reply.as_bytes().unwrap_or_default());
            self.check(&query::parse(&self.address, &json).map_err(Failure::permanent)?)?;
        }
        Ok(connection)
    }

    /// The node's report.
    pub(crate) fn report(&self, credentials: &Credentials) -> Result<Report, String> {
        let report = query::fetch_report(&self.address, credentials)?;
        self.check(&report)?;
        Ok(report)
    }

    /// Sends one command. An error reply becomes an error message.
    pub(crate) fn call(&self, credentials: &Credentials, args: &[&[u8]]) -> Result<Frame, Failure> {
        query::call_on(&mut self.connect(credentials, TIMEOUT)?, &self.address, args)
    }

    fn check(&self, found: &Report) -> Result<(), Failure> {
        let Self { address, expected } = self;
        match expected {
            Expected::Anything => Ok(()),
            _ if found.nodes.is_empty() => {
                Err(Failure::transient(format!("the node at {address} isn't ready to answer")))
            }
            Expected::AnyMember { cluster } if *cluster != found.cluster => {
                Err(Failure::permanent(format!("a node of another cluster answers at {address} now")))
            }
            Expected::Member { cluster, node, .. } if *cluster != found.cluster => {
                Err(Failure::permanent(format!(
                    "a node of another cluster answers at {address}: give the address of node {node} with --addr"
                )))
            }
            Expected::Member { node, is_named, .. } if *node != found.node => {
                let why =
                    format!("another node answers at {address}: give the address of node {node} with --addr");
                Err(if *is_named { Failure::transient(why) } else { Failure::permanent(why) })
            }
            Expected::AnyMember { .. } | Expected::Member { .. } => Ok(()),
        }
    }
}
