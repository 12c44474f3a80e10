use super::{ConfigError, LogFormat, Memory, Options, Settings, Size, Time, YesNo};
use crate::handshake::{self, DialRequest, Identity, Secret};
use catalog::acl::password::PasswordDigest;
use clap::{CommandFactory, Parser};
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

#[derive(Parser)]
struct Flags {
    #[command(flatten)]
    options: Options,
}

fn options(flags: &[&str]) -> Options {
    Flags::try_parse_from([&["serve"], flags].concat()).expect("these flags are known").options
}

fn resolve(flags: &[&str]) -> Result<Settings, ConfigError> {
    options(flags).resolve()
}

fn rejection(flags: &[&str]) -> String {
    resolve(flags).expect_err("these settings can't be").0
}

/// Writes `content` to a new temporary file and returns its path.
fn file(name: &str, content: impl AsRef<[u8]>) -> String {
    let path = crate::test_dir("config").join(name);
    std::fs::write(&path, content).expect("the temporary directory can be written");
    path.to_str().expect("its name is text").to_string()
}

#[test]
fn without_flags_one_node_serves_this_machine() {
    let settings = resolve(&[]).expect("the defaults make sense");
    assert_eq!(settings.dirs, [PathBuf::from("sihai-data")]);
    assert_eq!(settings.client.to_string(), "127.0.0.1:6379");
    assert_eq!(settings.peer.to_string(), "127.0.0.1:16379");
    assert_eq!(settings.http.to_string(), "127.0.0.1:8379");
    assert!(settings.node.protected_mode && settings.node.shards == 1 && settings.node.seeds.splits);
    assert_eq!(resolve(&["--engines", "3"]).expect("it makes sense").node.shards, 6);
    assert_eq!(settings.node.request_timeout, Duration::from_millis(4_500));
}

#[test]
fn the_other_ports_follow_the_clients_unless_they_are_given() {
    let settings = resolve(&["--port", "7000", "--http-port", "80"]).expect("it makes sense");
    assert_eq!((settings.peer.port(), settings.http.port()), (17_000, 80));
    let settings = resolve(&["--port", "0"]).expect("it makes sense");
    assert_eq!((settings.peer.port(), settings.http.port()), (0, 0));
    assert!(rejection(&["--port", "60000"]).contains("--peer-port"));
    assert!(rejection(&["--port", "7000", "--peer-port", "7000"]).contains("7000 was given twice"));
}

#[test]
fn flags_override_the_file_and_the_file_overrides_defaults() {
    let path = file(
        "sihai.toml",
        "port = 7001\nshards = 4\ndir = [\"a\", \"b\"]\nlease-reads = false\nlog-format = \"json\"\n",
    );
    let settings = resolve(&["--config", &path, "--shards", "8"]).expect("it makes sense");
    assert_eq!((settings.client.port(), settings.node.shards), (7001, 8));
    assert_eq!(settings.dirs, [PathBuf::from("a"), PathBuf::from("b")]);
    assert!(!settings.node.lease_reads);
    assert_eq!(settings.log_format, LogFormat::Json);
    let path = file(
        "one.toml",
        "dir = \"only\"\nrequest-timeout = \"2s\"\nsegment-bytes = 1048576\nprotected-mode = \"no\"\n",
    );
    let settings = resolve(&["--config", &path]).expect("it makes sense");
    assert_eq!(settings.dirs, [PathBuf::from("only")]);
    assert_eq!(settings.node.request_timeout, Duration::from_secs(2));
    assert_eq!(settings.segment_bytes, 1 << 20);
    assert!(!settings.node.protected_mode);
}

