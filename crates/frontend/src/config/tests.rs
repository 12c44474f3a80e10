//! Tests of `CONFIG GET` and `CONFIG SET`.

use super::{ConfigChange, ConfigCommand};
use base::Duration;
use catalog::Catalog;
use catalog::acl::password::PasswordDigest;
use catalog::command::{CatalogCommand, Setting};
use catalog::member::Addresses;
use catalog::memory::EvictionPolicy;
use catalog::state::setting;
use env::api::Config;
use keyspace::usage::LfuConfig;
use resp::{Protocol, Writer};

fn configured() -> (Config, Catalog) {
    let config = Config {
        addresses: Addresses { client: "h:7000".to_string(), ..Addresses::default() },
        ..Config::default()
    };
    let catalog = Catalog::bootstrap(&config.initial_cluster(), 1, [0, 0]);
    (config, catalog)
}

fn set(args: &[&str]) -> Result<Vec<ConfigChange>, String> {
    let (config, catalog) = configured();
    let args: Vec<&str> = ["set"].iter().chain(args).copied().collect();
    match ConfigCommand::parse(&args, &config, &catalog)? {
        ConfigCommand::Set(changes) => Ok(changes),
        other => panic!("CONFIG SET was read as {other:?}"),
    }
}

#[test]
fn config_get_gives_every_parameter_that_matches_once() {
    let (config, catalog) = configured();
    let names = |patterns: &[&str]| {
        super::get(patterns, &config, &catalog).into_iter().map(|(name, _)| name).collect::<Vec<_>>()
    };
    assert_eq!(
        names(&["MAX*", "maxmemory", "save"]),
        [
            "maxclients",
            "maxmemory",
            "maxmemory-clients",
            "maxmemory-eviction-tenacity",
            "maxmemory-policy",
            "maxmemory-samples",
            "save"
        ]
    );
    assert_eq!(names(&["nothing*"]), Vec::<&str>::new());
    let all = names(&["*"]);
    assert!(all.is_sorted(), "{all:?}");
    assert_eq!(all.len(), 159);
    for (name, value) in [
        ("appendonly", "yes"),
        ("appendfsync", "always"),
        ("save", ""),
        ("databases", "16"),
        ("maxclients", "10000"),
        ("port", "7000"),
        ("request-timeout", "4500"),
        ("pipeline-order", "connection"),
        ("protected-mode", "yes"),
        ("proto-max-bulk-len", "536870912"),
        ("shards", "1"),
        ("requirepass", ""),
        ("election-timeout", "300"),
    ] {
        assert_eq!(super::get(&[name], &config, &catalog), [(name, value.to_string())]);
    }
    let mut bytes = Vec::new();
    super::write_get_reply(&["save"], &config, &catalog, &mut Writer::new(&mut bytes, Protocol::Resp3));
    assert_eq!(bytes, b"%1\r\n$4\r\nsave\r\n$0\r\n\r\n");
}

#[test]
fn config_set_changes_the_node_or_the_catalog() {
    let (mut config, mut catalog) = configured();
    let args = [
        "maxclients",
        "7",
        "REQUEST-TIMEOUT",
        "250",
        "pipeline-order",
        "Strict",
        "protected-mode",
        "no",
        "requirepass",
        "secret",
        "appendonly",
        "YES",
    ];
    let changes = set(&args).expect("all of them can be set");
    assert_eq!(changes.len(), 5, "what is so already is no change");
    for change in &changes {
        change.apply(&mut config);
        if let Some(setting) = change.cluster_setting() {
            catalog.apply(CatalogCommand::SetAll { settings: vec![setting] });
        }
    }
    assert_eq!((config.clients_max, config.request_timeout), (7, Duration::from_millis(250)));
    assert!(config.pipeline_order == env::api::PipelineOrder::Strict && !config.protected_mode);
    assert_eq!(catalog.password(), Some(PasswordDigest::of(b"secret")));
    // The output of CONFIG GET can be passed to CONFIG SET.
    let shown = super::get(&["requirepass"], &config, &catalog).remove(0).1;
    assert_eq!(set(&["requirepass", &shown]), Ok(vec![ConfigChange::Password(catalog.password())]));
    let unset = set(&["requirepass", ""]).expect("no password is a password").remove(0);
    assert_eq!(unset.cluster_setting(), Some(Setting { key: setting::REQUIREPASS.to_string(), value: None }));
}

