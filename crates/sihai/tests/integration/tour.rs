//! Runs the console blocks of `docs/tour.md` against four real nodes and compares the output, line by line.
//! The Chinese page must have the same blocks.

use crate::common::timing::Timing;
use crate::common::{Client, Dir, Node, Ports, format_reply};
use base::OrdMap;

/// A typed line and its expected output.
#[derive(Debug, PartialEq, Eq)]
struct Step {
    /// The node that it is sent to; `None` for a shell command.
    to: Option<String>,
    typed: String,
    expected: Vec<String>,
}

/// All steps of a page.
fn steps(page: &str) -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::new();
    for block in page.split("```console\n").skip(1) {
        let (block, _) = block.split_once("```").expect("every box ends");
        for line in block.lines() {
            let typed = line.strip_prefix("$ ").map(|typed| (None, typed)).or_else(|| {
                let (name, typed) = line.split_once("> ")?;
                name.bytes().all(|byte| byte.is_ascii_lowercase()).then(|| (Some(name.to_string()), typed))
            });
            match typed {
                Some((to, typed)) => steps.push(Step { to, typed: typed.into(), expected: Vec::new() }),
                None => steps.last_mut().expect("somebody types first").expected.push(line.into()),
            }
        }
    }
    steps
}

/// The tour's nodes, by directory name, and their clients.
struct TourCluster {
    dir: Dir,
    nodes: OrdMap<String, (Ports, Option<Node>)>,
    clients: OrdMap<String, Client>,
    /// Maps the page's peer addresses to the actual ports.
    peers: OrdMap<String, u16>,
}

impl TourCluster {
    fn type_at_shell(&mut self, typed: &str) {
        let args: Vec<&str> = typed.split_whitespace().collect();
        match args[..] {
            ["sihai", "serve", "--dir", name, "--port", port, ref rest @ .., "&"] => {
                let ports = self.nodes.get(name).map_or_else(Ports::free, |(ports, _)| *ports);
                let peer_port = 10_000 + port.parse::<u16>().expect("a port");
                self.peers.insert(format!("127.0.0.1:{peer_port}"), ports.peer);
                let dir = self.dir.at(name);
                let more: Option<[String; 2]> = match rest {
                    [] => None,
                    ["--shards", count] => Some(["--shards".into(), count.to_string()]),
                    ["--join", target] => {
                        Some(["--join".into(), format!("127.0.0.1:{}", self.peers[*target])])
                    }
                    other => panic!("the tour starts no node so: {other:?}"),
                };
                let mut flags = vec!["--dir", dir.as_str()];
                flags.extend(more.iter().flatten().map(String::as_str));
                let mut node = Timing::SlowElections.start(ports, &flags);
                node.wait_ready();
                self.nodes.insert(name.into(), (ports, Some(node)));
            }
            ["pkill", "-9", "-f", "--", "'--dir", name] => {
                let name = name.trim_end_matches('\'');
                let (_, node) = self.nodes.get_mut(name).expect("he lives");
                node.take().expect("he lives").kill();
                self.clients.remove(name);
            }
            _ => panic!("nobody types this on the tour: {typed}"),
        }
    }

    fn call(&mut self, to: &str, typed: &str) -> Vec<String> {
        let client = self.clients.entry(to.into()).or_insert_with(|| {
            let (_, node) = &self.nodes[to];
            node.as_ref().expect("he lives").client()
        });
        format_reply(&client.call(&typed.split_whitespace().collect::<Vec<&str>>()))
    }
}

#[test]
fn the_tour_is_true_line_by_line() {
    let tour_steps = steps(include_str!("../../../../docs/tour.md"));
    assert!(tour_steps.len() > 30, "it is a whole tour");
    assert_eq!(
        steps(include_str!("../../../../docs/tour.zh-CN.md")),
        tour_steps,
        "one tour in two languages"
    );
    let (nodes, clients, peers) = (OrdMap::new(), OrdMap::new(), OrdMap::new());
    let mut cluster = TourCluster { dir: Dir::new("tour"), nodes, clients, peers };
    for Step { to, typed, expected } in tour_steps {
        match to {
            None => cluster.type_at_shell(&typed),
            Some(name) => assert_eq!(cluster.call(&name, &typed), expected, "{name}> {typed}"),
        }
    }
}
