use super::*;
use crate::handshake::{self, DialRequest, HandshakeError, Identity, Secret};
use client::tls::errors::is_not_tls;
use client::tls::pem;
use client::tls::validity::{DAY_S, now_s};
use rcgen::{BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair};
use std::fs;
use std::rc::Rc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// A CA of its own and a node's certificate, in a directory that is deleted on drop.
pub(crate) struct TestFiles(PathBuf, Issuer<'static, KeyPair>);

impl TestFiles {
    pub(crate) fn new() -> Self {
        let (mut params, key) = (CertificateParams::default(), KeyPair::generate().expect("it is random"));
        params.distinguished_name.push(DnType::CommonName, format!("CA {:x}", crate::random::u64()));
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        let ca = params.self_signed(&key).expect("the key fits");
        let files = Self(crate::test_dir("tls"), Issuer::new(params, key));
        files.write("ca.crt", pem::encode("CERTIFICATE", ca.der()));
        files.renew(100);
        files
    }

    pub(crate) fn load(&self) -> Result<Arc<NodeTls>, String> {
        NodeTls::load(self.settings())
    }

    fn settings(&self) -> TlsSettings {
        let [cert_file, key_file, ca_file] = ["node.crt", "node.key", "ca.crt"].map(|name| self.0.join(name));
        let (peer_identity, peer_ca_file) = (None, None);
        TlsSettings {
            cert_file,
            key_file,
            ca_file,
            peer_identity,
            peer_ca_file,
            mode: Mode::Required,
            auth_clients: false,
        }
    }

    /// Writes a new key, and its certificate for this many days.
    fn renew(&self, days: u64) {
        self.issue(days, vec![ExtendedKeyUsagePurpose::ClientAuth, ExtendedKeyUsagePurpose::ServerAuth]);
    }

    fn issue(&self, days: u64, usages: Vec<ExtendedKeyUsagePurpose>) {
        let mut params = CertificateParams::new(["127.0.0.1".into()]).expect("it is an address");
        params.not_after = rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(now_s() + days * DAY_S);
        params.extended_key_usages = usages;
        let key = KeyPair::generate().expect("it is random");
        let certificate = params.signed_by(&key, &self.1).expect("the key fits");
        self.write("node.key", pem::encode("PRIVATE KEY", key.serialized_der()));
        self.write("node.crt", pem::encode("CERTIFICATE", certificate.der()));
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.0.join(name)).expect("it exists")
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        fs::write(self.0.join(name), content).expect("it can be written");
    }
}

impl Drop for TestFiles {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// Both ends of a connection between two nodes.
async fn link(dialer: &NodeTls, acceptor: &Arc<NodeTls>) -> (io::Result<Stream>, Option<Stream>) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
    let near = TcpStream::connect(listener.local_addr().expect("it is bound")).await.expect("it listens");
    let (far, address) = listener.accept().await.expect("it was dialed");
    let acceptor = Rc::new(Acceptor::new(acceptor.clone(), Service::Peer));
    tokio::join!(dialer.dial(near), acceptor.establish(far, address))
}

async fn connected(tls: &Arc<NodeTls>) -> (Stream, Stream) {
    let (near, far) = link(tls, tls).await;
    (near.expect("it is trusted"), far.expect("it is trusted"))
}

#[test]
fn files_are_read_however_they_were_saved() {
    let files = TestFiles::new();
    let originals = ["node.crt", "node.key", "ca.crt"].map(|name| (name, files.read(name)));
    let [(_, cert), (_, key), (_, ca)] = &originals;
    type Save<'a> = &'a dyn Fn(&str) -> Vec<u8>;
    let ways: [Save<'_>; 8] = [
        &|text| format!("\u{feff}{}", text.replace('\n', "\r\n")).into(),
        &|text| format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
        &|text| format!("  {}", text.replace('\n', " \n\n  ")).into(),
        &|text| text.replace('\n', " ").into(),
        &|text| format!("{text:?}").into(),
        &|text| [b"Bag Attributes\n  friendlyName: caf\xe9\n", text.as_bytes()].concat(),
        &|text| format!("# {}\n{text}", ca.replace('\n', "\n# ")).into(),
        &|_| [ca.trim_end(), key.trim_end(), cert.trim_end()].concat().into(),
    ];
    for (number, way) in ways.iter().enumerate() {
        originals.iter().for_each(|(name, text)| files.write(name, way(text)));
        assert_eq!(files.load().err(), None, "way {number}");
    }
}