#[test]
fn file_errors_name_the_line_and_key() {
    let error_for = |content: &str| rejection(&["--config", &file("wrong.toml", content)]);
    assert!(error_for("prot = 7000\n").contains("prot"), "{}", error_for("prot = 7000\n"));
    assert!(error_for("request-timeout = \"soon\"\n").contains("300ms, 5s"));
    assert!(error_for("port = 70000\n").contains("0 (any free one) to 65535"));
    assert!(error_for("port = = 1\n").contains("line 1"), "{}", error_for("port = = 1\n"));
    let second = error_for("port = 7510\nrequest-timeout = \"5\"\n");
    assert!(second.contains("line 2, request-timeout: say how long"), "{second}");
    let misspelt = error_for("port = 7510\n\nhttp_prt = 1\n");
    assert!(misspelt.contains("line 3, http_prt: unknown"), "{misspelt}");
    assert!(rejection(&["--config", "there/is/none.toml"]).contains("there/is/none.toml can't be read"));
}

#[test]
fn off_loopback_a_secret_is_required() {
    assert!(rejection(&["--bind", "0.0.0.0"]).contains("off loopback a cluster secret is required"));
    assert!(rejection(&["--bind", "::"]).contains("off loopback a cluster secret is required"));
    let secret = file("secret", "correct horse battery staple\n");
    let settings = resolve(&["--bind", "0.0.0.0", "--cluster-secret-file", &secret]).expect("it makes sense");
    assert!(settings.secret.is_some());
    assert!(!format!("{settings:?}").contains("horse"));
    assert!(rejection(&["--cluster-secret-file", &file("short", "hush\n")]).contains("4 bytes"));
    assert!(rejection(&["--cluster-secret-file", "nowhere"]).contains("nowhere can't be read"));
}

#[test]
fn advertised_addresses_are_reachable() {
    let here: IpAddr = "10.1.2.3".parse().expect("an address");
    let advertised = |flags: &[&str]| resolve(flags).expect("it makes sense").addresses(1, 2, 3, here).client;
    let secret = file("secret", "correct horse battery staple");
    let secret = ["--cluster-secret-file", &secret];
    assert_eq!(advertised(&[]), "127.0.0.1:1");
    assert_eq!(advertised(&["--bind", "::1"]), "[::1]:1");
    assert_eq!(advertised(&[&secret[..], &["--bind", "0.0.0.0"]].concat()), "10.1.2.3:1");
    assert_eq!(advertised(&["--advertise", "db.example"]), "db.example:1");
    let mapped = resolve(&["--advertise", "[::1]:7501", "--advertise-peer", "db:7502"])
        .unwrap()
        .addresses(1, 2, 3, here);
    assert_eq!([mapped.client, mapped.peer, mapped.http], ["[::1]:7501", "db:7502", "[::1]:3"]);
    for flag in ["--advertise", "--advertise-peer"] {
        for bad in
            ["0.0.0.0", "[::]:1", "224.0.0.1", "db:0", "db:70000", ":1", "db:", "a:1:2", "redis://db", "a b"]
        {
            assert!(rejection(&[flag, bad]).contains(flag), "{bad}");
        }
    }
    assert!(rejection(&["--initial-members", "a:1,b:1,a:1"]).contains("a:1 twice"));
    assert!(rejection(&["--initial-members", "a:1", "--join", "b:1"]).contains("either"));
    assert!(rejection(&["--zone", "a,b"]).contains("--zone"));
}

#[test]
fn harmful_settings_are_rejected_with_a_reason() {
    assert!(rejection(&["--heartbeat-interval", "200ms"]).contains("--election-timeout (300 ms)"));
    assert!(rejection(&["--shards", "0"]).contains("16384"));
    assert!(rejection(&["--join", "10.0.0.1"]).contains("HOST:PEERPORT"));
    assert!(rejection(&["--tls-cert-file", "x"]).contains("--tls-key-file is missing"));
    assert!(rejection(&["--clock-drift-permille", "500"]).contains("leases"));
}

#[test]
fn times_sizes_and_booleans_are_parsed() {
    let time = |text: &str| text.parse::<Time>().map(|time| time.0.as_millis());
    assert_eq!((time("300ms"), time("5s"), time("2m")), (Ok(300), Ok(5_000), Ok(120_000)));
    assert!(time("5").is_err() && time("s").is_err() && time("99999999999999999999s").is_err());
    let size = |text: &str| text.parse::<Size>().map(|size| size.0);
    assert_eq!((size("17"), size("64mb"), size("1 GB")), (Ok(17), Ok(64 << 20), Ok(1 << 30)));
    assert!(size("lots").is_err());
    assert_eq!("No".parse::<YesNo>(), Ok(YesNo(false)));
    assert!("perhaps".parse::<YesNo>().is_err());
    let service = "tcp://10.0.0.1:6379".parse::<super::Port>().expect_err("that is no port");
    assert!(service.contains("enableServiceLinks"));
}

