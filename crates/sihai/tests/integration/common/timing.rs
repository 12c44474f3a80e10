//! Timeouts for the nodes of tests that expect every command to succeed.
//!
//! With the default timeouts, a node that isn't scheduled for 600 ms counts as lost, and a disk that stalls
//! for 4.5 s makes a write end in `UNKNOWN`. Both are right, and both happen on a loaded machine. A test that
//! accepts such replies keeps the defaults; any other takes a [`Timing`].

use super::{Dir, Node, Ports, cluster_with};

/// How soon nodes consider each other lost. Under either, a request times out only if something hangs.
#[derive(Clone, Copy, Debug)]
pub enum Timing {
    /// Never within a test: no election happens, and the first node keeps leading. For tests in which no
    /// leader is lost or restarted.
    NoElections,
    /// After one to two seconds: for tests that need an election, a restart or balanced leaders.
    SlowElections,
}

impl Timing {
    /// The flags of `sihai serve`.
    pub fn flags(self) -> [&'static str; 6] {
        let (election, request) = match self {
            Self::NoElections => ("10m", "10m"),
            Self::SlowElections => ("1s", "60s"),
        };
        // Clocks are compared by messages, whose delay looks like skew.
        ["--election-timeout", election, "--request-timeout", request, "--clock-skew-max", "60s"]
    }

    /// [`Node::start`] with this timing.
    pub fn start(self, ports: Ports, flags: &[&str]) -> Node {
        Node::start(ports, &[flags, &self.flags()].concat())
    }

    /// [`super::cluster`] with this timing.
    pub fn cluster(self, dir: &Dir, count: usize) -> Vec<Node> {
        cluster_with(dir, count, &self.flags(), |_| {})
    }
}
