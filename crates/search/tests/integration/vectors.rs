//! KNN and VECTOR_RANGE, and the recall of HNSW.

use super::{Cluster, random_vector, text, words};
use base::Rng;
use resp::Protocol;

const DIMENSIONS: usize = 12;

fn cluster(shards: usize, algorithm: &str, dimensions: usize, metric: &str) -> Cluster {
    let vector = format!("VECTOR {algorithm} 6 TYPE FLOAT32 DIM {dimensions} DISTANCE_METRIC {metric}");
    Cluster::new(shards, &format!("SCHEMA group NUMERIC v {vector}"))
}

fn blob(vector: &[f32]) -> Vec<u8> {
    vector.iter().flat_map(|element| element.to_le_bytes()).collect()
}

impl Cluster {
    fn put(&mut self, number: usize, vector: &[f32]) {
        let command = format!("HSET k{number} group {} v", number % 100);
        self.run_args(&[&words(&command)[..], &[&blob(vector)]].concat());
    }

    fn near(&mut self, query: &str, vector: &[f32], options: &str) -> String {
        let command = format!("FT.SEARCH index `{query}` {options} DIALECT 2 PARAMS 2 q");
        text(&self.call(Protocol::Resp2, &[&words(&command)[..], &[&blob(vector)]].concat()))
    }

    /// The share of the true ten nearest that the graph finds among the documents that match `filter`.
    fn recall(&mut self, filter: &str, rng: &mut Rng) -> f64 {
        let found = (0..40).map(|_| {
            let vector = random_vector(rng, DIMENSIONS);
            let [graph, exact] = ["EF_RUNTIME 20", "HYBRID_POLICY ADHOC_BF"].map(|option| {
                self.near(&format!("({filter})=>[KNN 10 @v $q {option}]"), &vector, "NOCONTENT")
            });
            let keys = |reply: &str| {
                reply.split([' ', ']']).filter(|it| it.starts_with('k')).map(String::from).collect::<Vec<_>>()
            };
            assert_eq!(keys(&graph).len(), 10);
            keys(&graph).iter().filter(|key| keys(&exact).contains(key)).count()
        });
        found.sum::<usize>() as f64 / 400.0
    }
}

#[test]
fn metrics_are_those_of_redis() {
    for (metric, reply) in [
        ("L2", "[3 k0 [d 1] k1 [d 2] k2 [d 9]]"),
        ("IP", "[3 k0 [d -1] k1 [d 1] k2 [d 3]]"),
        ("COSINE", "[3 k0 [d 0] k1 [d 1] k2 [d 2]]"),
    ] {
        let mut cluster = cluster(2, "FLAT", 2, metric);
        [[2.0, 0.0], [0.0, 1.0], [-2.0, 0.0]]
            .iter()
            .enumerate()
            .for_each(|(at, vector)| cluster.put(at, vector));
        assert_eq!(cluster.near("*=>[KNN 5 @v $q AS d]", &[1.0, 0.0], "RETURN 1 d"), reply, "{metric}");
    }
}

#[test]
fn flat_agrees_with_a_scan() {
    let (mut cluster, rng) = (cluster(3, "FLAT", DIMENSIONS, "L2"), &mut Rng::new(1));
    let vectors: Vec<_> = (0..300).map(|_| random_vector(rng, DIMENSIONS)).collect();
    vectors.iter().enumerate().for_each(|(at, vector)| cluster.put(at, vector));
    for _ in 0..20 {
        let query = random_vector(rng, DIMENSIONS);
        let distance =
            |at: &usize| vectors[*at].iter().zip(&query).map(|(x, y)| f64::from(x - y).powi(2)).sum::<f64>();
        let mut nearest: Vec<usize> = (0..300).filter(|at| at % 100 < 30).collect();
        nearest.sort_by(|one, other| distance(one).total_cmp(&distance(other)));
        let expected =
            format!("[5 {}]", nearest[..5].iter().map(|at| format!("k{at}")).collect::<Vec<_>>().join(" "));
        assert_eq!(cluster.near("@group:[0 29]=>[KNN 5 @v $q]", &query, "NOCONTENT"), expected);
        let radius = distance(&nearest[4]).midpoint(distance(&nearest[5]));
        let range = format!("@group:[0 29] @v:[VECTOR_RANGE {radius} $q]=>{{$YIELD_DISTANCE_AS: d}}");
        assert_eq!(cluster.near(&range, &query, "SORTBY d NOCONTENT"), expected);
    }
}