/// A certificate with a key that follows from its name, which expires in `days`, or has expired.
fn certificate(name: &str, issuer: &str, days: i64, keys: &[(&str, KeyPair)]) -> String {
    let key = |name: &str| &keys.iter().find(|(owner, _)| *owner == name).expect("it has a key").1;
    let params = |name: &str| {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        if name != "node" {
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        }
        params
    };
    let mut own = params(name);
    let end = now_s().saturating_add_signed(days * DAY_S as i64 + DAY_S as i64 / 2);
    own.not_after = rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(end);
    let signed = own.signed_by(key(name), &Issuer::new(params(issuer), key(issuer)));
    pem::encode("CERTIFICATE", signed.expect("the key fits").der())
}

#[test]
fn a_chain_expires_with_the_first_certificate_of_its_best_path_to_a_root() {
    let files = TestFiles::new();
    let keys =
        ["node", "middle", "root", "other"].map(|name| (name, KeyPair::generate().expect("it is random")));
    files.write("node.key", pem::encode("PRIVATE KEY", keys[0].1.serialized_der()));
    let make = |name, issuer, days| certificate(name, issuer, days, &keys);
    let (node, middle) = (make("node", "middle", 100), make("middle", "root", 200));
    let root = |days| make("root", "root", days);
    // The certificate file, the CA file, and the days that are left.
    let cases = [
        (node.clone(), middle.clone() + &root(-5), -5),
        (node.clone() + &middle, middle.clone() + &root(-5), -5),
        (node.clone() + &middle, root(-5), -5),
        (node.clone(), root(10) + &middle, 10),
        (node.clone(), make("middle", "root", -3) + &root(300) + &make("other", "other", -9), -3),
        (node.clone(), make("middle", "root", 20), 20),
        // Certificates that have a replacement, or are on no path, don't count.
        (node.clone(), root(-5) + &middle + &root(300) + &make("other", "other", 1), 100),
        (node.clone() + &middle + &make("root", "other", -5), root(300), 100),
    ];
    for (number, (chain, cas, days)) in cases.into_iter().enumerate() {
        files.write("node.crt", chain);
        files.write("ca.crt", cas);
        let tls = files.load().expect("rustls accepts the chain");
        let days_left = (tls.expiry_s() as i64 - now_s() as i64).div_euclid(DAY_S as i64);
        assert_eq!((days_left, tls.warnings().len()), (days, usize::from(days < 30)), "case {number}");
    }
}

#[test]
fn a_bad_file_is_named_and_the_previous_ones_stay_in_use() {
    let (files, foreign) = (TestFiles::new(), TestFiles::new());
    let tls = files.load().expect("they fit");
    let (before, cert, key) = (tls.configs(), files.read("node.crt"), files.read("node.key"));
    for (name, content, cause) in [
        ("node.key", foreign.read("node.key"), "doesn't match"),
        ("node.key", cert.clone(), "it holds a certificate"),
        ("node.key", key.replace("PRIVATE", "ENCRYPTED PRIVATE"), "needs a passphrase"),
        ("node.key", key.repeat(2), "several keys"),
        ("node.crt", key.clone(), "it holds a private key"),
        ("node.crt", cert[..200].into(), "cut off"),
        ("node.crt", String::new(), "has no certificate"),
        ("ca.crt", foreign.read("ca.crt"), "isn't signed by a trusted CA"),
    ] {
        let good = files.read(name);
        files.write(name, content);
        let error = tls.reload().expect_err(cause);
        assert!(error.contains(name) && error.contains(cause), "{error}");
        assert!(Arc::ptr_eq(&before, &tls.configs()));
        files.write(name, good);
    }
    files.renew(7);
    assert_eq!(tls.reload(), Ok(()));
    assert_eq!((tls.expiry_s() - now_s()).div_ceil(DAY_S), 7);
}

#[tokio::test]
async fn each_side_of_a_link_refuses_a_foreign_certificate() {
    let (ours, foreign) = (TestFiles::new(), TestFiles::new());
    foreign.write("ca.crt", foreign.read("ca.crt") + &ours.read("ca.crt"));
    let (ours, foreign) = (ours.load().expect("they fit"), foreign.load().expect("they fit"));
    assert!(link(&foreign, &ours).await.1.is_none());
    let error = link(&ours, &foreign).await.0.expect_err("it isn't trusted");
    assert!(error.to_string().contains("isn't signed by a trusted CA") && !is_not_tls(&error), "{error}");
}

