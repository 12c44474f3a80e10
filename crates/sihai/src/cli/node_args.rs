//! The flags that select the node a subcommand connects to, and the credentials: `--addr`, `--user`,
//! `--password-file` and those of TLS.

use clap::builder::UnknownArgumentValueParser;
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, Error, FromArgMatches};
use client::connection::Credentials;
use client::tls::{Connector, ConnectorOptions};
use client::url::Url;
use std::net::Ipv6Addr;
use std::path::PathBuf;

/// The node to connect to, and the credentials.
#[derive(Debug)]
pub struct NodeArgs {
    /// The node's client address, as HOST:PORT.
    pub addr: String,
    /// The user of `--user` or of the URL, and the password of the URL.
    given: Credentials,
    password_file: Option<PathBuf>,
    tls: Option<ConnectorOptions>,
}

impl NodeArgs {
    /// The credentials to authenticate with. The password comes from the file, else the URL, else
    /// `SIHAI_AUTH`.
    pub fn credentials(&self) -> Result<Credentials, String> {
        let login = match (&self.given.password, self.password_file.as_deref()) {
            (Some(_), None) => self.given.clone(),
            (_, file) => Credentials::from_file_or_environment(self.given.user.clone(), file, "SIHAI_AUTH")?,
        };
        Ok(Credentials { tls: self.tls.as_ref().map(Connector::new).transpose()?, ..login })
    }
}

// The flags as they are typed. `--addr` is parsed afterwards, because clap would repeat a bad URL, password
// included, in its error.
#[derive(Args, Debug)]
struct Flags {
    /// The node's client address: HOST:PORT, a redis:// URL, or for TLS a rediss:// URL.
    #[arg(
        long,
        value_name = "HOST:PORT",
        default_value = "127.0.0.1:6379",
        env = "SIHAI_ADDR",
        hide_env_values = true
    )]
    addr: String,
    /// The user to authenticate as.
    #[arg(long, value_name = "USER", env = "SIHAI_USER")]
    user: Option<String>,
    /// The password, in a file; otherwise SIHAI_AUTH in the environment.
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// The CA of the node's certificate [default: the system's CAs]. With it, HOST:PORT means TLS.
    #[arg(long, value_name = "FILE", env = "SIHAI_TLS_CA_FILE")]
    tls_ca_file: Option<PathBuf>,
    /// A client certificate, for a node that requires one.
    #[arg(long, value_name = "FILE", env = "SIHAI_TLS_CERT_FILE")]
    tls_cert_file: Option<PathBuf>,
    /// The client certificate's private key, unless the certificate's file has it.
    #[arg(
        long,
        value_name = "FILE",
        env = "SIHAI_TLS_KEY_FILE",
        hide_env_values = true,
        requires = "tls_cert_file"
    )]
    tls_key_file: Option<PathBuf>,
    /// Accept a certificate from the CA of --tls-ca-file, whichever host it names.
    #[arg(long, requires = "tls_ca_file")]
    tls_any_name: bool,
    #[command(flatten)]
    elsewhere: RedisCliFlags,
}

// Flags of `redis-cli`, defined only so that the error suggests the right flag.
#[derive(Args, Clone, Debug)]
struct RedisCliFlags {
    #[arg(long, short = 'p', alias = "host", hide = true, value_parser = UnknownArgumentValueParser::suggest_arg("--addr HOST:PORT"))]
    port: Option<!>,
    /// Not supported: command-line arguments are visible to all users of the machine.
    #[arg(long, short = 'a', alias = "password", hide = true, value_parser = UnknownArgumentValueParser::suggest_arg("--password-file FILE"))]
    auth: Option<!>,
    #[arg(long, hide = true, value_parser = UnknownArgumentValueParser::suggest_arg("--tls-ca-file FILE"))]
    cacert: Option<!>,
}

