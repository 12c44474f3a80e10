//! `--dry-run`: the memory that the keys would take, and whether they fit.

use super::{Fixture, file_of, key, string};
use crate::common::{Dir, Node, Ports, run};
use keyspace::rdb::Value;

#[test]
fn a_dry_run_predicts_the_memory_and_says_whether_it_fits() {
    let fixture = Fixture::new("import-plan");
    let keys =
        Vec::from_iter((0..10_000).map(|number| key(0, &format!("key{number}"), string(&"v".repeat(1000)))));
    let path = fixture.file("dump.rdb", &file_of(&keys));

    let nowhere = format!("127.0.0.1:{}", Ports::free().client);
    let alone = run(&["import", &path, "--dry-run", "--addr", &nowhere]);
    assert!(alone.code == Some(0) && alone.out.contains("name a node of the target"), "{}", alone.out);

    fixture.call(&["CONFIG", "SET", "maxmemory", "8mb"]);
    let tight = fixture.import(&[&path, "--dry-run"]);
    assert!(tight.code == Some(3) && tight.out.contains("do NOT fit"), "{}", tight.out);

    fixture.call(&["CONFIG", "SET", "maxmemory", "14mb"]);
    let ample = fixture.import(&[&path, "--dry-run"]);
    assert!(ample.code == Some(0) && ample.out.contains("The keys fit."), "{}", ample.out);
    assert_eq!(fixture.import(&[&path]).code, Some(0));
    let used =
        fixture.node.status().expect("it is served")["machine"]["keyspace_bytes"].as_u64().expect("a number");
    let predicted = format!("about {} of memory", client::human::bytes(used));
    assert!(ample.out.contains(&predicted), "{predicted}: {}", ample.out);
}

#[test]
fn a_dry_run_knows_the_longest_element_that_a_memory_cap_allows() {
    let (dir, ports) = (Dir::new("import-plan-capped"), Ports::free());
    let node = Node::start_capped(ports, &dir);
    let capped = Fixture { dir, node, address: format!("127.0.0.1:{}", ports.client) };
    let uncapped = Fixture::new("import-plan-uncapped");
    uncapped.call(&["CONFIG", "SET", "maxmemory", "100mb"]);
    capped.call(&["DATABASE", "CREATE", "carts", "MODE", "available", "INDEX", "5"]);
    let cases = [
        (&uncapped, 0, 16, 0, 0, "The keys fit."),
        (&capped, 0, 6, 0, 0, "The keys fit."),
        (&capped, 0, 6, 26, 3, "The keys may NOT fit: one element has 6"),
        (&capped, 0, 16, 0, 3, "The keys do NOT fit: one element has 16"),
        (&capped, 5, 6, 0, 3, "The keys do NOT fit: one element has 6"),
    ];
    for (fixture, database, element_mib, other_mib, code, verdict) in cases {
        let others =
            (0..other_mib).map(|number| key(0, &format!("key{number}"), string(&"v".repeat(1 << 20))));
        let long = key(database, "long", Value::Set(vec![vec![b'v'; element_mib << 20]]));
        let path = fixture.file("dump.rdb", &file_of(&Vec::from_iter(others.chain([long]))));
        let plan = fixture.import(&[&path, "--dry-run"]);
        assert!(plan.out.contains(verdict), "{verdict}: {}", plan.out);
        assert_eq!(plan.code, Some(code));
        // Beside other keys, the outcome depends on the order in which the keys arrive.
        if other_mib == 0 {
            let import = fixture.import(&[&path]);
            assert_eq!(import.code == Some(0), code == 0, "{verdict}: {}", import.err);
            fixture.call(&["FLUSHALL"]);
        }
    }
}
