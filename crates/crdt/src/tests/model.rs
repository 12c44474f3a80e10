//! Randomized comparison with a reference model. Replicas are partitioned, miss deltas, fetch ranges and are
//! restored from backups. Each must return the values implied by the operations that it has received, and in
//! the end all must converge.

use super::*;
use crate::data::FULL_RANGE;
use crate::element::Element;
use alloc::collections::BTreeSet;
use base::Rng;

/// A string, hash field, set member or sorted-set member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Cell {
    kind: char,
    key: u64,
    part: u64,
}

#[derive(Clone, Debug)]
enum Op {
    Write(i64),
    Add {
        amount: i64,
        /// The write that it applies to.
        base: Option<usize>,
        /// The first increment of its chain. Receiving an increment implies receiving the earlier ones of its
        /// chain.
        chain: usize,
    },
    Remove,
    /// The chain's owner has folded a baseline, and republishes the live increments.
    Fold {
        chain: usize,
    },
}

/// One operation. Its index in `Model::changes` serves as its timestamp.
#[derive(Clone, Debug)]
struct Change {
    cell: Cell,
    op: Op,
    /// The incarnation that made it.
    incarnation: u64,
    /// The operations that it observed and removed.
    covers: BTreeSet<usize>,
}

/// The indexes of known operations, by cell.
type Known = BTreeMap<Cell, BTreeSet<usize>>;

struct Node {
    replica: Replica,
    known: Known,
    backup: (Backup, Known),
}

struct Model {
    seed: u64,
    rng: Rng,
    nodes: Vec<Node>,
    changes: Vec<Change>,
    deltas: Vec<(Delta, Vec<usize>)>,
    incarnations: u64,
    /// The number of intermediate comparisons.
    checked: u64,
    /// How often a node inherited earlier origins.
    inherited: u64,
    /// How often a node retired origins.
    retired: u64,
    /// The first operation of each chain, by incarnation and sequence.
    chains: BTreeMap<(u64, u64), usize>,
}

/// Whether a run has the rules of cluster version 26.
fn has_field_ttls(seed: u64) -> bool {
    seed.is_multiple_of(2)
}

impl Cell {
    fn command(self, verb: &str, value: i64) -> String {
        let Self { kind, key, part } = self;
        match (kind, verb) {
            ('t', "write") => format!("SET t{key} {value}"),
            ('t', "add") => format!("INCRBY t{key} {value}"),
            ('t', "remove") => format!("DEL t{key}"),
            ('t', _) => format!("GET t{key}"),
            ('h', "write") => format!("HSET h{key} {part} {value}"),
            ('h', "add") => format!("HINCRBY h{key} {part} {value}"),
            ('h', "remove") => format!("HDEL h{key} {part}"),
            ('h', _) => format!("HGET h{key} {part}"),
            ('z', "write") => format!("ZADD z{key} {value} {part}"),
            ('z', "add") => format!("ZINCRBY z{key} {value} {part}"),
            ('z', "remove") => format!("ZREM z{key} {part}"),
            ('z', _) => format!("ZSCORE z{key} {part}"),
            (_, "write" | "add") => format!("SADD s{key} {part}"),
            (_, "remove") => format!("SREM s{key} {part}"),
            _ => format!("SISMEMBER s{key} {part}"),
        }
    }

    /// Its position, as a range bound.
    fn position(self, store: &Store) -> Vec<u8> {
        let Self { kind, key, part } = self;
        let (key, part) = (format!("{kind}{key}"), part.to_string());
        let part = if kind == 't' { 0 } else { store.hasher.of(part.as_bytes()) };
        [store.hasher.of(key.as_bytes()).to_be_bytes(), part.to_be_bytes()].concat()
    }
}

