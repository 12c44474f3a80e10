//! `OwnedInvocation`: a command that outlives its client's input buffer.

use crate::op::Invocation;
use base::{DatabaseId, MappingEpoch};
use bytes::Bytes;

/// An `Invocation` that owns its arguments.
#[derive(Clone, Debug)]
pub struct OwnedInvocation {
    /// The command's entry in the command table.
    pub spec: &'static command::Spec,
    /// The database that the client selected.
    pub database: DatabaseId,
    /// The other database, for COPY and MOVE.
    pub target: Option<DatabaseId>,
    /// The epoch of the mapping by which the gateway translated the client's database numbers.
    pub epoch: MappingEpoch,
    /// The protocol version of the reply.
    pub protocol: resp::Protocol,
    /// The dialect of the command's arguments.
    pub dialect: command::Dialect,
    /// The command's name and arguments.
    pub args: Vec<Bytes>,
}

impl OwnedInvocation {
    /// Copies an invocation. Its arguments share one buffer.
    pub fn of(invocation: &Invocation<'_>) -> Self {
        let Invocation { spec, database, target, epoch, protocol, dialect, args } = invocation;
        let mut buffer = Bytes::from(args.concat());
        let args = args.iter().map(|arg| buffer.split_to(arg.len())).collect();
        Self {
            spec,
            database: *database,
            target: *target,
            epoch: *epoch,
            protocol: *protocol,
            dialect: *dialect,
            args,
        }
    }

    /// Borrows the command as an `Invocation`.
    pub fn invocation(&self) -> Invocation<'_> {
        let Self { spec, database, target, epoch, protocol, dialect, args } = self;
        let args = args.iter().map(|arg| &arg[..]).collect();
        Invocation {
            spec,
            database: *database,
            target: *target,
            epoch: *epoch,
            protocol: *protocol,
            dialect: *dialect,
            args,
        }
    }
}
