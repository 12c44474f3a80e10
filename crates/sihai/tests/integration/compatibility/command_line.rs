//! The command line of the releases still works: subcommands, flags, environment variables, keys of the
//! configuration file and exit statuses.

use super::names::{Names, assert_all_exist, pinned};
use super::{Binary, Release, addr, succeed, texts};
use crate::common::timing::Timing;
use crate::common::{Dir, Node, Ports, run_command, wait_for, wait_voters};
use std::path::Path;

/// A setting of `sihai serve` that CONFIG GET shows: the name, a value, and the parameter with what it then
/// shows.
type Shown = (&'static str, &'static str, &'static str, &'static str);
/// A setting that it doesn't show: the name, a valid value and an invalid one, if a start rejects any. `PEER`
/// stands for the node's peer address, and `PORT` for a free port.
type NotShown = (&'static str, &'static str, &'static str);

const SHOWN_0_1_0: [Shown; 12] = [
    ("shards", "3", "shards", "3"),
    ("protected-mode", "no", "protected-mode", "no"),
    ("request-timeout", "1m", "request-timeout", "60000"),
    ("election-timeout", "900ms", "election-timeout", "900"),
    ("heartbeat-interval", "70ms", "heartbeat-interval", "70"),
    ("lease-reads", "no", "lease-reads", "no"),
    ("clock-drift-permille", "40", "clock-drift", "40"),
    ("clock-skew-max", "20s", "clock-skew-max", "20000"),
    ("clients-max", "77", "maxclients", "77"),
    ("log-bytes-max", "3mb", "log-bytes-max", "3145728"),
    ("log-segments-max", "9", "log-segments-max", "9"),
    ("snapshot-chunk-bytes", "8kb", "snapshot-chunk-bytes", "8192"),
];

const NOT_SHOWN_0_1_0: [NotShown; 11] = [
    ("bind", "127.0.0.1", "0.0.0.0"),
    ("engines", "1", "0"),
    ("advertise", "127.0.0.1", "0.0.0.0"),
    ("log-level", "info", "a=b=c"),
    ("log-format", "json", "wrong"),
    ("client-output-bytes-max", "1gb", "wrong"),
    ("client-pending-max", "100", "0"),
    ("client-pending-bytes-max", "1mb", "wrong"),
    ("segment-bytes", "1048576", "wrong"),
    ("log-cache-bytes", "1mb", "wrong"),
    ("join", "", "no-port"),
];

const SHOWN_0_2_0: [Shown; 4] = [
    ("maxmemory", "1gb", "maxmemory", "1073741824"),
    ("client-idle-timeout", "1h", "timeout", "3600"),
    ("pipeline-order", "shard", "pipeline-order", "shard"),
    ("cluster-version-hold", "yes", "cluster-version-hold", "yes"),
];

const NOT_SHOWN_0_2_0: [NotShown; 16] = [
    ("http-bind", "127.0.0.1", "127.0.0.1:80"),
    ("http-host", "console.example", "a/b"),
    ("http-auth", "no", "wrong"),
    ("console", "no", "wrong"),
    ("initial-members", "PEER", "no-port"),
    ("advertise-peer", "PEER", "0.0.0.0"),
    ("zone", "north", "a,b"),
    ("drain-delay", "10ms", "wrong"),
    ("requirepass-file", "secret", "no-such-file"),
    ("cluster-secret-file", "secret", "no-such-file"),
    ("previous-cluster-secret-file", "previous-secret", "no-such-file"),
    ("tls-ca-file", "tls/ca.crt", "no-such-file"),
    ("tls-cert-file", "tls/node.crt", "no-such-file"),
    ("tls-key-file", "tls/node.key", "no-such-file"),
    ("tls-mode", "optional", "wrong"),
    ("tls-auth-clients", "no", "wrong"),
];

const SHOWN_0_3_0: [Shown; 2] =
    [("io-threads", "2", "io-threads", "2"), ("script-timeout", "2m", "script-timeout", "120000")];

/// The last four are older, and the peers' certificates need them.
const NOT_SHOWN_0_3_0: [NotShown; 9] = [
    ("sentinel-port", "PORT", "wrong"),
    ("backup-key-file", "backup-key", ""),
    ("tls-peer-ca-file", "tls/ca.crt", "no-such-file"),
    ("tls-peer-cert-file", "tls/node.crt", "no-such-file"),
    ("tls-peer-key-file", "tls/node.key", "no-such-file"),
    ("tls-ca-file", "tls/ca.crt", "no-such-file"),
    ("tls-cert-file", "tls/node.crt", "no-such-file"),
    ("tls-key-file", "tls/node.key", "no-such-file"),
    ("tls-mode", "optional", "wrong"),
];

const SHOWN_0_4_0: [Shown; 2] = [
    ("value-cache-bytes", "2mb", "value-cache-bytes", "2097152"),
    ("cold-value-bytes-min", "1kb", "cold-value-bytes-min", "1024"),
];

const SECRET: &str = "a-secret-of-16-bytes-or-more";

/// The three places in which a setting of `sihai serve` can be given.
#[derive(Clone, Copy, Debug)]
enum Source {
    Flags,
    Environment,
    File,
}

impl Source {
    /// `sihai serve` with these settings.
    fn serve(self, dir: &Dir, settings: &[(&str, String)]) -> std::process::Command {
        let mut command = Binary::current().command(&["serve"]);
        // If `dir` were ignored, the default directory would be made here.
        command.current_dir(dir.path()).env_remove("SIHAI_SHARDS");
        let mut file = String::new();
        for (name, value) in settings {
            match self {
                Self::Flags => _ = command.arg(format!("--{name}")).arg(value),
                Self::Environment => _ = command.env(variable_of(name), value),
                Self::File if value.parse::<u64>().is_ok() => file += &format!("{name} = {value}\n"),
                Self::File => file += &format!("{name} = {value:?}\n"),
            }
        }
        if matches!(self, Self::File) {
            std::fs::write(dir.at("sihai.toml"), file).expect("it can be written");
            command.args(["--config", "sihai.toml"]);
        }
        command
    }
}

fn variable_of(setting: &str) -> String {
    format!("SIHAI_{}", setting.to_uppercase().replace('-', "_"))
}

/// The subcommands, flags and environment variables that `--help` names.
pub fn documented_names(binary: &Binary) -> Names {
    let mut names = Names::new();
    let mut pending = listed_subcommands(&binary.run(&["--help"]).out, "");
    while let Some(subcommand) = pending.pop() {
        names.insert(format!("subcommand {subcommand}"));
        let help = binary.run(&["help"].into_iter().chain(subcommand.split(' ')).collect::<Vec<_>>()).out;
        if !subcommand.ends_with("help") {
            pending.extend(listed_subcommands(&help, &format!("{subcommand} ")));
        }
        for line in help.lines().map(str::trim_start) {
            // Wrapped prose can begin with a flag, too, and so can the end of a wrapped default.
            let (head, _) = line.split_once("  ").unwrap_or((line, ""));
            let words: Vec<&str> = head.split([' ', ',']).filter(|word| !word.is_empty()).collect();
            if words.iter().all(|word| word.starts_with(['-', '<', '['])) {
                let flags = words.iter().filter(|word| word.starts_with('-') && !word.ends_with(']'));
                names.extend(flags.map(|flag| format!("flag {subcommand} {flag}")));
            }
        }
        let words = help.split(|character: char| !character.is_ascii_uppercase() && character != '_');
        let variables = words
            .filter(|word| matches!(word.split_once('_'), Some(("SIHAI" | "AWS", name)) if !name.is_empty()));
        names.extend(variables.map(|variable| format!("variable {subcommand} {variable}")));
    }
    names
}

fn listed_subcommands(help: &str, prefix: &str) -> Vec<String> {
    let listed = help.lines().skip_while(|line| *line != "Commands:").skip(1);
    let listed = listed.take_while(|line| !line.is_empty()).filter_map(|line| line.strip_prefix("  "));
    let names = listed.filter_map(|line| line.split(' ').next()).filter(|name| !name.is_empty());
    names.map(|name| format!("{prefix}{name}")).collect()
}

#[test]
fn subcommands_flags_and_variables_of_0_4_0_still_exist() {
    let found = documented_names(&Binary::current());
    assert_all_exist(&pinned(&["subcommand", "flag", "variable"]), &found);
}

/// The settings that a release has added.
fn cases(release: Release) -> (&'static [Shown], &'static [NotShown]) {
    match release {
        Release::V0_1_0 => (&SHOWN_0_1_0, &NOT_SHOWN_0_1_0),
        Release::V0_2_0 => (&SHOWN_0_2_0, &NOT_SHOWN_0_2_0),
        Release::V0_3_0 => (&SHOWN_0_3_0, &NOT_SHOWN_0_3_0),
        Release::V0_4_0 => (&SHOWN_0_4_0, &[]),
    }
}

/// Valid values for the settings that a release has added, for a node that creates a cluster.
fn valid_settings(release: Release, dir: &Dir, ports: Ports) -> Vec<(&'static str, String)> {
    let mut settings = vec![
        ("dir", dir.at("data")),
        ("port", ports.client.to_string()),
        ("peer-port", ports.peer.to_string()),
        ("http-port", ports.http.to_string()),
    ];
    let (shown, not_shown) = cases(release);
    settings.extend(shown.iter().map(|(name, value, ..)| (*name, value.to_string())));
    let others = not_shown.iter().filter(|(_, value, _)| !value.is_empty());
    settings.extend(others.map(|&(name, value, _)| match value {
        "PEER" => (name, format!("127.0.0.1:{}", ports.peer)),
        "PORT" => (name, Ports::free().client.to_string()),
        _ => (name, value.to_string()),
    }));
    settings
}

/// A working directory with the files that those settings name.
fn working_directory(release: Release) -> Dir {
    let dir = Dir::new("settings");
    if release >= Release::V0_2_0 {
        std::fs::write(dir.at("secret"), SECRET).expect("it can be written");
        std::fs::write(dir.at("previous-secret"), SECRET.to_uppercase()).expect("it can be written");
        std::fs::write(dir.at("backup-key"), "0f".repeat(32)).expect("it can be written");
        Binary::current().succeed(&["certs", "--out", &dir.at("tls"), "--host", "127.0.0.1"]);
    }
    dir
}

#[test]
fn every_setting_of_serve_has_a_case_here() {
    let dir = Dir::new("cases");
    let others = ["join", "cluster-secret-file", "config", "help"];
    let mut covered = Names::from(others.map(|name| format!("flag serve --{name}")));
    for release in [Release::V0_1_0, Release::V0_2_0, Release::V0_3_0, Release::V0_4_0] {
        let valid = valid_settings(release, &dir, Ports::free());
        covered.extend(valid.iter().map(|(name, _)| format!("flag serve --{name}")));
    }
    let flags = pinned(&["flag"]).into_iter().filter(|flag| flag.starts_with("flag serve --"));
    assert_all_exist(&flags.collect(), &covered);
}

#[test]
fn settings_of_0_1_0_take_effect_as_flags_as_variables_and_in_a_file() {
    check_valid_settings(Release::V0_1_0);
}

#[test]
fn settings_of_0_2_0_take_effect_as_flags_as_variables_and_in_a_file() {
    check_valid_settings(Release::V0_2_0);
}

#[test]
fn settings_of_0_3_0_take_effect_as_flags_as_variables_and_in_a_file() {
    check_valid_settings(Release::V0_3_0);
}

#[test]
fn settings_of_0_4_0_take_effect_as_flags_as_variables_and_in_a_file() {
    check_valid_settings(Release::V0_4_0);
}

fn check_valid_settings(release: Release) {
    // Started together, because a node with a secret listens for seconds before it creates its cluster.
    let started = [Source::Flags, Source::Environment, Source::File].map(|source| {
        let (dir, ports) = (working_directory(release), Ports::free());
        let node = Node::spawn(source.serve(&dir, &valid_settings(release, &dir, ports)), ports);
        (source, dir, node)
    });
    for (source, dir, mut node) in started {
        node.wait_ready();
        let mut client = node.client();
        let status = node.status().expect("it is served");
        if release == Release::V0_2_0 {
            succeed(&mut client, &format!("AUTH {SECRET}"));
            // The node asks for these two once it runs.
            wait_for("the zone and the hold", || {
                let status = node.status()?;
                (status["nodes"][0]["zone"] == "north" && status["cluster_version_hold"] == true)
                    .then_some(())
            });
        }
        if release == Release::V0_3_0 {
            Binary::current().succeed(&["backup", "start", &dir.at("backup"), &addr(&node)]);
            assert_eq!(
                node.status().expect("it is served")["backup"]["settings"]["encrypted"],
                true,
                "{source:?}"
            );
        }
        for (_, _, parameter, shown) in cases(release).0 {
            assert_eq!(
                texts(&client.call(&["CONFIG", "GET", parameter])),
                [*parameter, *shown],
                "{source:?}"
            );
        }
        assert!(Path::new(&dir.at("data/sihai")).exists(), "{source:?}");
        assert_eq!(status["nodes"][0]["peer"], format!("127.0.0.1:{}", node.ports.peer), "{source:?}");
    }
}

#[test]
fn wrong_values_of_0_1_0_are_rejected_as_flags_as_variables_and_in_a_file() {
    check_wrong_settings(Release::V0_1_0);
}

#[test]
fn wrong_values_of_0_2_0_are_rejected_as_flags_as_variables_and_in_a_file() {
    check_wrong_settings(Release::V0_2_0);
}

#[test]
fn wrong_values_of_0_3_0_are_rejected_as_flags_as_variables_and_in_a_file() {
    check_wrong_settings(Release::V0_3_0);
}

/// Shows that a setting without a visible effect is read: an ignored one would let the node start.
fn check_wrong_settings(release: Release) {
    let wrong = cases(release)
        .1
        .iter()
        .map(|(name, _, wrong)| (*name, *wrong))
        .filter(|(_, wrong)| !wrong.is_empty());
    let (dir, ports) = (working_directory(release), Ports::free());
    for source in [Source::Flags, Source::Environment, Source::File] {
        for (name, value) in wrong.clone().chain([("cluster-secret-file", "no-such-file")]) {
            let mut settings = valid_settings(release, &dir, ports);
            settings.retain(|(other, _)| *other != name);
            settings.push((name, value.to_string()));
            let mut node = Node::spawn(source.serve(&dir, &settings), ports);
            assert_eq!(node.wait_exit().code(), Some(2), "{source:?}: {name} = {value}");
        }
    }
    let mut command = Source::Flags.serve(&dir, &valid_settings(release, &dir, ports));
    command.env("SIHAI_CONFIG", "no-such-file");
    assert_eq!(Node::spawn(command, ports).wait_exit().code(), Some(2));
}

#[test]
fn the_variables_of_the_tools_take_effect() {
    let (binary, dir) = (Binary::current(), Dir::new("tools"));
    let node = binary.single(&dir);
    let mut client = node.client();
    succeed(&mut client, "ACL SETUSER ann on >secret ~* &* +@all");
    succeed(&mut client, "ACL SETUSER default off");
    let (address, file) = (format!("127.0.0.1:{}", node.ports.client), dir.at("dump.rdb"));
    for arguments in [&["status"][..], &["database", "list"], &["export", &file], &["import", &file]] {
        let variables = [("SIHAI_ADDR", address.as_str()), ("SIHAI_USER", "ann"), ("SIHAI_AUTH", "secret")];
        let output = run_command(binary.command(arguments).envs(variables));
        assert_eq!(output.code, Some(0), "{arguments:?}: {}", output.err);
    }
}

/// An RDB file with a string and a module's value, without a checksum.
const FILE_WITH_A_MODULE: &[u8] =
    b"REDIS0009\xfe\x00\x00\x01k\x01v\x07\x01m\x81\x01\x02\x03\x04\x05\x06\x07\x00\x00\xff\0\0\0\0\0\0\0\0";

#[track_caller]
fn expect(status: i32, arguments: &[&str]) {
    let output = Binary::current().run(arguments);
    assert_eq!(output.code, Some(status), "{arguments:?}: {}", output.err);
}

#[test]
fn exit_statuses_keep_their_meaning() {
    let (binary, dir) = (Binary::current(), Dir::new("statuses"));
    let mut node = binary.single(&dir);
    let (address, nobody) = (node.ports.client, Ports::free().client);
    let (address, nobody) = (format!("127.0.0.1:{address}"), format!("127.0.0.1:{nobody}"));
    let (data, exported, module) = (dir.at("0"), dir.at("exported.rdb"), dir.at("module.rdb"));
    std::fs::write(&module, FILE_WITH_A_MODULE).expect("it can be written");
    expect(0, &["version"]);
    expect(0, &["--version"]);
    expect(0, &["--help"]);
    expect(2, &[]);
    expect(2, &["no-such-subcommand"]);
    expect(2, &["serve", "--no-such-flag"]);
    expect(0, &["status", "--addr", &address]);
    expect(1, &["status", "--addr", &nobody]);
    expect(0, &["database", "list", "--addr", &address]);
    expect(1, &["database", "info", "no-such-database", "--addr", &address]);
    expect(3, &["import", &module, "--addr", &address]);
    expect(1, &["import", &dir.at("no-such-file"), "--addr", &address]);
    expect(0, &["export", &exported, "--addr", &address]);
    expect(1, &["export", &exported, "--addr", &address]);
    expect(1, &["import", &exported, "--addr", &address]);
    expect(0, &["import", &exported, "--addr", &address, "--replace", "--restart"]);
    // Its ports and its directory are in use.
    assert_eq!(binary.start(node.ports, &["--dir", &dir.at("other")]).wait_exit().code(), Some(1));
    assert_eq!(binary.start(Ports::free(), &["--dir", &data]).wait_exit().code(), Some(1));
    assert_eq!(node.terminate().code(), Some(0));
    expect(0, &["check", "--dir", &data]);
    expect(1, &["check", "--dir", &dir.at("no-such-directory")]);
}

#[test]
fn exit_statuses_of_0_2_0_keep_their_meaning() {
    let (binary, dir) = (Binary::current(), Dir::new("new-statuses"));
    let mut nodes =
        binary.cluster(&dir, 3, &[&["--shards", "2"][..], &Timing::SlowElections.flags()].concat());
    nodes.iter().for_each(|node| wait_voters(node, 3));
    let (addr, backup, library) = (addr(&nodes[0]), dir.at("backup"), dir.at("library.lua"));
    let wait_check = |status: i32| {
        wait_for("the health", || (binary.run(&["status", "--check", &addr]).code? == status).then_some(()));
    };
    wait_check(0);
    expect(0, &["completions", "bash"]);
    expect(0, &["certs", "--out", &dir.at("tls"), "--host", "127.0.0.1"]);
    expect(1, &["certs", "--out", &dir.at("tls"), "--host", "127.0.0.1"]);
    expect(0, &["node", "list", &addr]);
    expect(1, &["node", "remove", "99", &addr]);

    succeed(&mut nodes[0].client(), "SET key text");
    let source =
        "#!lua name=l\nredis.register_function('add', function(keys) redis.call('INCR', keys[1]) end)";
    std::fs::write(&library, source).expect("it can be written");
    expect(0, &["job", "run", &library, "add", "--name", "done", "--match", "none", &addr]);
    expect(3, &["job", "run", &library, "add", "--name", "skipping", "--skip", "1", &addr]);
    expect(1, &["job", "run", &library, "add", "--name", "paused", &addr]);

    expect(0, &["backup", "create", &backup, &addr]);
    expect(0, &["backup", "verify", &backup]);
    expect(0, &["restore", &backup, "--dry-run", "--db", "0", "--into", "5", &addr]);
    // The cluster has keys.
    expect(1, &["restore", &backup, &addr]);

    // Only the third node has this database.
    let mut client = nodes[2].client();
    for command in ["DATABASE CREATE cache MODE local", "SELECT cache", "SET key value"] {
        succeed(&mut client, command);
    }
    expect(3, &["export", &dir.at("exported.rdb"), &addr]);
    assert!(nodes[2].terminate().success());
    wait_check(3);
    expect(3, &["backup", "create", &backup, &addr]);
    nodes[1].kill();
    wait_check(1);
    expect(0, &["recover", "--dir", &dir.at("1")]);
    expect(1, &["recover", "--dir", &dir.at("0")]);
}

#[test]
fn exit_statuses_of_0_3_0_keep_their_meaning() {
    let dir = Dir::new("shard-statuses");
    let flags = [&["--shards", "1"][..], &Timing::SlowElections.flags()].concat();
    let nodes = Binary::current().cluster(&dir, 1, &flags);
    let addr = addr(&nodes[0]);
    expect(0, &["shard", "grow", "2", &addr]);
    expect(0, &["shard", "list", &addr]);
    expect(0, &["verify", &addr]);
    // There is none.
    expect(3, &["backup", "status", &addr]);
}