impl Replica {
    /// The chain of this node's latest increment of a cell.
    fn newest_chain(&self, cell: Cell) -> u64 {
        let (key, name) = (format!("{}{}", cell.kind, cell.key), cell.part.to_string());
        let part = match cell.kind {
            't' => crate::encoding::Part::String,
            'h' => crate::encoding::Part::Field(name.as_bytes()),
            _ => crate::encoding::Part::Scored(name.as_bytes()),
        };
        let mut parts = self.store.databases[&DATABASE].parts(FULL_RANGE, &self.materialized);
        let (.., elements) =
            parts.find(|found| (found.1, found.2) == (key.as_bytes(), part)).expect("it is there");
        let elements = elements.iter();
        let newest =
            elements.max_by_key(|element| (element.dot.origin == self.store.origin, element.dot.sequence));
        match newest.expect("something was added").decode().content {
            crate::element::Content::Counter(counter) => counter.chain.sequence,
            op => panic!("{op:?} is no addition"),
        }
    }
}

impl Model {
    /// The known writes and increments that no known operation removes.
    fn alive(&self, known: &Known, cell: Cell) -> BTreeSet<usize> {
        let Some(known) = known.get(&cell) else { return BTreeSet::new() };
        let dead: BTreeSet<usize> =
            known.iter().flat_map(|it| self.changes[*it].covers.iter().copied()).collect();
        let is_update = |it: &usize| matches!(self.changes[*it].op, Op::Write(_) | Op::Add { .. });
        known.difference(&dead).copied().filter(is_update).collect()
    }

    fn newest_write(&self, alive: &BTreeSet<usize>) -> Option<usize> {
        alive.iter().copied().rfind(|it| matches!(self.changes[*it].op, Op::Write(_)))
    }

    /// The expected value of a cell.
    fn value(&self, known: &Known, cell: Cell) -> Option<i64> {
        let alive = self.alive(known, cell);
        let written = self.newest_write(&alive);
        let mut sum = written.map(|it| match self.changes[it].op {
            Op::Write(value) => value,
            _ => unreachable!("it is a write"),
        });
        for it in alive {
            if let Op::Add { amount, base, .. } = self.changes[it].op
                && (written.is_none() || base == written)
            {
                sum = Some(sum.unwrap_or(0) + amount);
            }
        }
        sum
    }

    fn read(replica: &mut Replica, cell: Cell) -> Option<i64> {
        let reply = replica.call(&cell.command("read", 0));
        match reply.split(' ').next_back() {
            Some("$-1" | ":0") => None,
            Some(value) => value.trim_start_matches(':').parse().ok(),
            None => panic!("{cell:?}: {reply}"),
        }
    }

    fn cell(&mut self) -> Cell {
        let kind = *self.rng.pick(&['t', 'h', 'z', 's']).expect("there are some");
        Cell { kind, key: self.rng.below(2), part: if kind == 't' { 0 } else { self.rng.below(2) } }
    }

    /// Runs a random operation on a node.
    fn change(&mut self, node: usize) -> Option<usize> {
        let cell = self.cell();
        if cell.kind == 'h' && has_field_ttls(self.seed) && self.rng.chance(1, 2) {
            // A TTL that outlasts the run changes no value, so the model doesn't record it.
            let option = *self.rng.pick(&["EX 100", "EX 200", "PERSIST"]).expect("there are some");
            let reply = self.nodes[node]
                .replica
                .call(&format!("HGETEX h{} {option} FIELDS 1 {}", cell.key, cell.part));
            assert!(reply.starts_with("*1"), "{reply}");
            return None;
        }
        let alive = self.alive(&self.nodes[node].known, cell);
        let value = self.rng.between(1, 100) as i64;
        let verb = *self.rng.pick(&["write", "add", "add", "add", "remove"]).expect("there are some");
        if verb == "remove" && alive.is_empty() {
            return None;
        }
        let number = self.changes.len();
        let base = self.newest_write(&alive);
        let incarnation = self.nodes[node].replica.store.origin.incarnation;
        let (op, covers) = match verb {
            "remove" => (Op::Remove, self.covered(node, &alive)),
            _ if cell.kind == 's' => (Op::Write(1), alive),
            "write" => (Op::Write(value), self.covered(node, &alive)),
            _ => {
                let mut chains = alive.iter().filter(|it| self.changes[**it].incarnation == incarnation);
                let chain = chains.find_map(|it| match self.changes[*it].op {
                    Op::Add { chain, base: other, .. } if other == base => Some(chain),
                    _ => None,
                });
                let chain = chain.unwrap_or(number);
                (Op::Add { amount: value, base, chain }, self.dead(node, chain))
            }
        };
        self.changes.push(Change { cell, op, incarnation, covers });
        let node = &mut self.nodes[node];
        let reply = node.replica.call(&cell.command(verb, value));
        assert!(!reply.starts_with('-'), "{reply}");
        node.known.entry(cell).or_default().insert(number);
        if let Op::Add { chain, .. } = self.changes[number].op {
            let name = node.replica.newest_chain(cell);
            self.chains.insert((incarnation, name), chain);
        }
        Some(number)
    }

