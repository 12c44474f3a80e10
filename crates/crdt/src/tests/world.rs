//! Copies that are cut off, miss deltas, fetch ranges and are restored from backups, against what they were asked to do: at any time each of them
//! shows what follows from the changes that it has heard of, and in the end all show what follows from all.

use super::*;
use crate::data::EVERYWHERE;
use crate::element::Element;
use alloc::collections::BTreeSet;
use base::Rng;

/// A string, a field, a member or a scored member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Cell {
    kind: char,
    key: u64,
    part: u64,
}

#[derive(Clone, Debug)]
enum What {
    Write(i64),
    Add {
        amount: i64,
        /// The write that it counts on.
        on: Option<usize>,
        /// The first addition that its author made in a row: whoever hears of one has heard of those before it.
        chain: usize,
    },
    Remove,
    /// An author has heard what was deleted of his additions, and says it with those that live.
    Fold {
        chain: usize,
    },
}

/// A change. Its number is its time.
#[derive(Clone, Debug)]
struct Change {
    cell: Cell,
    what: What,
    /// The start of the node that made it.
    by: u64,
    /// What its author knew and has deleted with it.
    covers: BTreeSet<usize>,
}

/// Numbers of changes by where they were made.
type Known = BTreeMap<Cell, BTreeSet<usize>>;

struct Node {
    copy: Copy,
    known: Known,
    backup: (Backup, Known),
}

struct World {
    seed: u64,
    rng: Rng,
    nodes: Vec<Node>,
    changes: Vec<Change>,
    deltas: Vec<(Delta, Vec<usize>)>,
    starts: u64,
    /// How often something was compared on the way.
    checked: u64,
    /// How often a node took over the sums of its earlier starts on the way.
    inherited: u64,
    /// How often it retired some.
    retired: u64,
    /// The first change of each chain, by the start and the sequence that name it.
    chains: BTreeMap<(u64, u64), usize>,
}

impl Cell {
    fn words(self, verb: &str, value: i64) -> String {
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

    /// Where it stands, as ranges count.
    fn position(self, store: &Store) -> Vec<u8> {
        let Self { kind, key, part } = self;
        let (key, part) = (format!("{kind}{key}"), part.to_string());
        let part = if kind == 't' { 0 } else { store.hasher.of(part.as_bytes()) };
        [store.hasher.of(key.as_bytes()).to_be_bytes(), part.to_be_bytes()].concat()
    }
}

impl Copy {
    /// The chain in which this node has added to a cell last.
    fn newest_chain(&self, cell: Cell) -> u64 {
        let (key, name) = (format!("{}{}", cell.kind, cell.key), cell.part.to_string());
        let part = match cell.kind {
            't' => crate::entries::Part::Text,
            'h' => crate::entries::Part::Field(name.as_bytes()),
            _ => crate::entries::Part::Scored(name.as_bytes()),
        };
        let mut parts = self.store.databases[&DATABASE].parts(EVERYWHERE, &self.shown);
        let (.., elements) =
            parts.find(|found| (found.1, found.2) == (key.as_bytes(), part)).expect("it is there");
        let elements = elements.iter();
        let newest =
            elements.max_by_key(|element| (element.dot.origin == self.store.own, element.dot.sequence));
        match newest.expect("something was added").said().what {
            crate::element::What::Counted(counted) => counted.chain.sequence,
            what => panic!("{what:?} is no addition"),
        }
    }
}

impl World {
    /// What is left of the changes that somebody knows of.
    fn alive(&self, known: &Known, cell: Cell) -> BTreeSet<usize> {
        let Some(known) = known.get(&cell) else { return BTreeSet::new() };
        let dead: BTreeSet<usize> =
            known.iter().flat_map(|it| self.changes[*it].covers.iter().copied()).collect();
        let is_thing = |it: &usize| matches!(self.changes[*it].what, What::Write(_) | What::Add { .. });
        known.difference(&dead).copied().filter(is_thing).collect()
    }

    fn newest_write(&self, alive: &BTreeSet<usize>) -> Option<usize> {
        alive.iter().copied().rfind(|it| matches!(self.changes[*it].what, What::Write(_)))
    }

