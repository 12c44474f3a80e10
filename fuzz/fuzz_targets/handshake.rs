//! Both ends of the peer handshake under arbitrary bytes: it always fails with an error message, and never
//! succeeds without the secret.
#![no_main]

use base::NodeId;
use libfuzzer_sys::fuzz_target;
use server::handshake::{DialRequest, Identity, Secret, accept, accept_any, dial};
use tokio::io::{join, sink};

fuzz_target!(|input: (bool, &[u8])| {
    let (without_secret, stream) = input;
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().build().expect("it can be built");
    let secret = if without_secret { Secret::none() } else { Secret::new(&b"nobody guesses this"[..]) };
    let me = Identity { cluster: 7, node: NodeId(1) };
    runtime.block_on(async {
        let accepted = accept(&mut join(stream, sink()), &me, &secret, [1; 32], &Default::default(), accept_any).await;
        assert!(!accepted.expect_err("nobody knows the secret").to_string().is_empty());
        let member = |link_silent| DialRequest::Member { me: me.clone(), to: NodeId(2), link_silent };
        for request in [DialRequest::Joiner, member(false), member(true)] {
            let dialed = dial(&mut join(stream, sink()), &request, &secret, [2; 32]).await;
            assert!(!dialed.expect_err("nobody knows the secret").to_string().is_empty());
        }
    });
});
