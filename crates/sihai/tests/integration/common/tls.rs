//! Certificates for the nodes of a test, and clients that use them.

use super::{Dir, Node, WAIT_TIMEOUT, run, wait_for};
use client::connection::Connection;
use client::tls::{Connector, ConnectorOptions};

/// A CA, and a certificate for 127.0.0.1.
pub struct Certificates {
    dir: String,
    pub ca: String,
    pub cert: String,
    pub key: String,
}

impl Certificates {
    pub fn new(dir: &Dir, name: &str) -> Self {
        let dir = dir.at(name);
        let [ca, cert, key] = ["ca.crt", "node.crt", "node.key"].map(|file| format!("{dir}/{file}"));
        let certificates = Self { dir, ca, cert, key };
        certificates.renew("100");
        certificates
    }

    pub fn renew(&self, days: &str) {
        let output =
            run(&["certs", "--out", &self.dir, "--host", "127.0.0.1", "--days", days, "--overwrite"]);
        assert_eq!(output.code, Some(0), "{}", output.err);
    }

    /// The flags of a node, or of a subcommand with a client certificate.
    pub fn flags(&self) -> [&str; 6] {
        ["--tls-ca-file", &self.ca, "--tls-cert-file", &self.cert, "--tls-key-file", &self.key]
    }

    /// A TLS connection without a client certificate, once the port is open.
    pub fn connect(&self, port: u16) -> Connection {
        let options =
            ConnectorOptions { ca_file: Some(self.ca.clone().into()), ..ConnectorOptions::default() };
        let (connector, address) =
            (Connector::new(&options).expect("the CA is valid"), format!("127.0.0.1:{port}"));
        wait_for("the port is open", || std::net::TcpStream::connect(&address).ok());
        Connection::open(&address, Some(&connector), WAIT_TIMEOUT).expect("the handshake succeeds")
    }

    /// The whole response to a request over HTTPS.
    pub fn get(&self, node: &Node, path: &str) -> String {
        let mut connection = self.connect(node.ports.http);
        let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
        connection.send(request.as_bytes()).expect("it is open");
        let lines: Vec<_> = std::iter::from_fn(|| connection.receive_line().ok()).collect();
        String::from_utf8(lines.join(&b'\n')).expect("it is text")
    }

    /// Waits until `/readyz` returns 200 over HTTPS.
    pub fn wait_ready(&self, node: &Node) {
        wait_for("it is ready", || self.get(node, "/readyz").starts_with("HTTP/1.1 200").then_some(()));
    }
}