    /// What is read there.
    fn value(&self, known: &Known, cell: Cell) -> Option<i64> {
        let alive = self.alive(known, cell);
        let written = self.newest_write(&alive);
        let mut sum = written.map(|it| match self.changes[it].what {
            What::Write(value) => value,
            _ => unreachable!("it is a write"),
        });
        for it in alive {
            if let What::Add { amount, on, .. } = self.changes[it].what
                && (written.is_none() || on == written)
            {
                sum = Some(sum.unwrap_or(0) + amount);
            }
        }
        sum
    }

    fn read(copy: &mut Copy, cell: Cell) -> Option<i64> {
        let reply = copy.ask(&cell.words("read", 0));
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

    /// Somebody changes something.
    fn change(&mut self, node: usize) -> Option<usize> {
        let cell = self.cell();
        let alive = self.alive(&self.nodes[node].known, cell);
        let value = self.rng.between(1, 100) as i64;
        let verb = *self.rng.pick(&["write", "add", "add", "add", "remove"]).expect("there are some");
        if verb == "remove" && alive.is_empty() {
            return None;
        }
        let number = self.changes.len();
        let on = self.newest_write(&alive);
        let by = self.nodes[node].copy.store.own.start;
        let (what, covers) = match verb {
            "remove" => (What::Remove, self.covered(node, &alive)),
            _ if cell.kind == 's' => (What::Write(1), alive),
            "write" => (What::Write(value), self.covered(node, &alive)),
            _ => {
                let mut chains = alive.iter().filter(|it| self.changes[**it].by == by);
                let chain = chains.find_map(|it| match self.changes[*it].what {
                    What::Add { chain, on: other, .. } if other == on => Some(chain),
                    _ => None,
                });
                let chain = chain.unwrap_or(number);
                (What::Add { amount: value, on, chain }, self.dead(node, chain))
            }
        };
        self.changes.push(Change { cell, what, by, covers });
        let node = &mut self.nodes[node];
        let reply = node.copy.ask(&cell.words(verb, value));
        assert!(!reply.starts_with('-'), "{reply}");
        node.known.entry(cell).or_default().insert(number);
        if let What::Add { chain, .. } = self.changes[number].what {
            let name = node.copy.newest_chain(cell);
            self.chains.insert((by, name), chain);
        }
        Some(number)
    }

    /// What is deleted with these: of a chain all that was added before.
    fn covered(&self, node: usize, alive: &BTreeSet<usize>) -> BTreeSet<usize> {
        let chain_of = |it: usize| match self.changes[it].what {
            What::Add { chain, .. } => Some(chain),
            _ => None,
        };
        let chains: BTreeSet<usize> = alive.iter().filter_map(|it| chain_of(*it)).collect();
        let known = self.nodes[node].known.values().flatten().copied();
        let of_chains = known.filter(|it| chain_of(*it).is_some_and(|chain| chains.contains(&chain)));
        alive.iter().copied().chain(of_chains).collect()
    }

    /// What the author of a chain knows to be deleted of it.
    fn dead(&self, node: usize, chain: usize) -> BTreeSet<usize> {
        let Some(Change { cell, .. }) = self.changes.get(chain) else { return BTreeSet::new() };
        let known = &self.nodes[node].known;
        let alive = self.alive(known, *cell);
        let of_chain =
            |it: &usize| matches!(self.changes[*it].what, What::Add { chain: other, .. } if other == chain);
        known[cell].iter().copied().filter(|it| of_chain(it) && !alive.contains(it)).collect()
    }

    /// What a node tells after it has heard something: which of its additions are deleted.
    fn folded(&mut self, node: usize, own: Vec<Delta>) {
        for delta in own {
            let mut changes = Vec::new();
            for item in crate::merge::read(&delta.bytes).expect("it is a delta").1 {
                let crate::entries::Item::Part { new, .. } = item else { continue };
                for element in new {
                    let crate::element::What::Counted(counted) = element.said().what else { continue };
                    let by = counted.chain.origin.start;
                    let chain = self.chains[&(by, counted.chain.sequence)];
                    let covers = self.dead(node, chain);
                    changes.push(self.changes.len());
                    let cell = self.changes[chain].cell;
                    self.changes.push(Change { cell, what: What::Fold { chain }, by, covers });
                }
            }
            self.learn(node, changes.clone());
            self.deltas.push((delta, changes));
        }
    }
}

impl World {
    fn new(seed: u64) -> Self {
        let node = |node| {
            let mut copy = Copy::new(node);
            copy.store.start(Origin::numbered(NodeId(node), node.into(), 0).expect("it is a number"));
            Node { backup: (copy.backup(), Known::new()), copy, known: Known::new() }
        };
        let nodes = (1..=4).map(node).collect();
        let (changes, deltas, chains) = (Vec::new(), Vec::new(), BTreeMap::new());
        Self {
            seed,
            rng: Rng::new(seed),
            nodes,
            changes,
            deltas,
            starts: 100,
            checked: 0,
            inherited: 0,
            retired: 0,
            chains,
        }
    }