fn from_file(content: impl AsRef<[u8]>) -> Result<Settings, ConfigError> {
    resolve(&["--config", &file("sihai.toml", content)])
}

fn utf16(text: &str) -> Vec<u8> {
    format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect()
}

/// A text as editors of Unix, Windows and PowerShell save it.
fn as_saved(text: &str) -> [Vec<u8>; 5] {
    let crlf = text.replace('\n', "\r\n");
    [text.into(), text.trim_end().into(), format!("\u{feff}{crlf}").into(), utf16(&crlf), crlf.into()]
}

#[test]
fn quantities_may_have_fractions_and_the_units_of_kubernetes() {
    let time = |text: &str| text.parse::<Time>().ok().map(|time| time.0.as_millis());
    assert_eq!(["1.5s", " 0.25 S\r", "1h", "0"].map(time), [1_500, 250, 3_600_000, 0].map(Some));
    assert_eq!(["0.5ms", "1,5s", "1.2.3s", "-1s", ".s", "9000h", "1m30s"].map(time), [None; 7]);
    let size = |text: &str| text.parse::<Size>().ok().map(|size| size.0);
    assert_eq!(["2Gi", "512MiB", "1.5gb", "1g"].map(size), [2 << 30, 512 << 20, 3 << 29, 1 << 30].map(Some));
    assert_eq!(["1.5", "1.000", "1,000", "2é", "80%", "99999999999tb", "0.0001kb"].map(size), [None; 7]);
    let memory = |text: &str| text.parse::<Memory>().ok().map(|size| size.0);
    assert_eq!(["1g", "1gb", "2Gi"].map(memory), [1_000_000_000, 1 << 30, 2 << 30].map(Some));
}

#[test]
fn file_parsing_tolerates_encodings_and_key_spellings() {
    let text = "# Größe\njoin = \"a:1, b:2\"\nshards = \"8\"\npeer_port = 7\nRequest-Timeout = \"1.5s\"\nmaxmemory = \"2Gi\"\n\
                advertise = \"\"\ndir = \"one,name\"\nlog_format = \"JSON\"\nclient_idle_timeout = \"5m\"\n";
    for content in as_saved(text) {
        let settings = from_file(content).expect("it makes sense");
        assert_eq!(settings.join, ["a:1", "b:2"]);
        assert_eq!((settings.node.shards, settings.peer.port()), (8, 7));
        assert_eq!(settings.node.request_timeout, Duration::from_millis(1_500));
        assert_eq!(settings.node.idle_timeout, Duration::from_secs(300));
        assert_eq!(settings.node.seeds.maxmemory, Some(2 << 30));
        assert_eq!((settings.advertise, settings.log_format), (None, LogFormat::Json));
        assert_eq!(settings.dirs, [PathBuf::from("one,name")]);
    }
    assert_eq!(resolve(&["--join", ""]).expect("it makes sense").join, [""; 0]);
    assert_eq!(
        resolve(&["--join", "a:1,", "--join", "b:2 c:3"]).expect("it makes sense").join,
        ["a:1", "b:2", "c:3"]
    );
}

#[test]
fn the_version_hold_is_a_switch_or_takes_a_value() {
    let holds =
        |settings: Result<Settings, ConfigError>| settings.expect("it makes sense").node.hold_cluster_version;
    assert!(
        holds(resolve(&["--cluster-version-hold", "--port", "1"]))
            && holds(from_file("cluster_version_hold = true"))
    );
    assert!(!holds(resolve(&["--cluster-version-hold", "no"])) && !holds(resolve(&[])));
}