#[test]
fn memory_limits_are_cluster_wide_and_accept_units() {
    let (config, mut catalog) = configured();
    let shown = |catalog: &Catalog, name: &str| super::get(&[name], &config, catalog).remove(0).1;
    assert_eq!(shown(&catalog, "maxmemory"), "0");
    for (value, bytes) in
        [("100mb", 104_857_600u64), ("1G", 1_000_000_000), ("2Kb", 2048), ("7b", 7), ("9", 9)]
    {
        let changes = set(&["MaxMemory", value]).expect("a size");
        let setting = changes[0].cluster_setting().expect("it is the cluster's");
        catalog.apply(CatalogCommand::SetAll { settings: vec![setting] });
        assert_eq!(shown(&catalog, "maxmemory"), bytes.to_string());
        assert_eq!(catalog::settings::memory::from_catalog(&catalog).bytes, bytes);
    }
    for value in ["100xb", "-1", "50%", "1.5mb", "", "mb", "99999999999999gb"] {
        let why = "argument must be a memory value";
        let error = format!("ERR CONFIG SET failed (possibly related to argument 'maxmemory') - {why}");
        assert_eq!(set(&["maxmemory", value]), Err(error), "{value}");
    }
    for (name, value, why) in [
        (
            "maxmemory-policy",
            "foo",
            "argument(s) must be one of the following: volatile-lru, volatile-lfu, volatile-random, volatile-ttl, \
             allkeys-lru, allkeys-lfu, allkeys-random, noeviction",
        ),
        ("maxmemory-samples", "0", "argument must be between 1 and 64 inclusive"),
        ("maxmemory-eviction-tenacity", "101", "argument must be between 0 and 100 inclusive"),
        ("lfu-log-factor", "-1", "argument must be between 0 and 2147483647 inclusive"),
        ("lfu-decay-time", "x", "argument couldn't be parsed into an integer"),
    ] {
        let error = format!("ERR CONFIG SET failed (possibly related to argument '{name}') - {why}");
        assert_eq!(set(&[name, value]), Err(error));
    }
    for (name, value) in [
        ("maxmemory-policy", "allkeys-LFU"),
        ("maxmemory-samples", "7"),
        ("maxmemory-eviction-tenacity", "50"),
        ("lfu-log-factor", "3"),
        ("lfu-decay-time", "0"),
    ] {
        let changes = set(&[name, value]).expect("it can be set");
        let setting = changes[0].cluster_setting().expect("it is the cluster's");
        catalog.apply(CatalogCommand::SetAll { settings: vec![setting] });
        assert_eq!(shown(&catalog, name), value.to_ascii_lowercase());
    }
    let limits = catalog::settings::memory::from_catalog(&catalog);
    assert_eq!((limits.policy, limits.samples, limits.tenacity), (EvictionPolicy::ALLKEYS_LFU, 7, 50));
    assert_eq!(limits.lfu, LfuConfig { enabled: true, log_factor: 3, decay_minutes: 0 });
}

#[test]
fn config_set_errors_match_redis() {
    let failed = |name: &str, why: &str| {
        Err(format!("ERR CONFIG SET failed (possibly related to argument '{name}') - {why}"))
    };
    assert_eq!(
        set(&["maxclients", "1", "foo", "bar"]),
        Err("ERR Unknown option or number of arguments for CONFIG SET - 'foo'".to_string())
    );
    assert_eq!(
        set(&["maxclients"]),
        Err("ERR wrong number of arguments for 'config|set' command".to_string())
    );
    assert_eq!(set(&["maxclients", "1", "save"]), Err("ERR syntax error".to_string()));
    assert_eq!(
        set(&["maxclients", "x"]),
        failed("maxclients", "argument couldn't be parsed into an integer")
    );
    assert_eq!(
        set(&["maxclients", "0"]),
        failed("maxclients", "argument must be between 1 and 4294967295 inclusive")
    );
    assert_eq!(set(&["protected-mode", "on"]), failed("protected-mode", "argument must be 'yes' or 'no'"));
    assert_eq!(
        set(&["pipeline-order", "x"]),
        failed("pipeline-order", "argument(s) must be one of the following: connection, shard, strict")
    );
    assert_eq!(
        set(&["appendfsync", "no"]),
        failed("appendfsync", "argument(s) must be one of the following: always, everysec")
    );
    let elsewhere = "Unable to listen on this port: a node's port is given when it is started (--port)";
    assert_eq!(set(&["port", "7"]), failed("port", elsewhere));
    assert_eq!(set(&["maxclients", "1", "MAXCLIENTS", "2"]), failed("maxclients", "duplicate parameter"));
    let (config, catalog) = configured();
    let parse = |args: &[&str]| ConfigCommand::parse(args, &config, &catalog);
    assert_eq!(parse(&["rewrite"]), Err("ERR The server is running without a config file".to_string()));
    assert_eq!(parse(&["resetstat"]), Ok(ConfigCommand::ResetStat));
    assert_eq!(parse(&["get"]), Err("ERR wrong number of arguments for 'config|get' command".to_string()));
    assert_eq!(parse(&["x"]), Err("ERR unknown subcommand 'x'. Try CONFIG HELP.".to_string()));
}
