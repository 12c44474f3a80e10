//! The interface to the process that runs the demo's nodes.

use futures_util::future::BoxFuture;

/// Runs the demo's nodes, whose ids are 1 to 4.
pub trait Supervisor: Send + Sync {
    /// All nodes, by id.
    fn nodes(&self) -> Vec<DemoNode>;

    /// The links that are cut, each with the lower id first.
    fn cuts(&self) -> Vec<(u32, u32)>;

    /// Returns once the action has taken effect. The error is a sentence for the user.
    fn apply(&self, action: Action) -> BoxFuture<'_, Result<(), String>>;
}

/// One node of the demo.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DemoNode {
    /// The node's id in the cluster.
    pub id: u32,
    /// The node's port for Redis clients.
    pub port: u16,
    /// The state of the node's process.
    pub process: Process,
    /// Whether `Action::MoveAway` delays the node's messages.
    pub is_far: bool,
}

/// The state of a node's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Process {
    /// The process runs.
    Running,
    /// The process was stopped with SIGSTOP.
    Paused,
    /// The process has ended.
    Killed,
}

/// A fault, or its end. Applying one twice does no harm.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Ends a node's process with SIGKILL.
    Kill(u32),
    /// Stops a node's process with SIGSTOP.
    Pause(u32),
    /// Resumes a node's process that the demo has paused, or restarts a killed process on its data.
    Start(u32),
    /// Cuts the link between two nodes. It stays cut across pauses and restarts.
    Cut(u32, u32),
    /// Heals the link between two nodes.
    Heal(u32, u32),
    /// Delays all messages of a running node, until it restarts.
    MoveAway(u32),
    /// Ends the delay of `MoveAway`.
    MoveBack(u32),
    /// Starts a fifth node with an empty directory, which joins the cluster.
    Join,
    /// Removes the fifth node, and waits until it has handed over all its replicas.
    Leave,
}
