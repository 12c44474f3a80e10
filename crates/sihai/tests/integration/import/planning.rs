//! `--dry-run`: the memory that the keys would take, and whether they fit.

use super::{Fixture, file_of, key, string};
use crate::common::{Ports, run};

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
