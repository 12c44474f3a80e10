//! An S3 server in memory, with one bucket `b`, whose requests a test can inspect and fail. It checks no
//! signature; `.ci/long backup` uses a real server.

use base::OrdMap;
use client::tls::pem::PemFile;
use rustls::sign::SingleCertAndKey;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};

/// A request, with the names of its headers in lower case.
#[derive(Clone, Debug)]
pub struct Request {
    pub method: String,
    /// The key; empty for the bucket.
    pub key: String,
    pub query: OrdMap<String, String>,
    pub headers: OrdMap<String, String>,
}

/// What happens in place of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// An error with this status and code.
    Error(u16, &'static str),
    /// No answer.
    Silence,
}

type Injector = Box<dyn FnMut(&Request) -> Option<Fault> + Send>;

#[derive(Default)]
pub struct State {
    pub objects: OrdMap<String, Vec<u8>>,
    pub requests: Vec<Request>,
    /// The faults that have happened.
    pub faults: Vec<Fault>,
    pub injector: Option<Injector>,
}

/// The server. Its threads end with the test process.
pub struct MockS3 {
    pub endpoint: String,
    state: Arc<Mutex<State>>,
}

impl MockS3 {
    /// With TLS, if it is given a directory that `sihai certs` has filled.
    pub fn start(certs: Option<&Path>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
        let (tls, state) = (certs.map(tls_config), Arc::<Mutex<State>>::default());
        let scheme = if tls.is_some() { "https" } else { "http" };
        let endpoint = format!("{scheme}://{}", listener.local_addr().expect("it is bound"));
        let shared = state.clone();
        std::thread::spawn(move || {
            for socket in listener.incoming().flatten() {
                let (state, tls) = (shared.clone(), tls.clone());
                std::thread::spawn(move || match tls {
                    Some(tls) => {
                        let connection = rustls::ServerConnection::new(tls).expect("it is valid");
                        serve(rustls::StreamOwned::new(connection, socket), &state)
                    }
                    None => serve(socket, &state),
                });
            }
        });
        Self { endpoint, state }
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("nobody panics with it")
    }

    pub fn inject(&self, injector: impl FnMut(&Request) -> Option<Fault> + Send + 'static) {
        self.state().injector = Some(Box::new(injector));
    }
}

fn tls_config(certs: &Path) -> Arc<rustls::ServerConfig> {
    let [cert, key] =
        ["node.crt", "node.key"].map(|name| PemFile::read("", &certs.join(name)).expect("it exists"));
    let identity = SingleCertAndKey::from(client::tls::identity(&cert, &key).expect("they fit"));
    let builder = rustls::ServerConfig::builder_with_provider(client::tls::provider());
    let builder = builder.with_safe_default_protocol_versions().expect("it has them");
    builder.with_no_client_auth().with_cert_resolver(Arc::new(identity)).into()
}

fn serve(stream: impl Read + Write, state: &Mutex<State>) -> Option<()> {
    let mut stream = BufReader::new(stream);
    loop {
        let (request, body) = read_request(&mut stream)?;
        let mut state = state.lock().expect("nobody panics with it");
        state.requests.push(request.clone());
        let fault = state.injector.as_mut().and_then(|inject| inject(&request));
        state.faults.extend(fault);
        let (status, body) = match fault {
            Some(Fault::Error(status, code)) => error(status, code),
            Some(Fault::Silence) => continue,
            None => answer(&mut state.objects, &request, body),
        };
        drop(state);
        let head = format!(
            "HTTP/1.1 {status} -\r\nContent-Length: {}\r\nETag: \"1\"\r\nLast-Modified: Thu, 01 Jan 2026 00:00:00 GMT\r\n\r\n",
            body.len()
        );
        let body = if request.method == "HEAD" { &[] } else { &body[..] };
        stream.get_mut().write_all(&[head.as_bytes(), body].concat()).ok()?;
    }
}

fn read_request(stream: &mut impl BufRead) -> Option<(Request, Vec<u8>)> {
    let lines: Vec<String> =
        stream.lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let [method, target, _] = lines.first()?.split(' ').collect::<Vec<_>>()[..] else { return None };
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let parameters = query.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    let headers = lines[1..].iter().filter_map(|line| line.split_once(": "));
    let request = Request {
        method: method.into(),
        key: path.trim_start_matches("/b").trim_start_matches('/').into(),
        query: parameters.map(|(name, value)| (name.into(), value.replace("%2F", "/"))).collect(),
        headers: headers.map(|(name, value)| (name.to_lowercase(), value.into())).collect(),
    };
    let mut body =
        vec![0; request.headers.get("content-length").map_or(Some(0), |length| length.parse().ok())?];
    stream.read_exact(&mut body).ok()?;
    Some((request, body))
}

fn answer(objects: &mut OrdMap<String, Vec<u8>>, request: &Request, body: Vec<u8>) -> (u16, Vec<u8>) {
    match (request.method.as_str(), request.key.as_str()) {
        ("GET", "") => {
            let parameter = |name| request.query.get(name).map_or("", String::as_str);
            let listed = objects.iter().filter(|(key, _)| key.starts_with(parameter("prefix")));
            let listed = listed.filter(|(key, _)| key.as_str() > parameter("start-after")).map(|(key, object)| {
                let (size, time) = (object.len(), "2026-01-01T00:00:00Z");
                format!("<Contents><Key>{key}</Key><Size>{size}</Size><LastModified>{time}</LastModified></Contents>")
            });
            (200, format!("<ListBucketResult>{}</ListBucketResult>", listed.collect::<String>()).into())
        }
        ("GET" | "HEAD", key) => {
            objects.get(key).map_or_else(|| error(404, "NoSuchKey"), |it| (200, it.clone()))
        }
        ("PUT", key) => {
            objects.insert(key.into(), body);
            (200, Vec::new())
        }
        ("DELETE", key) => {
            objects.remove(key);
            (200, Vec::new())
        }
        // Bulk deletion, among others.
        _ => error(501, "NotImplemented"),
    }
}

fn error(status: u16, code: &str) -> (u16, Vec<u8>) {
    (status, format!("<Error><Code>{code}</Code><Message>so the test says</Message></Error>").into())
}
