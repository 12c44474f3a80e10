//! The queries that initial members send each other, on a joining node's connection. The format is specified
//! in `docs/formats/handshake.md`.

use super::{AttemptError, dial, exchange};
use crate::config::Settings;
use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use bytes::Bytes;
use node::formation::{Answer, Query};

/// The tag of a query. Tags 1 to 3 belong to join requests, which arrive on the same kind of connection.
const QUERY: u8 = 4;
const EMPTY: u8 = 3;
const MEMBER: u8 = 4;
const OTHER_LIST: u8 = 5;

/// Sends a query to one address.
pub(crate) async fn ask(target: &str, settings: &Settings, query: &Query) -> Result<Answer, AttemptError> {
    let (mut stream, _) = dial(target, &settings.secret, settings.tls.as_deref()).await?;
    match exchange(&mut stream, &encode_query(query)).await {
        Ok(answer) => {
            decode_answer(answer).map_err(|error| format!("its answer can't be read: {error}").into())
        }
        Err(error) => Err(format!("{error} (was it started with --initial-members?)").into()),
    }
}

/// Encodes a query.
pub fn encode_query(query: &Query) -> Vec<u8> {
    let mut bytes = vec![QUERY];
    let to = &mut Encoder::new(&mut bytes);
    to.list(query.members.iter());
    query.proposal.encode(to);
    bytes
}

/// Decodes a query.
pub fn decode_query(bytes: Bytes) -> Result<Query, DecodeError> {
    let from = &mut Decoder::new(bytes);
    match from.u8()? {
        QUERY => Ok(Query { members: from.list()?, proposal: from.option()? }),
        _ => Err(DecodeError::Invalid("this kind of query")),
    }
}

/// Encodes an answer.
pub fn encode_answer(answer: Answer) -> Vec<u8> {
    let mut bytes = Vec::new();
    let to = &mut Encoder::new(&mut bytes);
    match answer {
        Answer::Empty { nonce, promise } => {
            to.u8(EMPTY);
            nonce.encode(to);
            promise.encode(to);
        }
        Answer::Member { cluster, is_cut_off } => {
            to.u8(MEMBER);
            cluster.encode(to);
            to.bool(is_cut_off);
        }
        Answer::OtherList => to.u8(OTHER_LIST),
    }
    bytes
}

/// Decodes an answer.
pub fn decode_answer(bytes: Bytes) -> Result<Answer, DecodeError> {
    let from = &mut Decoder::new(bytes);
    match from.u8()? {
        EMPTY => Ok(Answer::Empty { nonce: u128::decode(from)?, promise: from.option()? }),
        MEMBER => Ok(Answer::Member { cluster: u128::decode(from)?, is_cut_off: from.bool()? }),
        OTHER_LIST => Ok(Answer::OtherList),
        _ => Err(DecodeError::Invalid("this kind of answer to a query")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encodings_are_pinned() {
        let seven = &7u128.to_le_bytes()[..];
        let query = Query { members: vec!["a:1".into()], proposal: Some(7) };
        assert_eq!(encode_query(&query), [b"\x04\x01\0\0\0\x03\0\0\0a:1\x01", seven].concat());
        assert_eq!(decode_query(encode_query(&query).into()), Ok(query));
        for (answer, bytes) in [
            (Answer::Empty { nonce: 7, promise: None }, [&[3], seven, &[0]].concat()),
            (Answer::Member { cluster: 7, is_cut_off: true }, [&[4], seven, &[1]].concat()),
            (Answer::OtherList, vec![5]),
        ] {
            assert_eq!(encode_answer(answer), bytes);
            assert!((0..bytes.len()).all(|end| decode_answer(bytes[..end].to_vec().into()).is_err()));
            assert_eq!(decode_answer(bytes.into()), Ok(answer));
        }
    }
}
