use super::{
    Claim, DialRequest, HandshakeError, Identity, InboundPeer, OtherClusters, Secret, VERSION, Verdict,
    accept, accept_any, dial, nonce_of_joiner, send_address,
};
use base::NodeId;
use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

fn node(cluster: u128, number: u32) -> Identity {
    Identity { cluster, node: NodeId(number) }
}

fn member(cluster: u128, from: u32, to: u32) -> DialRequest {
    DialRequest::Member { me: node(cluster, from), to: NodeId(to), link_silent: false }
}

/// Runs a handshake with node 2 of cluster 7, whose secret is `open sesame`. Returns both results.
async fn handshake(
    request: DialRequest,
    secret: &str,
) -> (Result<Identity, HandshakeError>, Result<InboundPeer, HandshakeError>) {
    let (mut dialer, mut acceptor) = duplex(64);
    let secret = Secret::new(secret.as_bytes().to_vec());
    let dialing = async move { dial(&mut dialer, &request, &secret, [1; 32]).await };
    let (us, known) = (node(7, 2), Secret::new(&b"open sesame"[..]));
    let accepting = async move {
        accept(&mut acceptor, &us, &known, [2; 32], &Default::default(), async |node, _| {
            if node == NodeId(3) { Verdict::Removed } else { Verdict::Accepted }
        })
        .await
    };
    tokio::join!(dialing, accepting)
}

#[tokio::test]
async fn members_of_one_cluster_find_each_other() {
    let (dialed, accepted) = handshake(member(7, 1, 2), "open sesame").await;
    assert_eq!(dialed.expect("it is welcome").node, NodeId(2));
    assert_eq!(accepted.expect("it is welcome"), InboundPeer::Member(NodeId(1)));
}

#[tokio::test]
async fn a_removed_node_learns_of_its_removal() {
    let (dialed, accepted) = handshake(member(7, 3, 2), "open sesame").await;
    assert!(matches!(dialed, Err(HandshakeError::Removed)), "{dialed:?}");
    assert!(matches!(accepted, Err(HandshakeError::Removed)), "{accepted:?}");
}

#[tokio::test]
async fn a_joiner_with_the_secret_is_accepted_and_learns_the_cluster() {
    let (dialed, accepted) = handshake(DialRequest::Joiner, "open sesame").await;
    assert_eq!(dialed.expect("it is welcome").cluster, 7);
    assert_eq!(accepted.expect("it is welcome"), InboundPeer::Joiner(None));
}

#[tokio::test]
async fn a_joiner_tells_its_cluster_version_in_its_nonce() {
    let nonce = nonce_of_joiner(27, [1; 32]);
    assert_eq!(nonce[..13], *b"SIHAIVER\x1b\0\0\0\x01");
    let ((mut dialer, mut acceptor), secret, us) = (duplex(64), Secret::none(), node(7, 2));
    let others = OtherClusters::default();
    let (_, accepted) = tokio::join!(
        dial(&mut dialer, &DialRequest::Joiner, &secret, nonce),
        accept(&mut acceptor, &us, &secret, [2; 32], &others, accept_any)
    );
    assert_eq!(accepted.expect("it is welcome"), InboundPeer::Joiner(Some(27)));
}

#[tokio::test]
async fn a_wrong_secret_fails_on_both_sides() {
    for request in [member(7, 1, 2), DialRequest::Joiner] {
        for secret in ["open barley", ""] {
            let (dialed, accepted) = handshake(request.clone(), secret).await;
            assert!(matches!(accepted, Err(HandshakeError::Secret)), "{accepted:?}");
            let Err(HandshakeError::ProofRejected(message)) = dialed else { panic!("{dialed:?}") };
            assert!(message.contains("secret"), "{message}");
        }
    }
}