#[test]
fn a_wrong_file_is_explained_and_never_quoted() {
    for (content, explanation) in [
        ("# Redis\nbind 127.0.0.1 -::1\nrequirepass hunter2\n", "looks like a redis.conf"),
        ("save 60 1\n\nREQUIREPASS \"hunter2\"\n", "line 3, requirepass: put the password into a file"),
        ("requirepass = \"hunter2\"\n", "requirepass-file"),
        ("hunter2\n", "line 1 isn't valid TOML"),
        ("port = 1\nadvertise = hunter2\n", "line 2 isn't valid TOML"),
        ("shards = \"hunter2\"\n", "line 1, shards: say a whole number"),
        ("log-format = \"hunter2\"\n", "say one of human, json"),
        ("join = \"redis://:hunter2@db:1\"\n", "not a URL"),
        ("port\u{a0}= 1\n", "typographic space, dash or quote, U+00A0"),
        ("dir = \"\"\n", "name a directory"),
        ("port = [1, 2]\n", "one value"),
        ("peer-port = 1\npeer_port = 2\n", "line 2, peer_port: peer-port is set twice"),
        ("[server]\nport = 1\n", "line 1, server: this file has no sections"),
        ("shrads = 1\n", "did you mean shards?"),
        ("config = \"other\"\n", "unknown setting"),
    ] {
        let message = from_file(content).expect_err(content).0;
        assert!(message.contains(explanation) && !message.contains("hunter2"), "{content:?}: {message}");
    }
}

#[test]
fn a_password_is_the_same_however_its_file_was_saved() {
    for content in as_saved("pass wörd\n") {
        let path = file("password", content);
        let seeds = resolve(&["--requirepass-file", &path]).expect("it makes sense").node.seeds;
        assert_eq!(seeds.password, Some(PasswordDigest::of("pass wörd".as_bytes())));
        assert_eq!(client::files::read_password(path.as_ref()), Ok("pass wörd".into()));
    }
    for content in ["\u{feff}\r\n", "# the password\nhunter2\n"] {
        let message = rejection(&["--requirepass-file", &file("password", content)]);
        assert!(
            message.contains("one password, and nothing else") && !message.contains("hunter2"),
            "{message}"
        );
    }
}

/// Whether a node with the secret `ours` is accepted by one with `theirs`, in as many attempts as joining
/// makes.
async fn links(ours: &Secret, theirs: &Secret) -> bool {
    let member = Identity { cluster: 7, node: base::NodeId(1) };
    for _ in 0..ours.key_count() {
        let (mut near, mut far) = tokio::io::duplex(1024);
        let dialing = handshake::dial(&mut near, &DialRequest::Joiner, ours, [1; 32]);
        if let (Ok(_), Ok(_)) = tokio::join!(dialing, async {
            handshake::accept(&mut far, &member, theirs, [2; 32], &Default::default(), handshake::accept_any)
                .await
        }) {
            return true;
        }
    }
    false
}

#[tokio::test]
async fn a_secret_is_the_same_however_its_file_was_saved() {
    let read = |content: &[u8]| {
        resolve(&["--cluster-secret-file", &file("secret", content)]).expect("it makes sense").secret
    };
    let text = "correct horse\nbattery staple\n";
    // Random bytes that only look like UTF-16 stay as they are.
    let binary = [&[0xff, 0xfe][..], &[0x4e; 30]].concat();
    for content in as_saved(text) {
        let (plain, saved) = (read(text.as_bytes()), read(&content));
        assert!(links(&saved, &plain).await && links(&plain, &saved).await, "{content:?}");
        assert!(!links(&saved, &read(&binary)).await);
    }
}

