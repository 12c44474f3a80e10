//! Both releases apply one log alike. If they didn't, the replicas of a cluster would diverge during its
//! upgrade, and no client would notice until a leader changed.

use super::{Binary, call, elements, render, text, texts};
use crate::common::{Client, Dir, Node, exclusive, is_rejection, wait_for, wait_voters};
use base::Rng;
use std::collections::BTreeMap;

const CLIENTS_PER_NODE: u64 = 16;
const REQUESTS_PER_CLIENT: usize = 400;
const FLAGS: [&str; 2] = ["--shards", "4"];

/// The requests, with `;` between their commands. A capital letter after `$` stands for one of a few keys of
/// a type, so that transactions conflict, and `$n` for a small number.
const REQUESTS: &[&str] = &[
    "INCRBY $C $n",
    "APPEND $T $n",
    "SETRANGE $T $n x",
    "MSETNX $T $n $T $n",
    "GETEX $T EX 900$n",
    "BITOP XOR $T $T $T",
    "RENAME $T $T",
    "COPY $L $L REPLACE",
    "DEL $T $S $Z",
    "PFADD $P $n",
    "PFMERGE $P $P",
    "RPUSH $L $n $n",
    "LREM $L 1 $n",
    "LMOVE $L $L LEFT RIGHT",
    "BLMOVE $L $L RIGHT LEFT 0.01",
    "BRPOP $L $L $L 0.01",
    "SORT $S STORE $L",
    "SADD $S $n $n $n",
    "SPOP $S",
    "SMOVE $S $S $n",
    "SDIFFSTORE $S $S $S",
    "HINCRBYFLOAT $H $n 0.$n",
    "HEXPIRE $H 900$n FIELDS 1 $n",
    "HDEL $H $n",
    "ZINCRBY $Z 0.$n $n",
    "ZUNIONSTORE $Z 2 $Z $S AGGREGATE MAX",
    "BZPOPMIN $Z $Z 0.01",
    "XADD $X MAXLEN ~ 1$n * n $n",
    "XGROUP CREATE $X group 0 MKSTREAM;XREADGROUP GROUP group $n COUNT 2 STREAMS $X >",
    "MGET $C $C $T",
    "WATCH $C $L;MULTI;INCR $C;LPUSH $L $n;EXEC",
    "WATCH $C $L;MULTI;GET $C;LLEN $L;EXEC",
    "EVAL redis.call('RPUSH',KEYS[1],redis.call('INCR',ARGV[1])) 1 $L $C",
    "EVAL return{redis.call('GET',KEYS[1]),redis.call('LLEN',ARGV[1])} 1 $C $L",
];

#[test]
#[ignore = "needs 0.1.0: run .ci/long upgrade"]
fn the_logs_of_a_mixed_cluster_give_both_releases_the_same_data() {
    let _exclusive = exclusive();
    let dir = Dir::new("replay");
    let mut nodes = Binary::old().cluster(&dir, 3, &FLAGS);
    nodes.iter().for_each(|node| wait_voters(node, 3));
    restart(&dir, &mut nodes, &[Binary::current(), Binary::old(), Binary::current()]);
    std::thread::scope(|scope| {
        for (seed, node) in (0..CLIENTS_PER_NODE * 3).zip(nodes.iter().cycle()) {
            let client = node.client();
            scope.spawn(move || send_requests(client, Rng::new(seed)));
        }
    });
    let before = contents(&nodes[0]);
    assert!(before.len() > 20, "the clients have written: {before:?}");
    // A killed node takes no snapshot, so each start applies the whole log.
    for release in [Binary::old, Binary::current] {
        restart(&dir, &mut nodes, &[release(), release(), release()]);
        assert_eq!(contents(&nodes[0]), before, "as {:?} applies the log", release().0);
    }
}

fn restart(dir: &Dir, nodes: &mut [Node], binaries: &[Binary]) {
    nodes.iter_mut().for_each(Node::kill);
    for (number, (node, binary)) in nodes.iter_mut().zip(binaries).enumerate() {
        *node = binary.start(node.ports, &[&["--dir", &dir.at(&number.to_string())][..], &FLAGS].concat());
    }
    nodes.iter_mut().for_each(Node::wait_ready);
}

/// Any reply will do: only the logs count.
fn send_requests(mut client: Client, mut rng: Rng) {
    for _ in 0..REQUESTS_PER_CLIENT {
        for command in rng.pick(REQUESTS).expect("there are some").split(';') {
            let mut parts = command.split('$');
            let mut filled = parts.next().unwrap_or_default().to_string();
            for (kind, rest) in parts.map(|part| part.split_at(1)) {
                filled += &match kind {
                    "n" => format!("{}{rest}", rng.below(20)),
                    _ => format!("{kind}{}{rest}", rng.below(5)),
                };
            }
            call(&mut client, &filled);
        }
    }
}

/// Each key's revision, expiry time and value.
fn contents(node: &Node) -> BTreeMap<String, Vec<String>> {
    let mut client = node.client();
    let mut read = |command: &str| {
        let reply =
            wait_for(command, || Some(call(&mut client, command)).filter(|reply| !is_rejection(reply)));
        assert_eq!(reply.error(), None, "{command}");
        reply
    };
    let mut contents = BTreeMap::new();
    for key in texts(&read("KEYS *")) {
        let mut lines = vec![render(&read(&format!("OBJECT REVISION {key}")))];
        lines.push(render(&read(&format!("PEXPIRETIME {key}"))));
        match text(&read(&format!("TYPE {key}"))).as_str() {
            "stream" => {
                lines.push(render(&read(&format!("XRANGE {key} - +"))));
                lines.extend(elements(&read(&format!("XINFO GROUPS {key}"))).iter().map(render));
            }
            "list" => lines.push(render(&read(&format!("LRANGE {key} 0 -1")))),
            "set" => lines.push(render(&read(&format!("SORT {key}")))),
            "hash" => lines.push(render(&read(&format!("HGETALL {key}")))),
            "zset" => lines.push(render(&read(&format!("ZRANGE {key} 0 -1 WITHSCORES")))),
            _ => lines.push(render(&read(&format!("GET {key}")))),
        }
        contents.insert(key, lines);
    }
    contents
}