    /// The operations that removing `alive` deletes, including all earlier increments of their chains.
    fn covered(&self, node: usize, alive: &BTreeSet<usize>) -> BTreeSet<usize> {
        let chain_of = |it: usize| match self.changes[it].op {
            Op::Add { chain, .. } => Some(chain),
            _ => None,
        };
        let chains: BTreeSet<usize> = alive.iter().filter_map(|it| chain_of(*it)).collect();
        let known = self.nodes[node].known.values().flatten().copied();
        let of_chains = known.filter(|it| chain_of(*it).is_some_and(|chain| chains.contains(&chain)));
        alive.iter().copied().chain(of_chains).collect()
    }

    /// The increments of a chain that its owner knows to be deleted.
    fn dead(&self, node: usize, chain: usize) -> BTreeSet<usize> {
        let Some(Change { cell, .. }) = self.changes.get(chain) else { return BTreeSet::new() };
        let known = &self.nodes[node].known;
        let alive = self.alive(known, *cell);
        let of_chain =
            |it: &usize| matches!(self.changes[*it].op, Op::Add { chain: other, .. } if other == chain);
        known[cell].iter().copied().filter(|it| of_chain(it) && !alive.contains(it)).collect()
    }

    /// Records in the model the folds that a merge caused on a node.
    fn folded(&mut self, node: usize, own: Vec<Delta>) {
        for delta in own {
            let mut changes = Vec::new();
            for item in crate::delta_items::read_delta(&delta.bytes)
                .expect("it is a delta")
                .1
                .into_batches()
                .flatten()
            {
                let crate::encoding::Item::Part { new, .. } = item else { continue };
                for element in new {
                    let crate::element::Content::Counter(counter) = element.decode().content else {
                        continue;
                    };
                    let incarnation = counter.chain.origin.incarnation;
                    let chain = self.chains[&(incarnation, counter.chain.sequence)];
                    let covers = self.dead(node, chain);
                    changes.push(self.changes.len());
                    let cell = self.changes[chain].cell;
                    self.changes.push(Change { cell, op: Op::Fold { chain }, incarnation, covers });
                }
            }
            self.learn(node, changes.clone());
            self.deltas.push((delta, changes));
        }
    }
}

impl Model {
    fn new(seed: u64) -> Self {
        let node = |node| {
            let mut replica =
                if has_field_ttls(seed) { Replica::with_field_ttls(node) } else { Replica::new(node) };
            replica.store.start(Origin::numbered(NodeId(node), node.into(), 0).expect("it is a number"));
            Node { backup: (replica.backup(), Known::new()), replica, known: Known::new() }
        };
        let nodes = (1..=4).map(node).collect();
        let (changes, deltas, chains) = (Vec::new(), Vec::new(), BTreeMap::new());
        Self {
            seed,
            rng: Rng::new(seed),
            nodes,
            changes,
            deltas,
            incarnations: 100,
            checked: 0,
            inherited: 0,
            retired: 0,
            chains,
        }
    }

