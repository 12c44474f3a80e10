//! The command line of 0.1.0 still works: subcommands, flags, environment variables, keys of the
//! configuration file and exit statuses.

use super::names::{Names, assert_all_exist, pinned};
use super::{Binary, succeed, texts};
use crate::common::{Dir, Node, Ports, run_command};
use std::path::Path;

/// Settings of `sihai serve` that CONFIG GET shows: the name, a value, and the parameter with what it then
/// shows.
const SHOWN: [(&str, &str, &str, &str); 13] = [
    ("shards", "3", "shards", "3"),
    ("protected-mode", "no", "protected-mode", "no"),
    ("request-timeout", "1m", "request-timeout", "60000"),
    ("election-timeout", "900ms", "election-timeout", "900"),
    ("heartbeat-interval", "70ms", "heartbeat-interval", "70"),
    ("lease-reads", "no", "lease-reads", "no"),
    ("clock-drift-permille", "40", "clock-drift", "40"),
    ("clock-skew-max", "20s", "clock-skew-max", "20000"),
    ("pipeline-order-strict", "yes", "pipeline-order", "strict"),
    ("clients-max", "77", "maxclients", "77"),
    ("log-bytes-max", "3mb", "log-bytes-max", "3145728"),
    ("log-segments-max", "9", "log-segments-max", "9"),
    ("snapshot-chunk-bytes", "8kb", "snapshot-chunk-bytes", "8192"),
];

/// Settings that it doesn't show: the name, a valid value and an invalid one.
const NOT_SHOWN: [(&str, &str, &str); 11] = [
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
        command.current_dir(dir.path());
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
    let overview = binary.run(&["--help"]).out;
    let listed = overview.lines().skip_while(|line| *line != "Commands:").skip(1);
    let listed = listed.take_while(|line| !line.is_empty()).filter_map(|line| line.strip_prefix("  "));
    for subcommand in listed.filter_map(|line| line.split(' ').next()).filter(|name| !name.is_empty()) {
        names.insert(format!("subcommand {subcommand}"));
        let help = binary.run(&["help", subcommand]).out;
        for line in help.lines().map(str::trim_start) {
            // Wrapped prose can begin with a flag, too.
            let (head, _) = line.split_once("  ").unwrap_or((line, ""));
            let words: Vec<&str> = head.split([' ', ',']).filter(|word| !word.is_empty()).collect();
            if words.iter().all(|word| word.starts_with(['-', '<', '['])) {
                let flags = words.iter().filter(|word| word.starts_with('-'));
                names.extend(flags.map(|flag| format!("flag {subcommand} {flag}")));
            }
        }
        let words = help.split(|character: char| !character.is_ascii_uppercase() && character != '_');
        let variables = words.filter(|word| word.strip_prefix("SIHAI_").is_some_and(|name| !name.is_empty()));
        names.extend(variables.map(|variable| format!("variable {subcommand} {variable}")));
    }
    names
}

#[test]
fn subcommands_flags_and_variables_still_exist() {
    let found = documented_names(&Binary::current());
    assert_all_exist(&pinned(&["subcommand", "flag", "variable"]), &found);
}

/// Valid values for all settings of a node that creates a cluster.
fn all_settings(dir: &Dir, ports: Ports) -> Vec<(&'static str, String)> {
    let mut settings = vec![
        ("dir", dir.at("data")),
        ("port", ports.client.to_string()),
        ("peer-port", ports.peer.to_string()),
        ("http-port", ports.http.to_string()),
    ];
    settings.extend(SHOWN.map(|(name, value, ..)| (name, value.to_string())));
    let others = NOT_SHOWN.iter().filter(|(_, value, _)| !value.is_empty());
    settings.extend(others.map(|(name, value, _)| (*name, value.to_string())));
    settings
}

#[test]
fn every_setting_of_serve_has_a_case_here() {
    let dir = Dir::new("cases");
    let valid = all_settings(&dir, Ports::free()).into_iter().map(|(name, _)| name);
    let covered = valid.chain(["join", "cluster-secret-file", "config", "help"]);
    let covered = covered.map(|name| format!("flag serve --{name}")).collect();
    let flags = pinned(&["flag"]).into_iter().filter(|flag| flag.starts_with("flag serve --")).collect();
    assert_all_exist(&flags, &covered);
}

#[test]
fn settings_take_effect_as_flags_as_variables_and_in_a_file() {
    for source in [Source::Flags, Source::Environment, Source::File] {
        let (dir, ports) = (Dir::new("settings"), Ports::free());
        let mut node = Node::spawn(source.serve(&dir, &all_settings(&dir, ports)), ports);
        node.wait_ready();
        let mut client = node.client();
        for (_, _, parameter, shown) in SHOWN {
            assert_eq!(texts(&client.call(&["CONFIG", "GET", parameter])), [parameter, shown], "{source:?}");
        }
        assert!(Path::new(&dir.at("data/sihai")).exists(), "{source:?}");
        let status = node.status().expect("it is served");
        assert_eq!(status["nodes"][0]["peer"], format!("127.0.0.1:{}", ports.peer), "{source:?}");
    }
}

/// Shows that a setting without a visible effect is read: an ignored one would let the node start.
#[test]
fn wrong_values_are_rejected_as_flags_as_variables_and_in_a_file() {
    let wrong = NOT_SHOWN.map(|(name, _, wrong)| (name, wrong));
    for source in [Source::Flags, Source::Environment, Source::File] {
        let (dir, ports) = (Dir::new("wrong"), Ports::free());
        for (name, value) in wrong.into_iter().chain([("cluster-secret-file", "no-such-file")]) {
            let mut settings = all_settings(&dir, ports);
            settings.retain(|(other, _)| *other != name);
            settings.push((name, value.to_string()));
            let mut node = Node::spawn(source.serve(&dir, &settings), ports);
            assert_eq!(node.wait_exit().code(), Some(2), "{source:?}: {name} = {value}");
        }
    }
    let (dir, ports) = (Dir::new("wrong-file"), Ports::free());
    let mut command = Source::Flags.serve(&dir, &all_settings(&dir, ports));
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

#[test]
fn exit_statuses_keep_their_meaning() {
    let (binary, dir) = (Binary::current(), Dir::new("statuses"));
    let mut node = binary.single(&dir);
    let (address, nobody) = (node.ports.client, Ports::free().client);
    let (address, nobody) = (format!("127.0.0.1:{address}"), format!("127.0.0.1:{nobody}"));
    let (data, exported, module) = (dir.at("0"), dir.at("exported.rdb"), dir.at("module.rdb"));
    std::fs::write(&module, FILE_WITH_A_MODULE).expect("it can be written");
    let expect = |status: i32, arguments: &[&str]| {
        let output = binary.run(arguments);
        assert_eq!(output.code, Some(status), "{arguments:?}: {}", output.err);
    };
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