#[test]
fn hnsw_keeps_its_recall_under_filters_and_deletions() {
    let (mut cluster, rng) = (cluster(1, "HNSW", DIMENSIONS, "L2"), &mut Rng::new(2));
    (0..3000).for_each(|at| cluster.put(at, &random_vector(rng, DIMENSIONS)));
    assert_eq!(cluster.status().pending_vectors, 3000);
    assert_eq!(cluster.recall("*", rng), 1.0, "pending vectors are searched exactly");
    cluster.finish_work();
    for filter in ["*", "@group:[0 59]", "@group:[7 7]"] {
        assert!(cluster.recall(filter, rng) > 0.95, "{filter}");
    }
    let bytes = cluster.status().vector_bytes;
    for round in 0..3 {
        (0..3000)
            .filter(|at| at % 3 == round)
            .for_each(|at| cluster.put(at, &random_vector(rng, DIMENSIONS)));
        assert!(cluster.recall("*", rng) > 0.95, "with tombstones");
        cluster.finish_work();
        assert!(cluster.recall("*", rng) > 0.95, "after a sweep");
    }
    // A sweep inserts isolated nodes again, and leaves their tombstones to the next.
    assert!((bytes..bytes + bytes / 100).contains(&cluster.status().vector_bytes));
    (0..3000).filter(|at| at % 4 > 0).for_each(|at| cluster.run(&format!("DEL k{at}")));
    cluster.finish_work();
    assert!(cluster.recall("*", rng) > 0.95, "after a mass deletion");
    (0..3000).for_each(|at| cluster.run(&format!("DEL k{at}")));
    cluster.finish_work();
    assert_eq!(cluster.status().vector_bytes, 0);
}

#[test]
fn a_vector_is_a_candidate_at_every_stage_of_the_graph() {
    let (mut cluster, rng) = (cluster(1, "HNSW", 4, "L2"), &mut Rng::new(3));
    let mut vectors = vec![None; 600];
    for _ in 0..3000 {
        let at = rng.below(600) as usize;
        vectors[at] = rng.chance(5, 6).then(|| random_vector(rng, 4));
        match &vectors[at] {
            Some(vector) => cluster.put(at, vector),
            None => cluster.run(&format!("DEL k{at}")),
        }
        cluster.work(rng.below(8000) as usize);
        let at = rng.below(600) as usize;
        if let Some(vector) = &vectors[at] {
            assert_eq!(cluster.near("*=>[KNN 1 @v $q]", vector, "NOCONTENT"), format!("[1 k{at}]"));
        }
    }
}

#[test]
fn copies_of_one_vector_trap_no_search() {
    let (mut cluster, rng) = (cluster(1, "HNSW", DIMENSIONS, "L2"), &mut Rng::new(4));
    (0..500).for_each(|at| cluster.put(at, &random_vector(rng, DIMENSIONS)));
    (500..1000).for_each(|at| cluster.put(at, &[0.0; DIMENSIONS]));
    cluster.finish_work();
    let rng = &mut Rng::new(4);
    let found = (0..500).filter(|at| {
        cluster.near("*=>[KNN 1 @v $q]", &random_vector(rng, DIMENSIONS), "NOCONTENT") == format!("[1 k{at}]")
    });
    assert!(found.count() > 490);
    assert_eq!(
        cluster.near("@group:[99 99]=>[KNN 5 @v $q]", &[0.0; DIMENSIONS], "NOCONTENT"),
        "[5 k599 k699 k799 k899 k999]"
    );
}

#[test]
fn wrong_vectors_are_reported() {
    let mut cluster = cluster(1, "FLAT", 2, "L2");
    cluster.put(0, &[1.0]);
    cluster.put(1, &[1.0, f32::NAN]);
    let status = cluster.status();
    assert_eq!((status.documents, status.failures.count), (0, 2));
    assert!(cluster.near("*=>[KNN 1 @v $q]", &[1.0], "").contains("blob size (4) does not match"));
}

#[test]
fn shards_that_share_a_bound_keep_their_recall() {
    let (mut cluster, rng) = (cluster(4, "HNSW", DIMENSIONS, "L2"), &mut Rng::new(5));
    (0..4400).for_each(|at| cluster.put(at, &random_vector(rng, DIMENSIONS)));
    cluster.finish_work();
    for filter in ["*", "@group:[0 79]"] {
        assert!(cluster.recall(filter, rng) > 0.95, "{filter}");
    }
}