#[test]
fn several_addresses_are_bound_and_the_one_off_loopback_is_advertised() {
    let secret = file("secret", "correct horse battery staple");
    let bound = |flags: &[&str]| {
        let settings =
            resolve(&[flags, &["--cluster-secret-file", &secret]].concat()).expect("it makes sense");
        assert_eq!(settings.peer.ip(), settings.bind[0]);
        settings.bind.iter().map(IpAddr::to_string).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(bound(&["--bind", "127.0.0.1", "--bind", "10.78.0.1"]), "10.78.0.1 127.0.0.1");
    assert_eq!(bound(&["--bind", "127.0.0.1 [::1],127.0.0.1"]), "127.0.0.1 ::1");
    assert_eq!(bound(&["--bind", "127.0.0.1 * ::1"]), "0.0.0.0 ::1");
    assert_eq!(bound(&["--bind", "127.0.0.1 -192.0.2.1"]), "127.0.0.1");
    assert!(
        rejection(&["--bind", "127.0.0.1", "--bind", "10.78.0.1"]).contains("a cluster secret is required")
    );
    assert!(rejection(&["--bind", "127.0.0.1:6379"]).contains("--port"));
}

#[test]
fn the_advertised_http_address_follows_http_bind() {
    let here: IpAddr = "10.1.2.3".parse().expect("an address");
    let secret = file("secret", "correct horse battery staple");
    for (flags, wanted) in [
        ("--bind 10.0.0.1", "10.0.0.1:3"),
        ("--bind 10.0.0.1 --http-bind 127.0.0.1", "127.0.0.1:3"),
        ("--bind 10.0.0.1 --http-bind 0.0.0.0", "10.0.0.1:3"),
        ("--bind 10.0.0.1 --advertise db --http-bind 10.0.0.1", "db:3"),
        ("--bind 0.0.0.0 --advertise db --http-bind 127.0.0.1 --http-bind 10.9.0.1", "10.9.0.1:3"),
        ("--bind 0.0.0.0 --http-bind 0.0.0.0", "10.1.2.3:3"),
        ("--http-bind ::1", "[::1]:3"),
    ] {
        let flags: Vec<&str> = flags.split(' ').chain(["--cluster-secret-file", &secret]).collect();
        assert_eq!(
            resolve(&flags).expect("it makes sense").addresses(1, 2, 3, here).http,
            wanted,
            "{flags:?}"
        );
    }
    assert!(resolve(&["--http-bind", "0.0.0.0"]).is_ok(), "the peer port stays on loopback");
    assert!(rejection(&["--http-bind", "127.0.0.1:80"]).contains("the port with --http-port"));
}

#[test]
fn the_console_is_on_and_knows_the_names_of_its_node() {
    let access = resolve(&[]).expect("it makes sense").http_access;
    assert_eq!((access.console, access.auth, access.hosts.len()), (true, false, 0));
    let toml = "console = false\nhttp-auth = true\nhttp-host = ['a.example', 'b,c']\nadvertise = 'db'\n\
                bind = '127.0.0.1'\nhttp-bind = 'localhost'";
    let access = from_file(toml).expect("it makes sense").http_access;
    assert_eq!((access.console, access.auth), (false, true));
    assert_eq!(access.hosts, ["a.example", "b", "c", "db", "localhost"]);
    for name in ["db:8379", "http://db", "*.example", "四海.example"] {
        assert!(rejection(&["--http-host", name]).contains("--http-host takes names"), "{name}");
    }
}

#[test]
fn the_packaged_configuration_and_the_manual_name_every_setting() {
    let packaged = include_str!("../../../../packaging/sihai.toml");
    let manual = include_str!("../../../../docs/configuration.md");
    let command = Flags::command();
    for name in command.get_arguments().filter(|flag| !flag.is_hide_set()).filter_map(|flag| flag.get_long())
    {
        assert!(manual.contains(&format!("`--{name} ")), "docs/configuration.md lacks {name}");
        assert!(
            name == "config" || packaged.contains(&format!("{name} = ")),
            "packaging/sihai.toml lacks {name}"
        );
    }
    assert_eq!(from_file(packaged).expect("it makes sense").dirs, [PathBuf::from("/var/lib/sihai")]);
    let uncommented: Vec<_> = packaged
        .lines()
        .map(|line| {
            line.strip_prefix('#').filter(|rest| rest.starts_with(char::is_alphabetic)).unwrap_or(line)
        })
        .collect();
    let options = Options::from_toml(&uncommented.join("\n")).expect("every example is valid");
    assert_eq!(options.shards, Some(1));
}