impl Args for NodeArgs {
    fn augment_args(command: Command) -> Command {
        Flags::augment_args(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Flags::augment_args_for_update(command)
    }
}

impl FromArgMatches for NodeArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, Error> {
        let flags = Flags::from_arg_matches(matches)?;
        let invalid =
            |why| Error::raw(ErrorKind::ValueValidation, format!("invalid value for '--addr': {why}"));
        let (addr, mut given, is_tls) = parse_address(flags.addr.trim()).map_err(invalid)?;
        given.user = flags.user.map(|user| user.trim().to_string()).or(given.user);
        // `SIHAI_TLS_*` variables may be meant for a node in the same environment. So only TLS flags on the
        // command line conflict with a `redis://` URL.
        let is_typed = |flag| matches.value_source(flag) == Some(ValueSource::CommandLine);
        if is_tls == Some(false) && ["tls_ca_file", "tls_cert_file", "tls_any_name"].into_iter().any(is_typed)
        {
            return Err(invalid("the --tls- flags need a rediss:// URL; redis:// isn't encrypted"));
        }
        let options = ConnectorOptions {
            ca_file: flags.tls_ca_file,
            cert_file: flags.tls_cert_file,
            key_file: flags.tls_key_file,
            any_name: flags.tls_any_name,
        };
        let tls = is_tls.unwrap_or(options != ConnectorOptions::default()).then_some(options);
        Ok(Self { addr, given, password_file: flags.password_file, tls })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        Self::from_arg_matches(matches).map(|parsed| *self = parsed)
    }
}

/// Parses `HOST:PORT` or `redis://[[USER][:PASSWORD]@]HOST[:PORT][/0]`. Returns the address, the credentials
/// and, for a URL, whether TLS is wanted.
fn parse_address(text: &str) -> Result<(String, Credentials, Option<bool>), &'static str> {
    if !text.contains("://") {
        return Ok((with_port(text)?, Credentials::default(), None));
    }
    let url = Url::parse(text)?;
    if url.database.is_some_and(|database| database != 0) {
        return Err("the URL names a node, not a database: leave out what follows the port");
    }
    Ok((with_port(&url.address)?, url.credentials, Some(url.is_tls)))
}

fn with_port(address: &str) -> Result<String, &'static str> {
    if address.contains('@') {
        return Err("a user or a password needs a URL: redis://USER:PASSWORD@HOST:PORT");
    }
    let port = address.rsplit_once(':').filter(|(host, _)| !host.is_empty()).map(|(_, port)| port);
    // An IPv6 address has colons of its own.
    if address.parse::<Ipv6Addr>().is_ok() || port.is_none_or(|port| port.parse::<u16>().is_err()) {
        return Err("it must end with the port where clients reach the node, as in 10.0.0.1:6379");
    }
    Ok(address.to_string())
}

#[cfg(test)]
mod tests {
    use super::parse_address;

    #[test]
    fn an_address_may_be_a_url() {
        for (given, wanted) in [
            ("db:7000", "db:7000"),
            ("redis://db", "db:6379"),
            ("rediss://db", "db:6379"),
            ("REDIS://db:7000/", "db:7000"),
            ("redis://[::1]/0", "[::1]:6379"),
            ("redis://ann:p%40ss@[::1]:7000", "[::1]:7000"),
        ] {
            assert_eq!(parse_address(given).expect(given).0, wanted);
        }
        let (_, login, _) = parse_address("redis://ann:p%40s/s@db").expect("it is a URL");
        assert_eq!((login.user.as_deref(), login.password.as_deref()), (Some("ann"), Some(&b"p@s/s"[..])));
        let (_, login, _) = parse_address("redis://:pass@db").expect("it is a URL");
        assert_eq!((login.user, login.password.as_deref()), (None, Some(&b"pass"[..])));
        for bad in ["db", "::1", "http://db:8379", "redis://db/3", "redis://", "redis://:5%@db", "a:b@db:1"] {
            assert!(parse_address(bad).is_err(), "{bad}");
        }
    }
}
