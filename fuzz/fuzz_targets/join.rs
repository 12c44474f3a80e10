//! Join requests and replies: input that decodes re-encodes to the same bytes.
#![no_main]

use base::codec::{Decode, Encode};
use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use server::join::{Reply, Request, survey};

fuzz_target!(|input: &[u8]| {
    let input = Bytes::copy_from_slice(input);
    if let Ok(query) = survey::decode_query(input.clone()) {
        assert!(input.starts_with(&survey::encode_query(&query)));
    }
    if let Ok(answer) = survey::decode_answer(input.clone()) {
        assert!(input.starts_with(&survey::encode_answer(answer)));
    }
    if let Ok(request) = Request::from_bytes(input.clone()) {
        assert_eq!(request.to_bytes(), input);
    }
    if let Ok(reply) = Reply::from_bytes(input.clone()) {
        assert_eq!(reply.to_bytes(), input);
    }
});