#[tokio::test]
async fn wrong_cluster_wrong_node_and_self_are_rejected() {
    let (dialed, accepted) = handshake(member(8, 1, 2), "open sesame").await;
    assert!(matches!(accepted, Err(HandshakeError::OtherCluster { theirs: 8, ours: 7 })), "{accepted:?}");
    assert!(matches!(dialed, Err(HandshakeError::Rejected(text)) if text.contains("belongs to cluster")));

    let (_, accepted) = handshake(member(7, 1, 3), "open sesame").await;
    assert!(matches!(accepted, Err(HandshakeError::OtherNode { .. })), "{accepted:?}");

    // Regardless of the node that it expects.
    for wanted in [2, 3] {
        let (_, accepted) = handshake(member(7, 2, wanted), "open sesame").await;
        assert!(matches!(accepted, Err(HandshakeError::Myself(_))), "{accepted:?}");
    }
}

#[tokio::test]
async fn a_reflected_proof_is_rejected() {
    let (mut dialer, mut acceptor) = duplex(1024);
    let impostor = async move {
        let mut hello = [0; 64];
        acceptor.read_exact(&mut hello).await.expect("the dialer says hello");
        let mut response = Vec::from(*b"SIHAI");
        response.extend_from_slice(&VERSION.to_le_bytes());
        response.push(1);
        response.extend_from_slice(&7u128.to_le_bytes());
        response.extend_from_slice(&2u32.to_le_bytes());
        response.extend_from_slice(&[9; 32]);
        acceptor.write_all(&response).await.expect("the dialer reads");
        let mut proof = [0; 32];
        acceptor.read_exact(&mut proof).await.expect("the dialer proves itself");
        // Reflect the dialer's own proof.
        acceptor.write_all(&[&[1][..], &proof].concat()).await.expect("the dialer reads");
        acceptor
    };
    let secret = Secret::new(&b"open sesame"[..]);
    let request = member(7, 1, 2);
    let (dialed, _acceptor) = tokio::join!(dial(&mut dialer, &request, &secret, [1; 32]), impostor);
    assert!(matches!(dialed, Err(HandshakeError::Secret)), "{dialed:?}");
}

#[tokio::test]
async fn garbage_is_rejected_at_its_first_bytes() {
    let (mut dialer, mut acceptor) = duplex(1024);
    dialer.write_all(b"GET / HTTP/1.1\r\n").await.expect("there is room");
    let accepted =
        accept(&mut acceptor, &node(7, 2), &Secret::none(), [2; 32], &Default::default(), accept_any).await;
    assert!(matches!(accepted, Err(HandshakeError::NotSihai)), "{accepted:?}");
}

#[tokio::test]
async fn a_version_mismatch_reports_the_local_version() {
    let (mut dialer, mut acceptor) = duplex(1024);
    dialer.write_all(b"SIHAI\xff\x00").await.expect("there is room");
    let accepted =
        accept(&mut acceptor, &node(7, 2), &Secret::none(), [2; 32], &Default::default(), accept_any).await;
    assert!(matches!(accepted, Err(HandshakeError::Version(255))), "{accepted:?}");
    drop(acceptor);
    let mut text = Vec::new();
    dialer.read_to_end(&mut text).await.expect("it was told");
    assert!(text.starts_with(b"SIHAI\x01\x00\x00"), "{text:?}");
    assert!(String::from_utf8_lossy(&text).contains("version 1"), "{text:?}");
}

#[tokio::test(start_paused = true)]
async fn a_silent_dialer_times_out() {
    let (_dialer, mut acceptor) = duplex(1024);
    let accepted =
        accept(&mut acceptor, &node(7, 2), &Secret::none(), [2; 32], &Default::default(), accept_any).await;
    assert!(matches!(accepted, Err(HandshakeError::Timeout)), "{accepted:?}");
}

#[tokio::test]
async fn rejection_text_is_stripped_of_control_characters() {
    let (mut dialer, mut acceptor) = duplex(1024);
    acceptor.write_all(b"SIHAI\x01\x00\x00\x06\x00\x1b[2Jno").await.expect("there is room");
    let dialed = dial(&mut dialer, &DialRequest::Joiner, &Secret::none(), [1; 32]).await;
    assert!(matches!(&dialed, Err(HandshakeError::Rejected(text)) if text == "[2Jno"), "{dialed:?}");
}