/// A FLAT or HNSW index of two-dimensional JSON vectors, which `k0`, `k1` and so on have in this order.
fn plane(
    algorithm: &str,
    element: &str,
    metric: &str,
    points: impl IntoIterator<Item = [f64; 2]>,
) -> Cluster {
    let vector = format!("VECTOR {algorithm} 6 TYPE {element} DIM 2 DISTANCE_METRIC {metric}");
    let mut cluster = Cluster::new(2, &format!("ON JSON SCHEMA $ AS v {vector}"));
    for (at, [x, y]) in points.into_iter().enumerate() {
        cluster.run(&format!("JSON.SET k{at} $ [{x:e},{y:e}]"));
    }
    cluster.finish_work();
    cluster
}

impl Cluster {
    fn near_point(&mut self, query: &str, (element, point): (&str, [f64; 2]), options: &str) -> String {
        let bytes = match element {
            "FLOAT64" => point.map(f64::to_le_bytes).concat(),
            _ => blob(&point.map(|it| it as f32)),
        };
        let command = format!("FT.SEARCH index `{query}` {options} DIALECT 2 PARAMS 2 q");
        text(&self.call(Protocol::Resp2, &[&words(&command)[..], &[&bytes]].concat()))
    }
}

#[test]
fn float64_vectors_keep_all_their_digits() {
    let query = ("FLOAT64", [1e9 + 33.0, 0.0]);
    for algorithm in ["FLAT", "HNSW"] {
        let mut cluster = plane(algorithm, "FLOAT64", "L2", [[1e9 + 83.0, 0.0], [1e9 + 32.0, 0.0]]);
        let reply = cluster.near_point("*=>[KNN 2 @v $q AS d]", query, "RETURN 1 d");
        assert_eq!(reply, "[2 k1 [d 1] k0 [d 2500]]");
        for (radius, keys) in [("0.999999999999", "[0]"), ("2499.99999999", "[1 k1]"), ("2500", "[2 k0 k1]")]
        {
            let range = format!("@v:[VECTOR_RANGE {radius} $q]");
            assert_eq!(cluster.near_point(&range, query, "NOCONTENT"), keys, "{radius}");
        }
    }
    // The graph is searched only among many vectors.
    let mut cluster = plane("HNSW", "FLOAT64", "L2", (0..900).map(|at| [1e12 + f64::from(at), 0.0]));
    let reply =
        cluster.near_point("*=>[KNN 2 @v $q EF_RUNTIME 10]", ("FLOAT64", [1e12 + 70.7, 0.0]), "NOCONTENT");
    assert_eq!(reply, "[2 k71 k70]");
}

#[test]
fn the_nearest_vector_comes_first_at_every_magnitude() {
    let singles = [1e-40, 1e-25, 1e-10, 1.0, 1e20, 1e37].map(|scale| ("FLOAT32", scale));
    let doubles =
        [1e-310, 1e-200, 1e-151, 1e-50, 1.0, 1e50, 3e149, 1e200, 1e307].map(|scale| ("FLOAT64", scale));
    for (element, scale) in singles.into_iter().chain(doubles) {
        for (metric, query) in [("L2", [4.0, 0.0]), ("IP", [1.0, -2.0]), ("COSINE", [1.0, 0.0])] {
            // Equal distances would give the order of the keys, which is the reverse.
            let points = (0..5).map(|at| [f64::from(at) * scale, f64::from(4 - at) * scale]);
            let (mut cluster, query) = (plane("FLAT", element, metric, points), query.map(|it| it * scale));
            let reply = cluster.near_point("*=>[KNN 4 @v $q AS d]", (element, query), "NOCONTENT SORTBY d");
            assert_eq!(reply, "[4 k4 k3 k2 k1]", "{element} {metric} {scale:e}");
        }
    }
}

#[test]
fn small_angles_and_close_distances_are_distinguished() {
    for (element, metric, points) in [
        ("FLOAT32", "COSINE", [3e-5, 2e-5, 1e-5].map(|y| [1.0, y])),
        ("FLOAT64", "COSINE", [3e-12, 2e-12, 1e-12].map(|y| [1.0, y])),
        ("FLOAT64", "IP", [1.0, 2.0, 3.0].map(|x| [1e12 + x, 0.0])),
        ("FLOAT64", "L2", [3.0, 2.0, 1.0].map(|x| [1e12 + x, 0.0])),
    ] {
        let mut cluster = plane("FLAT", element, metric, points);
        let reply = cluster.near_point("*=>[KNN 3 @v $q]", (element, [1.0, 0.0]), "NOCONTENT");
        assert_eq!(reply, "[3 k2 k1 k0]", "{element} {metric}");
    }
}
