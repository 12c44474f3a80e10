//! The encodings of numbers, containers and ids.

use super::{Decode, DecodeError, Decoder, Encode, Encoder};
use crate::database::ScanPosition;
use crate::{
    DatabaseId, DatabaseIndex, Duration, GroupId, Index, JobId, MappingEpoch, NodeId, OrdMap, OrdSet,
    Revision, SessionId, Slot, Term, Time, UnixMillis,
};
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use bytes::Bytes;

/// Each row has a type with its parameters, its encoder and its decoder.
macro_rules! values {
    ($([$($item:ident),*] $type:ty: |$it:ident, $to:ident| $encode:expr, |$from:ident| $decode:expr;)+) => {$(
        impl<$($item: Encode),*> Encode for $type {
            #[inline]
            fn encode(&self, $to: &mut Encoder<'_>) {
                let $it = self;
                $encode
            }
        }

        impl<$($item: Decode),*> Decode for $type {
            #[inline]
            fn decode($from: &mut Decoder) -> Result<Self, DecodeError> {
                $decode
            }
        }
    )+};
}

values! {
    [] bool: |it, to| to.bool(*it), |from| from.bool();
    [] u8: |it, to| to.u8(*it), |from| from.u8();
    [] u32: |it, to| to.u32(*it), |from| from.u32();
    [] u64: |it, to| to.u64(*it), |from| from.u64();
    [] u128: |it, to| to.buffer.extend(it.to_le_bytes()), |from| from.array().map(u128::from_le_bytes);
    [] f64: |it, to| to.u64(it.to_bits()), |from| from.u64().map(f64::from_bits);
    [] String: |it, to| to.str(it), |from| from.string();
    [] Bytes: |it, to| to.bytes(it), |from| from.bytes();
    [] Slot: |it, to| to.u16(it.number()),
        |from| Slot::new(from.u16()?).ok_or(DecodeError::Invalid("a slot"));
    [] Time: |it, to| to.u64(it.as_nanos()), |from| from.u64().map(Time::from_nanos);
    [] Duration: |it, to| to.u64(u64::try_from(it.as_nanos()).unwrap_or(u64::MAX)),
        |from| from.u64().map(Duration::from_nanos);
    [T] Box<T>: |it, to| T::encode(it, to), |from| T::decode(from).map(Box::new);
    [T] Option<T>: |it, to| to.option(it.as_ref()), |from| from.option();
    [T] Vec<T>: |it, to| to.list(it.iter()), |from| from.list();
    [A, B] (A, B): |it, to| { it.0.encode(to); it.1.encode(to) },
        |from| Ok((A::decode(from)?, B::decode(from)?));
    [A, B, C] (A, B, C): |it, to| { it.0.encode(to); it.1.encode(to); it.2.encode(to) },
        |from| Ok((A::decode(from)?, B::decode(from)?, C::decode(from)?));
    [A, B, C, D] (A, B, C, D):
        |it, to| { it.0.encode(to); it.1.encode(to); it.2.encode(to); it.3.encode(to) },
        |from| Ok((A::decode(from)?, B::decode(from)?, C::decode(from)?, D::decode(from)?));
}

impl<T: Encode> Encode for &T {
    #[inline]
    fn encode(&self, to: &mut Encoder<'_>) {
        T::encode(self, to);
    }
}

impl<T: Encode> Encode for OrdSet<T> {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.list(self.iter());
    }
}

impl<T: Decode + Ord> Decode for OrdSet<T> {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        from.list::<T>().map(Self::from_iter)
    }
}

/// A map is encoded as the list of its entries.
macro_rules! map_codec {
    ($map:ident) => {
        impl<K: Encode, V: Encode> Encode for $map<K, V> {
            fn encode(&self, to: &mut Encoder<'_>) {
                to.u32(self.len() as u32);
                for (key, value) in self {
                    key.encode(to);
                    value.encode(to);
                }
            }
        }

        impl<K: Decode + Ord, V: Decode> Decode for $map<K, V> {
            fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
                from.list::<(K, V)>().map(Self::from_iter)
            }
        }
    };
}

map_codec!(BTreeMap);
map_codec!(OrdMap);

crate::codec!(NodeId { 0 }, GroupId { 0 }, DatabaseId { 0 }, DatabaseIndex { 0 }, JobId { 0 });
crate::codec!(Index { 0 }, Term { 0 }, Revision { 0 }, UnixMillis { 0 }, MappingEpoch { 0 });
crate::codec!(SessionId { node, incarnation }, ScanPosition { slot, hash });
