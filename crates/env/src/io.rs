//! How the layers below the front end reach a client.

use crate::environment::Env;
use crate::request::ReplyTicket;

/// The environment together with the client connections, for a call that may reply to a client.
pub struct Io<'a> {
    /// The environment.
    pub env: &'a mut Env,
    /// The client connections.
    pub replies: &'a mut dyn ReplySink,
}

impl<'a> Io<'a> {
    /// Borrows the environment and the connections for one call.
    #[inline]
    pub fn new(env: &'a mut Env, replies: &'a mut dyn ReplySink) -> Self {
        Self { env, replies }
    }
}

/// The client connections, as the lower layers see them. An implementation can't call back into those layers.
pub trait ReplySink {
    /// Completes the command behind `ticket`. Does nothing if its client has gone.
    fn reply(&mut self, ticket: ReplyTicket, reply: &[u8]);

    /// Holds the client's later commands back until all its pending commands are answered.
    fn suspend(&mut self, ticket: ReplyTicket);

    /// Whether the client's later commands are held back.
    fn is_suspended(&self, ticket: ReplyTicket) -> bool;

    /// Reports the confirmation of one of the rounds for which the replies behind `ticket` are held.
    fn confirm_replies(&mut self, ticket: ReplyTicket);

    /// Dispatches the reads behind `ticket` again, because the leader that executed the reads was deposed.
    fn repeat_reads(&mut self, ticket: ReplyTicket);

    /// Records that a read which has waited at the local follower goes to the leader after all.
    fn record_forwarded(&mut self, ticket: ReplyTicket, group: base::GroupId);

    /// Stops counting the client's commands as load, because they wait for something other than this node's
    /// engine.
    fn release_share(&mut self, ticket: ReplyTicket);

    /// Records that the client's script or transaction needs cold values, so that no other script or
    /// transaction waits behind it.
    fn record_cold_values(&mut self, ticket: ReplyTicket);

    /// The size of the client's replies that only wait for the socket; 0 if the client has gone.
    fn unsent_bytes(&self, ticket: ReplyTicket) -> usize;

    /// Whether the client is still connected.
    fn is_connected(&self, ticket: ReplyTicket) -> bool;
}
