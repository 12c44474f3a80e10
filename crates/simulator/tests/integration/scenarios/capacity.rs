//! Clusters of more than three nodes whose memory fills.

use node::Node;
use simulator::capacity;
use simulator::faults::Injector;
use simulator::run::settings;
use simulator::world::{SECOND, Settings, World};

/// The findings of the capacity checker in a cluster without faults.
fn findings(shards: u32, policy: Option<&str>, bug: fn(&mut Settings)) -> Vec<String> {
    let mut settings = Settings {
        hosts: 5,
        workloads: Default::default(),
        clients: 0,
        lossy: false,
        engines: [].into(),
        ..settings(1)
    };
    settings.config.shards = shards;
    bug(&mut settings);
    let mut world = World::<Node>::new(settings, Injector::new(Vec::new()));
    world.run_until(10 * SECOND);
    capacity::check(&mut world, policy);
    world.violations().into_iter().map(|violation| violation.text).collect()
}

#[test]
#[ignore = "second tier"]
fn leaders_that_ignore_their_followers_memory_are_detected() {
    assert_eq!(findings(4, Some("allkeys-lru"), |_| {}), [""; 0]);
    let found = findings(4, Some("allkeys-lru"), |it| it.config.bugs.leaders_ignore_followers_memory = true);
    assert!(
        found.iter().any(|it| it.starts_with("a node holds") || it.starts_with("a cache has")),
        "{found:?}"
    );
}

#[test]
#[ignore = "second tier"]
fn a_balancer_that_ignores_memory_is_detected() {
    assert_eq!(findings(1, None, |_| {}), [""; 0]);
    let found = findings(1, None, |it| it.config.bugs.balancer_ignores_pressure = true);
    assert!(found.iter().any(|it| it.starts_with("a store refuses writes with")), "{found:?}");
}
