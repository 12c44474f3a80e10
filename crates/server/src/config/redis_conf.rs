//! Recognizes a redis.conf that was given as the configuration file, and says what its directives become in
//! Sihai. Only names from the table below are shown, never the file's own text, which often holds passwords.

use std::fmt::Write;

const DURABLE: &str = "not needed: every write is on disk before it is acknowledged";
const SERVICE: &str = "not needed: sihai stays in the foreground and logs to standard error";
const CLUSTER: &str = "nodes form a cluster with join = \"HOST:PEERPORT\"";
const SHARED: &str = "set it once with CONFIG SET; the cluster keeps it";
const TLS: &str = "with tls-cert-file, tls-key-file and tls-ca-file, all the usual ports speak TLS";
const USERS: &str = "create users with ACL SETUSER; the cluster keeps them";

/// Common directives of Redis, each with what to do instead.
const DIRECTIVES: [(&str, &str); 34] = [
    ("aclfile", USERS),
    ("appendfilename", DURABLE),
    ("appendfsync", DURABLE),
    ("appendonly", DURABLE),
    ("bind", "write bind = [\"ADDR\", \"ADDR\"]"),
    ("cluster-enabled", CLUSTER),
    ("daemonize", SERVICE),
    ("databases", "databases 0 to 15 always exist, and DATABASE CREATE adds more"),
    ("dbfilename", "bring that file's data in with sihai import"),
    ("dir", "write dir = \"DIR\", with an empty directory of Sihai's own"),
    ("include", "there is only one file"),
    ("io-threads", "write io-threads = N, which doesn't count the thread that executes"),
    ("logfile", SERVICE),
    ("loglevel", "write log-level = \"info\""),
    ("masterauth", "nodes authenticate each other with cluster-secret-file = \"FILE\""),
    ("maxclients", "write clients-max = N"),
    ("maxmemory", "write maxmemory = \"SIZE\""),
    ("maxmemory-policy", SHARED),
    ("notify-keyspace-events", SHARED),
    ("pidfile", SERVICE),
    ("port", "write port = N"),
    ("protected-mode", "write protected-mode = \"yes\" or \"no\""),
    ("replicaof", CLUSTER),
    ("requirepass", "put the password into a file, and write requirepass-file = \"FILE\""),
    ("save", DURABLE),
    ("slaveof", CLUSTER),
    ("supervised", SERVICE),
    ("tcp-keepalive", "not needed: keepalive is always on"),
    ("timeout", "write client-idle-timeout = \"TIME\""),
    ("tls-ca-cert-file", "write tls-ca-file = \"FILE\""),
    ("tls-cluster", TLS),
    ("tls-port", TLS),
    ("tls-replication", TLS),
    ("user", USERS),
];

fn find(name: &str) -> Option<(&'static str, &'static str)> {
    DIRECTIVES.into_iter().find(|(directive, _)| directive.eq_ignore_ascii_case(name))
}

/// The advice for a Redis directive, if the directive is known.
pub(super) fn advice(name: &str) -> Option<&'static str> {
    find(name).map(|(_, advice)| advice)
}

/// An explanation for the user, if the text looks like a redis.conf, with lines of the form
/// `directive value`.
pub(super) fn explain(text: &str) -> Option<String> {
    let mut found = Vec::new();
    for (index, line) in text.lines().enumerate() {
        let mut words = line.split_whitespace();
        if let (Some(directive), Some(value)) = (words.next().and_then(find), words.next())
            && !value.starts_with('=')
            && !found.iter().any(|(_, known)| *known == directive)
        {
            found.push((index + 1, directive));
        }
    }
    if found.is_empty() {
        return None;
    }
    let mut explanation = String::from(
        "it looks like a redis.conf. Sihai reads TOML (name = \"value\") with the names of sihai serve --help; other parameters of Redis are \
         set with CONFIG SET.",
    );
    for (line, (directive, advice)) in found {
        let _ = write!(explanation, "\n  line {line}, {directive}: {advice}");
    }
    Some(explanation)
}
