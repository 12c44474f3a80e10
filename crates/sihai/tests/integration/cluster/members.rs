//! A cluster from one command line, and the commands that change its members.

use crate::common::{Dir, Node, Ports, RunOutput, bulk, ok, run, wait_for};
use std::time::{Duration, Instant};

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
fn a_lock_lasts_its_full_time_while_the_leadership_moves() {
    const TTL: Duration = Duration::from_millis(200);
    /// The nodes count whole milliseconds.
    const ROUNDING: Duration = Duration::from_millis(2);
    let cluster = Cluster::start(Dir::in_memory("locks"), 3);
    let mut client = cluster.nodes[0].client();
    // The hash tag puts the locks on shard 1.
    let mut names = (0..).map(|number| format!("{{b}}lock:{number}"));
    for id in [1, 2, 0].map(|at| cluster.id(at)) {
        assert_eq!(client.call(&["SIHAI", "LEADER", "1", &id]), ok());
        wait_for("the leadership has moved", || {
            let lock = ["SET", &names.next()?, "mine", "NX", "PX", "200"];
            let taken_at = Instant::now();
            assert_eq!(client.call(&lock), ok());
            wait_for("the lock is free again", || (client.call(&lock) == ok()).then_some(()));
            assert!(taken_at.elapsed() + ROUNDING >= TTL, "it lasted only {:?}", taken_at.elapsed());
            (cluster.nodes[0].status()?["groups"][1]["leader"].as_u64() == id.parse().ok()).then_some(())
        });
    }
}

#[test]
fn of_two_drains_at_once_only_one_stops_its_node() {
    let mut cluster = Cluster::start(Dir::in_memory("drains"), 3);
    wait_for("each knows that all serve", || {
        let knows =
            |node: &Node| Some(node.status()?["nodes"].as_array()?.iter().all(|it| it["serving"] == true));
        cluster.nodes.iter().all(|node| knows(node) == Some(true)).then_some(())
    });
    let mut clients = [1, 2].map(|at| cluster.nodes[at].client());
    clients.iter_mut().for_each(|client| client.send(b"SHUTDOWN SAFE\r\nPING\r\n").expect("it is open"));
    let refusals =
        clients.map(|mut client| client.reply().ok().flatten().and_then(|it| it.error().map(String::from)));
    let ([None, Some(refusal)] | [Some(refusal), None]) = &refusals else { panic!("{refusals:?}") };
    assert!(refusal.contains("would have no majority"), "{refusal}");
    let stopped = if refusals[0].is_none() { 1 } else { 2 };
    assert_eq!(cluster.nodes[stopped].wait_exit().code(), Some(0));

    cluster.nodes[stopped] = cluster.start_node(stopped, cluster.nodes[stopped].ports);
    cluster.wait_healthy();
    let output = cluster.sihai(&["node", "drain", &cluster.id(3 - stopped)]);
    assert_eq!(output.code, Some(0), "{}", output.err);
}

#[test]
fn a_node_that_has_just_seen_another_die_is_not_drained() {
    let mut cluster = Cluster::start(Dir::in_memory("drain-after-death"), 3);
    cluster.nodes[2].kill();
    wait_for("the link is down", || {
        cluster.nodes[0].status()?["nodes"].as_array()?.iter().find(|node| node["linked"] == false).map(drop)
    });
    let reply = cluster.nodes[0].client().call(&["SHUTDOWN", "SAFE"]);
    assert!(reply.error().is_some_and(|error| error.contains("would have no majority")), "{reply:?}");
}

#[test]
fn a_node_that_turns_its_clients_away_is_not_drained_while_its_vote_is_needed() {
    let mut cluster = Cluster::start(Dir::in_memory("drain-faulty"), 3);
    std::fs::remove_dir_all(cluster.dir.at("1")).unwrap();
    cluster.nodes[2].kill();
    wait_for("the fault, and the lost link", || {
        let status = cluster.nodes[1].status()?;
        let nodes = status["nodes"].as_array()?;
        let has_leaders = status["groups"].as_array()?.iter().all(|group| group["leader"].is_u64());
        let is_faulty = nodes.iter().any(|node| node["me"] == true && node["serving"] == false);
        (has_leaders && is_faulty && nodes.iter().any(|node| node["linked"] == false)).then_some(())
    });
    let reply = cluster.nodes[1].client().call(&["SHUTDOWN", "SAFE"]);
    assert!(reply.error().is_some_and(|error| error.contains("would have no majority")), "{reply:?}");
}

#[test]
fn the_initial_members_join_a_recovered_node_that_is_not_among_them() {
    let mut cluster = Cluster::start(Dir::in_memory("unlisted"), 3);
    cluster.nodes.push(cluster.start_node(3, Ports::free()));
    cluster.wait_healthy();
    cluster.nodes.iter_mut().for_each(Node::kill);
    let output = run(&["recover", "--dir", &cluster.dir.at("3"), "--accept-data-loss"]);
    assert!(
        output.out.contains(&format!("--join 127.0.0.1:{}", cluster.nodes[3].ports.peer)),
        "{}",
        output.out
    );
    cluster.nodes[3] = cluster.start_node(3, cluster.nodes[3].ports);
    cluster.nodes[3].wait_ready();
    for at in 0..3 {
        std::fs::remove_dir_all(cluster.dir.at(&at.to_string())).unwrap();
        cluster.nodes[at] = cluster.start_node(at, cluster.nodes[at].ports);
    }
    cluster.wait_healthy();
    let ids: Vec<_> = cluster.nodes.iter().map(|node| node.status().unwrap()["cluster"].clone()).collect();
    assert!(ids.iter().all(|id| *id == ids[3]), "{ids:?}");
}

#[test]
fn an_export_outlasts_the_moves_of_replicas() {
    let mut cluster = Cluster::start(Dir::in_memory("export-moves"), 3);
    assert_eq!(cluster.nodes[0].client().call(&["MSET", "a", "1", "b", "2", "c", "3"]), ok());
    cluster.nodes.push(cluster.start_node(3, Ports::free()));
    let (file, joined) =
        (cluster.dir.at("dump.rdb"), format!("--addr=127.0.0.1:{}", cluster.nodes[3].ports.client));
    wait_for("it has joined", || cluster.nodes[3].status().filter(|status| status["loading"] == false));
    let mut removal = None;
    wait_for("its replicas have come and gone", || {
        for address in [&joined, &format!("--addr=127.0.0.1:{}", cluster.nodes[2].ports.client)] {
            let output = run(&["export", "--overwrite", &file, address]);
            assert!(
                output.code == Some(0) && output.out.starts_with("3 keys"),
                "{}{}",
                output.out,
                output.err
            );
        }
        removal.get_or_insert_with(|| {
            cluster.nodes[1].client().call(&["SIHAI", "REMOVE", "NODE", &cluster.id(0)])
        });
        cluster.nodes[0].has_exited().then_some(())
    });
}

#[test]
fn empty_nodes_that_join_each_other_name_the_cause() {
    let (dir, ports) = (Dir::in_memory("joiners"), [Ports::free(), Ports::free()]);
    let nodes = [0, 1]
        .map(|at| Node::start(ports[at], &["--dir", &dir.at(&at.to_string()), "--join", &peer_list(&ports)]));
    nodes[0].wait_log("it has no cluster either");
}