    /// Marks operations as known to a node, each increment with the earlier ones of its chain.
    fn learn(&mut self, node: usize, changes: impl IntoIterator<Item = usize>) {
        for number in changes {
            let Change { cell, op, .. } = &self.changes[number];
            let known = self.nodes[node].known.entry(*cell).or_default();
            known.insert(number);
            if let Op::Add { chain, .. } | Op::Fold { chain } = op {
                let is_before = |it: &usize| matches!(self.changes[*it].op, Op::Add { chain: other, .. } if other == *chain);
                known.extend((*chain..number).filter(is_before));
            }
        }
    }

    fn publish(&mut self, node: usize, changes: Vec<usize>) {
        if let Some(delta) = self.nodes[node].replica.store.take_delta() {
            self.deltas.push((delta, changes));
        }
    }

    /// One node fetches a range, or everything, from another.
    fn fetch(&mut self, to: usize, from: usize, all: bool) {
        let [to_node, from_node] = self.nodes.get_disjoint_mut([to, from]).expect("they are two");
        let ranges = from_node.replica.split(&Range::ALL, if all { 1 } else { 4 });
        let range = self.rng.pick(&ranges).expect("there is one");
        let own = to_node.replica.fetch(range, &from_node.replica);
        let learned: Vec<usize> = from_node
            .known
            .iter()
            .filter(|(cell, _)| range.contains(&cell.position(&from_node.replica.store)))
            .flat_map(|(_, known)| known.iter().copied())
            .collect();
        self.learn(to, learned);
        self.folded(to, own);
    }

    /// Restores a node from its backup, under a new origin.
    fn restore(&mut self, node: usize) {
        self.incarnations += 1;
        let it = &mut self.nodes[node];
        (it.replica, it.known) = (it.backup.0.restored(it.replica.materialized.now), it.backup.1.clone());
        if has_field_ttls(self.seed) {
            it.replica.store.enable(Rule::FieldTtls);
        }
        let id = it.replica.store.origin.node;
        let numbered = Origin::numbered(id, self.incarnations, 0).filter(|_| self.rng.chance(3, 4));
        it.replica.store.start(numbered.unwrap_or(Origin::unnumbered(id, self.incarnations)));
    }

    /// Delivers a delta to a node.
    fn deliver(&mut self, node: usize, number: usize) {
        let (delta, changes) = self.deltas[number].clone();
        let own = self.nodes[node].replica.merge_all(&[&delta]);
        self.learn(node, changes);
        self.folded(node, own);
    }

    /// Delivers all deltas of a node's earlier origins to it, and lets it inherit them.
    fn inherit(&mut self, node: usize) {
        let own = self.nodes[node].replica.store.origin;
        let is_earlier = |origin: &Origin| origin.node == own.node && *origin != own;
        for number in 0..self.deltas.len() {
            if is_earlier(&self.deltas[number].0.dots.origin) {
                self.deliver(node, number);
            }
        }
        let Replica { store, materialized } = &mut self.nodes[node].replica;
        let origins: Vec<Origin> = store.context().origins().filter(is_earlier).collect();
        self.inherited += u64::from(!origins.is_empty());
        store.inherit(&origins);
        store.fold_baselines(&Range::ALL, materialized);
        let own = store.take_delta().into_iter().collect();
        self.folded(node, own);
    }

    /// A node retires its inherited origins. The others aren't asked: they might have been restored since
    /// replying anyway.
    fn retire(&mut self, node: usize) {
        let store = &mut self.nodes[node].replica.store;
        if let Some(retirement) = store.retirable() {
            store.retire(retirement);
            self.retired += 1;
            self.publish(node, Vec::new());
        }
    }