    /// Somebody hears of changes, and with each addition of those that its author had made before.
    fn learn(&mut self, node: usize, changes: impl IntoIterator<Item = usize>) {
        for number in changes {
            let Change { cell, what, .. } = &self.changes[number];
            let known = self.nodes[node].known.entry(*cell).or_default();
            known.insert(number);
            if let What::Add { chain, .. } | What::Fold { chain } = what {
                let is_before = |it: &usize| matches!(self.changes[*it].what, What::Add { chain: other, .. } if other == *chain);
                known.extend((*chain..number).filter(is_before));
            }
        }
    }

    fn tell(&mut self, node: usize, changes: Vec<usize>) {
        if let Some(delta) = self.nodes[node].copy.store.take_delta() {
            self.deltas.push((delta, changes));
        }
    }

    /// One node takes a range, or everything, from another.
    fn fetch(&mut self, to: usize, from: usize, all: bool) {
        let [to_node, from_node] = self.nodes.get_disjoint_mut([to, from]).expect("they are two");
        let ranges = from_node.copy.split(&Range::WHOLE, if all { 1 } else { 4 });
        let range = self.rng.pick(&ranges).expect("there is one");
        let own = to_node.copy.fetches(range, &from_node.copy);
        let learned: Vec<usize> = from_node
            .known
            .iter()
            .filter(|(cell, _)| range.contains(&cell.position(&from_node.copy.store)))
            .flat_map(|(_, known)| known.iter().copied())
            .collect();
        self.learn(to, learned);
        self.folded(to, own);
    }

    /// A node comes back from a backup, under a new origin.
    fn restore(&mut self, node: usize) {
        self.starts += 1;
        let it = &mut self.nodes[node];
        (it.copy, it.known) = (it.backup.0.restored(it.copy.shown.now), it.backup.1.clone());
        let id = it.copy.store.own.node;
        let numbered = Origin::numbered(id, self.starts, 0).filter(|_| self.rng.chance(3, 4));
        it.copy.store.start(numbered.unwrap_or(Origin::unnumbered(id, self.starts)));
    }

    /// Somebody hears a delta.
    fn hear(&mut self, node: usize, number: usize) {
        let (delta, changes) = self.deltas[number].clone();
        let own = self.nodes[node].copy.hears(&[&delta]);
        self.learn(node, changes);
        self.folded(node, own);
    }

    /// A node takes over what its earlier starts have counted, once it has heard all of them.
    fn inherit(&mut self, node: usize) {
        let own = self.nodes[node].copy.store.own;
        let is_earlier = |origin: &Origin| origin.node == own.node && *origin != own;
        for number in 0..self.deltas.len() {
            if is_earlier(&self.deltas[number].0.dots.origin) {
                self.hear(node, number);
            }
        }
        let Copy { store, shown } = &mut self.nodes[node].copy;
        let starts: Vec<Origin> = store.context().origins().filter(is_earlier).collect();
        self.inherited += u64::from(!starts.is_empty());
        store.inherit(&starts);
        store.fold(&Range::WHOLE, shown);
        let own = store.take_delta().into_iter().collect();
        self.folded(node, own);
    }

    /// A node retires what it has inherited. Whether the others have it isn't asked: they may have been restored since they said so.
    fn retire(&mut self, node: usize) {
        let store = &mut self.nodes[node].copy.store;
        if let Some(retirement) = store.retirable() {
            store.retire(retirement);
            self.retired += 1;
            self.tell(node, Vec::new());
        }
    }