/// Every message of a handshake with node 2, in hex, one per line.
async fn capture(request: DialRequest) -> String {
    let cluster = 7 << 64 | 3;
    let (mut dialer, mut near) = duplex(64);
    let (mut far, mut acceptor) = duplex(64);
    let secret = Secret::new(&b"open sesame"[..]);
    let known = secret.clone();
    let dialing = async move { dial(&mut dialer, &request, &secret, [1; 32]).await };
    let accepting = async move {
        accept(&mut acceptor, &node(cluster, 2), &known, [2; 32], &Default::default(), accept_any).await
    };
    let listening = async move {
        let mut captured = String::new();
        for (from_dialer, bytes) in [(true, 64), (false, 60), (true, 32), (false, 33)] {
            let mut message = vec![0; bytes];
            let (from, to) = if from_dialer { (&mut near, &mut far) } else { (&mut far, &mut near) };
            from.read_exact(&mut message).await.expect("it is said");
            to.write_all(&message).await.expect("it is heard");
            captured += &base::text::hex(&message);
            captured += "\n";
        }
        captured
    };
    let (dialed, accepted, captured) = tokio::join!(dialing, accepting, listening);
    assert_eq!(dialed.expect("it is welcome").cluster, cluster);
    accepted.expect("it is welcome");
    captured
}

#[tokio::test]
async fn handshake_bytes_match_version_1() {
    let request = DialRequest::Member { me: node(7 << 64 | 3, 1), to: NodeId(2), link_silent: false };
    assert_eq!(capture(request).await, include_str!("golden/member-1.hex"));
    assert_eq!(capture(DialRequest::Joiner).await, include_str!("golden/guest-1.hex"));
}

/// Node 2 of cluster 8 dials its node 3, and reaches node 1 of cluster 7, which is alone.
async fn claim(secret: &str, address: Option<&str>) -> (HandshakeError, Result<InboundPeer, HandshakeError>) {
    let (mut dialer, mut acceptor) = duplex(256);
    let secret = Secret::new(secret.as_bytes().to_vec());
    let dialing = async move {
        let error = dial(&mut dialer, &member(8, 2, 3), &secret, [1; 32]).await.expect_err("it gets no link");
        if let Some(address) = address {
            send_address(&mut dialer, address).await.expect("it is read");
        }
        error
    };
    let (us, known) = (node(7, 1), Secret::new(&b"open sesame"[..]));
    let others = OtherClusters { may_claim: true, former: Vec::new() };
    tokio::join!(
        dialing,
        async move { accept(&mut acceptor, &us, &known, [2; 32], &others, accept_any).await }
    )
}

#[tokio::test]
async fn a_lone_node_accepts_a_claim_only_with_the_secret() {
    for address in [Some("b:1"), None] {
        let (dialed, accepted) = claim("open sesame", address).await;
        assert!(matches!(dialed, HandshakeError::Displaced(_)), "{dialed:?}");
        let expected =
            Claim { cluster: 8, from: NodeId(2), wanted: NodeId(3), address: address.map(String::from) };
        assert_eq!(accepted.expect("it is believed"), InboundPeer::Claimant(expected));
    }
    let (dialed, accepted) = claim("open barley", None).await;
    assert!(matches!(dialed, HandshakeError::ProofRejected(_)), "{dialed:?}");
    assert!(matches!(accepted, Err(HandshakeError::OtherCluster { theirs: 8, ours: 7 })), "{accepted:?}");
}

#[test]
fn the_key_under_tls_matches_version_1() {
    let secret = Secret::new("open sesame").with_binding(&[7; 32]);
    assert_eq!(
        format!("{:x}", secret.keys[0]),
        "7aa5db6303d5650c0076093df3de7c96999df69355ea174eb8848344d005ef29"
    );
}