    fn step(&mut self) {
        // All clocks are equal, and no two operations have the same time.
        self.nodes.iter_mut().for_each(|node| node.replica.step());
        let node = self.rng.below(4) as usize;
        match self.rng.below(21) {
            0..9 => {
                // Operations of one batch still get distinct times.
                let changes = (0..self.rng.between(1, 3)).filter_map(|_| {
                    self.nodes.iter_mut().for_each(|node| node.replica.step());
                    self.change(node)
                });
                let changes = changes.collect();
                self.publish(node, changes);
            }
            9..17 if !self.deltas.is_empty() => {
                // Prefer recent deltas, but any may be redelivered at any time.
                let among = if self.rng.chance(3, 4) { 8 } else { usize::MAX };
                let back = self.rng.below(self.deltas.len().min(among) as u64);
                self.deliver(node, self.deltas.len() - 1 - back as usize);
            }
            17 => {
                let from = (node + self.rng.between(1, 4) as usize) % 4;
                // A replica with range contexts knows more than its ranges convey.
                if self.nodes[from].replica.store.range_contexts.is_empty() {
                    let all = self.rng.chance(1, 4);
                    self.fetch(node, from, all);
                }
            }
            18 if self.rng.chance(1, 3) => self.restore(node),
            20 => {
                self.inherit(node);
                self.retire(node);
            }
            _ => {
                let it = &mut self.nodes[node];
                it.backup = (it.replica.backup(), it.known.clone());
            }
        }
        // The model's expectation holds only for a replica without gaps.
        let store = &self.nodes[node].replica.store;
        if store.context().gaps() == 0 && store.range_contexts.is_empty() {
            self.checked += 1;
            self.check(node);
        }
    }

    fn check(&mut self, node: usize) {
        for key in 0..2 {
            for (kind, part) in [('t', 0), ('h', 0), ('h', 1), ('z', 0), ('z', 1), ('s', 0), ('s', 1)] {
                let cell = Cell { kind, key, part };
                let expected = self.value(&self.nodes[node].known, cell);
                let found = Self::read(&mut self.nodes[node].replica, cell);
                assert_eq!(found, expected, "{cell:?} at {node}, seed {}", self.seed);
            }
        }
    }

    /// Heals the network: delivers every delta to every node, and then runs anti-entropy between all pairs
    /// until nothing changes.
    ///
    /// Every delta must reach some replica. A counter's owner deletes its increments by removing its latest
    /// total. If the increments just before that reach no replica, and the owner is restored from a backup
    /// that has neither, an older total reappears on all replicas.
    fn heal(&mut self) {
        for at in 0..self.deltas.len() {
            (0..4).for_each(|node| self.deliver(node, at));
        }
        loop {
            let before: Vec<Bytes> = self.nodes.iter().map(|node| node.replica.state()).collect();
            for (to, from) in
                (0..4).flat_map(|to| (0..4).map(move |from| (to, from))).filter(|(to, from)| to != from)
            {
                self.fetch(to, from, true);
            }
            if self.nodes.iter().map(|node| node.replica.state()).eq(before) {
                break;
            }
        }
    }
}

#[test]
fn replicas_match_the_model_and_converge() {
    let (mut checked, mut inherited, mut retired) = (0, 0, 0);
    for seed in 0..300 {
        let mut model = Model::new(seed);
        (0..150).for_each(|_| model.step());
        model.heal();
        (0..4).for_each(|node| model.check(node));
        assert!(model.nodes.windows(2).all(|pair| pair[0].known == pair[1].known));
        (checked, inherited) = (checked + model.checked, inherited + model.inherited);
        retired += model.retired;
        // No baselines remain once every node has inherited its earlier origins.
        (0..4).for_each(|node| model.inherit(node));
        model.heal();
        (0..4).for_each(|node| model.check(node));
        let mut replicas: Vec<Replica> = model.nodes.into_iter().map(|node| node.replica).collect();
        assert_converged(&mut replicas);
        let data = replicas[0].store.databases.values();
        let parts = data.flat_map(|data| data.parts(FULL_RANGE, &replicas[0].materialized));
        for (_, key, part, elements) in parts {
            assert!(!elements.iter().any(Element::is_baseline), "{key:?} {part:?}, seed {seed}");
        }
    }
    assert!(checked > 5_000, "{checked}");
    assert!(inherited > 400, "{inherited}");
    assert!(retired > 200, "{retired}");
}