    fn step(&mut self) {
        // All clocks are equal, and no two changes are made at one time.
        self.nodes.iter_mut().for_each(|node| node.copy.step());
        let node = self.rng.below(4) as usize;
        match self.rng.below(21) {
            0..9 => {
                // A batch is one, but for times.
                let changes = (0..self.rng.between(1, 3)).filter_map(|_| {
                    self.nodes.iter_mut().for_each(|node| node.copy.step());
                    self.change(node)
                });
                let changes = changes.collect();
                self.tell(node, changes);
            }
            9..17 if !self.deltas.is_empty() => {
                // Rather of the newest, as it is; anything comes again at any time.
                let among = if self.rng.chance(3, 4) { 8 } else { usize::MAX };
                let back = self.rng.below(self.deltas.len().min(among) as u64);
                self.hear(node, self.deltas.len() - 1 - back as usize);
            }
            17 => {
                let from = (node + self.rng.between(1, 4) as usize) % 4;
                // Who has taken parts of others can't tell all that he knows of them.
                if self.nodes[from].copy.store.taken.is_empty() {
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
                it.backup = (it.copy.backup(), it.known.clone());
            }
        }
        // Who misses a change can't know what others have changed of it.
        let store = &self.nodes[node].copy.store;
        if store.context().gaps() == 0 && store.taken.is_empty() {
            self.checked += 1;
            self.check(node);
        }
    }

    fn check(&mut self, node: usize) {
        for key in 0..2 {
            for (kind, part) in [('t', 0), ('h', 0), ('h', 1), ('z', 0), ('z', 1), ('s', 0), ('s', 1)] {
                let cell = Cell { kind, key, part };
                let expected = self.value(&self.nodes[node].known, cell);
                let found = Self::read(&mut self.nodes[node].copy, cell);
                assert_eq!(found, expected, "{cell:?} at {node}, seed {}", self.seed);
            }
        }
    }

    /// The network is whole again: what was told reaches everybody, and everybody fetches from everybody until nobody learns anything new.
    ///
    /// What was told must reach somebody. A counter's owner deletes what he has added by naming his newest sum; if his last additions before
    /// that reach nobody, and he is restored from a backup that has neither, an older sum is shown again, by all copies alike.
    fn heal(&mut self) {
        for at in 0..self.deltas.len() {
            (0..4).for_each(|node| self.hear(node, at));
        }
        loop {
            let before: Vec<Bytes> = self.nodes.iter().map(|node| node.copy.state()).collect();
            for (to, from) in
                (0..4).flat_map(|to| (0..4).map(move |from| (to, from))).filter(|(to, from)| to != from)
            {
                self.fetch(to, from, true);
            }
            if self.nodes.iter().map(|node| node.copy.state()).eq(before) {
                break;
            }
        }
    }
}

#[test]
fn copies_show_what_they_have_heard_of_and_in_the_end_all_is_counted() {
    let (mut checked, mut inherited, mut retired) = (0, 0, 0);
    for seed in 0..300 {
        let mut world = World::new(seed);
        (0..150).for_each(|_| world.step());
        world.heal();
        (0..4).for_each(|node| world.check(node));
        assert!(world.nodes.windows(2).all(|pair| pair[0].known == pair[1].known));
        (checked, inherited) = (checked + world.checked, inherited + world.inherited);
        retired += world.retired;
        // Nothing is left for anybody once each start knows that those before it are over.
        (0..4).for_each(|node| world.inherit(node));
        world.heal();
        (0..4).for_each(|node| world.check(node));
        let mut copies: Vec<Copy> = world.nodes.into_iter().map(|node| node.copy).collect();
        assert_equal(&mut copies);
        let data = copies[0].store.databases.values();
        let parts = data.flat_map(|data| data.parts(EVERYWHERE, &copies[0].shown));
        for (_, key, part, elements) in parts {
            assert!(!elements.iter().any(Element::is_floor), "{key:?} {part:?}, seed {seed}");
        }
    }
    assert!(checked > 5_000, "{checked}");
    assert!(inherited > 400, "{inherited}");
    assert!(retired > 200, "{retired}");
}