#[tokio::test]
async fn peers_link_with_a_certificate_of_their_own() {
    let (public, private) = (TestFiles::new(), TestFiles::new());
    public.issue(100, vec![ExtendedKeyUsagePurpose::ServerAuth]);
    private.renew(50);
    let single = public.load().expect("they fit");
    assert!(link(&single, &single).await.1.is_none());
    let TlsSettings { cert_file, key_file, ca_file, .. } = private.settings();
    let (peer_identity, peer_ca_file) = (Some((cert_file, key_file)), Some(ca_file));
    let tls =
        NodeTls::load(TlsSettings { peer_identity, peer_ca_file, ..public.settings() }).expect("they fit");
    connected(&tls).await;
    assert_eq!(tls.configs().certificate, single.configs().certificate);
    assert_eq!((tls.expiry_s() - now_s()).div_ceil(DAY_S), 50);
}

#[test]
fn a_signature_with_ecdsa_and_sha_512_is_explained() {
    let files = TestFiles::new();
    let file = PemFile::read("certificate", &files.settings().cert_file).expect("it exists");
    let mut der = file.certificates().expect("it has one")[0].to_vec();
    let with_sha_384 = [0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 3, 3];
    while let Some(at) = der.windows(8).position(|oid| oid == with_sha_384) {
        der[at + 7] = 4;
    }
    files.write("node.crt", der);
    let error = files.load().expect_err("it can't be verified");
    assert!(error.contains("have it signed by") && error.len() < 600, "{error}");
}

#[test]
fn tls_1_2_gets_chacha20_although_the_client_prefers_aes() {
    let files = TestFiles::new();
    let ca = PemFile::read("CA", &files.settings().ca_file).expect("it exists");
    let mut provider = client::tls::provider().as_ref().clone();
    provider.cipher_suites.reverse();
    let builder = rustls::ClientConfig::builder_with_provider(provider.into());
    let builder = builder.with_protocol_versions(&[&rustls::version::TLS12]).expect("it has that");
    let verifier = Arc::new(client::tls::Verifier::new(&ca).expect("it is one"));
    let config = builder.dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth();
    let mut client =
        ClientConnection::new(config.into(), std::net::Ipv4Addr::LOCALHOST.into()).expect("it fits");
    let config = files.load().expect("they fit").configs().server(Service::Client).choose(&[]);
    let (mut server, mut hello) = (rustls::ServerConnection::new(config).expect("it fits"), Vec::new());
    client.write_tls(&mut hello).and_then(|_| server.read_tls(&mut &hello[..])).expect("it is in memory");
    server.process_new_packets().expect("it is a hello");
    let suite = format!("{:?}", server.negotiated_cipher_suite());
    assert!(suite.contains("CHACHA20"), "{suite}");
}

#[tokio::test]
async fn a_client_gets_its_first_key_exchange_without_another_round_trip() {
    use rustls::NamedGroup::{X25519, secp256r1, secp384r1};
    let files = TestFiles::new();
    let acceptor = Rc::new(Acceptor::new(files.load().expect("they fit"), Service::Client));
    let ca = PemFile::read("CA", &files.settings().ca_file).expect("it exists");
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
    let address = listener.local_addr().expect("it is bound");
    for groups in
        [&[X25519, secp384r1][..], &[secp256r1, secp384r1, X25519], &[secp384r1, X25519], &[secp384r1]]
    {
        let mut provider = client::tls::provider().as_ref().clone();
        provider.kx_groups.retain(|group| groups.contains(&group.name()));
        provider.kx_groups.sort_by_key(|group| groups.iter().position(|name| *name == group.name()));
        let builder = rustls::ClientConfig::builder_with_provider(provider.into());
        let builder = builder.with_safe_default_protocol_versions().expect("it has them").dangerous();
        let verifier = Arc::new(client::tls::Verifier::new(&ca).expect("it is one"));
        let mut config = builder.with_custom_certificate_verifier(verifier).with_no_client_auth();
        // The ClientHello then takes several records and several reads.
        (config.alpn_protocols, config.max_fragment_size) = (vec![vec![b'a'; 200]; 30], Some(1000));
        let mut client = ClientConnection::new(config.into(), address.ip().into()).expect("it fits");
        let mut near = std::net::TcpStream::connect(address).expect("it listens");
        let dialing = std::thread::spawn(move || client.complete_io(&mut near).map(|_| (client, near)));
        let (far, from) = listener.accept().await.expect("it was dialed");
        let _far = acceptor.clone().establish(far, from).await.expect("it is accepted");
        let (client, _) = dialing.join().expect("it ends").expect("it is trusted");
        assert_eq!(client.negotiated_key_exchange_group().map(|group| group.name()), Some(groups[0]));
        assert_eq!(client.handshake_kind(), Some(rustls::HandshakeKind::Full));
    }
}

