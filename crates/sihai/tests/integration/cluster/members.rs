//! A cluster from one command line, and the commands that change its members.

use crate::common::{Dir, Node, Ports, RunOutput, bulk, ok, run, wait_for};

struct Cluster {
    dir: Dir,
    list: String,
    nodes: Vec<Node>,
}

fn peer_list(ports: &[Ports]) -> String {
    ports.iter().map(|ports| format!("127.0.0.1:{}", ports.peer)).collect::<Vec<_>>().join(",")
}

impl Cluster {
    /// Starts `count` nodes at once, on new ports.
    fn start(dir: Dir, count: usize) -> Self {
        let ports: Vec<Ports> = (0..count).map(|_| Ports::free()).collect();
        let mut cluster = Self { dir, list: peer_list(&ports), nodes: Vec::new() };
        cluster.nodes = (0..count).map(|at| cluster.start_node(at, ports[at])).collect();
        cluster.wait_healthy();
        cluster
    }

    fn start_node(&self, at: usize, ports: Ports) -> Node {
        let (data, zone) = (self.dir.at(&at.to_string()), ["a", "b", "c", "c"][at]);
        Node::start(
            ports,
            &["--dir", &data, "--initial-members", &self.list, "--zone", zone, "--shards", "4"],
        )
    }

    fn wipe(&mut self, wiped: &[usize]) {
        wiped.iter().for_each(|at| self.nodes[*at].kill());
        for &at in wiped {
            std::fs::remove_dir_all(self.dir.at(&at.to_string())).unwrap();
            self.nodes[at] = self.start_node(at, self.nodes[at].ports);
        }
    }

    fn sihai(&self, arguments: &[&str]) -> RunOutput {
        run(&[arguments, &["--addr", &format!("127.0.0.1:{}", self.nodes[0].ports.client)]].concat())
    }

    fn wait_healthy(&mut self) {
        self.nodes.iter_mut().for_each(Node::wait_ready);
        wait_for("the cluster is healthy", || {
            (self.sihai(&["status", "--check"]).code == Some(0)).then_some(())
        });
    }

    fn id(&self, at: usize) -> String {
        self.nodes[at].status().unwrap()["node"].to_string()
    }
}

#[test]
fn initial_members_survive_one_wiped_disk_and_new_addresses_and_refuse_after_two() {
    let mut cluster = Cluster::start(Dir::in_memory("initial"), 3);
    assert_eq!(cluster.nodes[0].client().call(&["SET", "k", "v"]), ok());
    cluster.wipe(&[0]);
    cluster.wait_healthy();
    assert_eq!(cluster.id(0), "4");
    cluster.nodes.clear();
    let mut cluster = Cluster::start(cluster.dir, 3);
    assert_eq!(cluster.nodes[0].client().call(&["GET", "k"]), bulk("v"));
    cluster.wipe(&[0, 1]);
    for node in &mut cluster.nodes[..2] {
        assert_eq!(node.wait_exit().code(), Some(1));
        node.wait_log("2 of the 3 initial members have empty directories");
    }
    let probe = |path| cluster.nodes[2].http(path).unwrap().0;
    assert_eq!(["/servez", "/servez?mode=available", "/servez?mode=other"].map(probe), [503, 200, 400]);
}

#[test]
fn nodes_are_removed_and_drained_unless_a_majority_depends_on_them() {
    let mut cluster = Cluster::start(Dir::in_memory("members"), 4);
    assert_eq!(cluster.nodes[0].client().call(&["SET", "k", "v"]), ok());
    let listed = cluster.sihai(&["node", "list"]).out;
    assert_eq!(listed.lines().filter(|line| line.ends_with(" yes")).count(), 3, "{listed}");
    for (action, at) in [("remove", 3), ("drain", 2)] {
        let output = cluster.sihai(&["node", action, &cluster.id(at)]);
        assert_eq!(output.code, Some(0), "{}", output.err);
        assert_eq!(cluster.nodes[at].wait_exit().code(), Some(0));
    }
    assert_eq!(cluster.nodes[1].client().call(&["GET", "k"]), bulk("v"));
    let refused = cluster.sihai(&["node", "drain"]);
    assert!(refused.code == Some(1) && refused.err.contains("would have no majority"), "{}", refused.err);
}

#[test]
fn empty_nodes_that_join_each_other_name_the_cause() {
    let (dir, ports) = (Dir::in_memory("joiners"), [Ports::free(), Ports::free()]);
    let nodes = [0, 1]
        .map(|at| Node::start(ports[at], &["--dir", &dir.at(&at.to_string()), "--join", &peer_list(&ports)]));
    nodes[0].wait_log("it has no cluster either");
}
