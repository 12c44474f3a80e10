//! Both ends of the peer handshake under arbitrary bytes: it always fails with an error message, and never
//! succeeds without the secret.
#![no_main]

use base::NodeId;
use libfuzzer_sys::fuzz_target;
use server::handshake::{DialRequest, Identity, Secret, accept, accept_any, dial};
use tokio::io::{empty, join, sink};

fuzz_target!(|input: (bool, u8, &[u8])| {
    let (without_secret, valid_bytes, rest) = input;
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().build().expect("it can be built");
    let secret = if without_secret { Secret::none() } else { Secret::new(&b"nobody guesses this"[..]) };
    let me = Identity { cluster: 7, node: NodeId(1) };
    runtime.block_on(async {
        // The input follows the start of a real hello, or it would never get past the preface.
        let (mut hello, peer) = (Vec::new(), Identity { node: NodeId(2), ..me });
        let request = DialRequest::Member { me: peer, to: me.node, link_silent: false };
        dial(&mut join(empty(), &mut hello), &request, &secret, [3; 32]).await.expect_err("nobody answers");
        hello.truncate(valid_bytes.into());
        hello.extend_from_slice(rest);
        let stream = &hello[..];
        let accepted =
            accept(&mut join(stream, sink()), &me, &secret, [1; 32], &Default::default(), accept_any).await;
        assert!(!accepted.expect_err("nobody knows the secret").to_string().is_empty());
        let member = |link_silent| DialRequest::Member { me: me.clone(), to: NodeId(2), link_silent };
        for request in [DialRequest::Joiner, member(false), member(true)] {
            let dialed = dial(&mut join(stream, sink()), &request, &secret, [2; 32]).await;
            assert!(!dialed.expect_err("nobody knows the secret").to_string().is_empty());
        }
    });
});