#[test]
fn a_key_without_its_public_part_works_with_its_own_certificate_only() {
    let tagged = |tag: u8, parts: &[&[u8]]| [vec![tag, parts.concat().len() as u8], parts.concat()].concat();
    let files = TestFiles::new();
    for (algorithm, length) in [(&rcgen::PKCS_ECDSA_P256_SHA256, 32), (&rcgen::PKCS_ECDSA_P384_SHA384, 48)] {
        let key = KeyPair::generate_for(algorithm).expect("it is random");
        let certificate = CertificateParams::default().signed_by(&key, &files.1).expect("the key fits");
        let der = key.serialized_der();
        let at = der.windows(5).position(|it| it == [2, 1, 1, 4, length]).expect("it has a secret");
        let (secret, identifier) = (&der[at..][..5 + usize::from(length)], &der[6..8 + usize::from(der[7])]);
        let sec1 = tagged(0x30, &[secret, &tagged(0xa0, &[&identifier[11..]])]);
        let pkcs8 = tagged(0x30, &[&[2, 1, 0], identifier, &tagged(4, &[&tagged(0x30, &[secret])])]);
        for bare in [sec1, pkcs8] {
            files.renew(100);
            files.write("node.key", bare);
            let error = files.load().expect_err("it is another's");
            assert!(error.contains("doesn't match"), "{error}");
            files.write("node.crt", files.read("ca.crt") + &pem::encode("CERTIFICATE", certificate.der()));
            assert_eq!(files.load().err(), None);
        }
    }
}

#[tokio::test]
async fn a_proof_of_the_secret_is_valid_on_its_own_connection_only() {
    let tls = TestFiles::new().load().expect("they fit");
    let ((mut near, mut far), (other, _)) = (connected(&tls).await, connected(&tls).await);
    let (secret, me) = (Secret::new("a secret"), Identity { cluster: 1, node: base::NodeId(1) });
    let (elsewhere, here) = (secret.bound_to(&other), secret.bound_to(&far));
    let others = handshake::OtherClusters::default();
    let (_, accepted) = tokio::join!(
        handshake::dial(&mut near, &DialRequest::Joiner, &elsewhere, [1; 32]),
        handshake::accept(&mut far, &me, &here, [2; 32], &others, handshake::accept_any)
    );
    assert!(matches!(accepted, Err(HandshakeError::Secret)), "{accepted:?}");
}

#[tokio::test]
async fn bytes_arrive_once_and_in_order_through_a_full_socket_without_a_flush() {
    let (mut near, mut far) = connected(&TestFiles::new().load().expect("they fit")).await;
    let sent: Vec<u8> = (0..4_000_000u32).flat_map(u32::to_le_bytes).collect();
    let mut offset = 0;
    while let Ok(count @ 1..) = near.write.try_write(&[io::IoSlice::new(&sent[offset..])]) {
        offset += count;
    }
    assert!(offset < sent.len(), "the socket has filled up");
    let writing = async {
        // The blocked write is repeated in smaller pieces.
        for piece in sent[offset..].chunks(10_007) {
            near.write_all(piece).await.expect("it is open");
        }
    };
    let mut received = vec![0; sent.len()];
    let reading = async {
        for piece in received.chunks_mut(4_999) {
            far.read_exact(piece).await.expect("it is open");
        }
    };
    tokio::join!(writing, reading);
    assert!(received == sent);
    near.shutdown().await.expect("it is open");
    assert_eq!(far.read(&mut [0]).await.ok(), Some(0));
}

#[tokio::test]
async fn the_data_before_a_damaged_record_arrives_and_then_the_error() {
    let (mut near, mut far) = connected(&TestFiles::new().load().expect("they fit")).await;
    near.write_all(b"whole").await.expect("it is open");
    let damaged = [&[0x17, 3, 3, 0, 19][..], &[0; 19]].concat();
    near.without_tls().write_all(&damaged).await.expect("it is open");
    let mut received = Vec::new();
    let error = far.read_to_end(&mut received).await.expect_err("the record is refused");
    assert_eq!((&received[..], error.kind()), (&b"whole"[..], io::ErrorKind::InvalidData));
}
