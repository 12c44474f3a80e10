//! The side effects of a script outside the keyspace. The script's gateway delivers the effects once the
//! script's writes have committed.

use super::call_log::{CallLog, Count};
use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use base::{DatabaseId, OrdSet};
use bytes::Bytes;
use catalog::acl::permissions::Denied;
use command::{CommandId, Spec};
use script::host::LogLevel;

/// The side effects of one script.
#[derive(Debug, Default)]
pub struct ScriptEffects {
    /// The messages of PUBLISH and SPUBLISH.
    pub published: Vec<Published>,
    /// The messages of `redis.log`.
    pub logged: Vec<(LogLevel, Vec<u8>)>,
    /// The commands that the ACL denied.
    pub denied: Vec<(&'static Spec, Vec<Bytes>, Denied)>,
    /// The commands that were called.
    pub calls: CallLog,
    /// The databases that the script has flushed.
    pub flushed: OrdSet<DatabaseId>,
    /// The writes of `redis.emit`, until the job's page has applied them.
    pub(crate) emitted: Vec<crate::workspace::OwnedInvocation>,
}

/// A published message.
#[derive(Debug)]
pub struct Published {
    /// Whether the message came from SPUBLISH.
    pub is_sharded: bool,
    /// The channel.
    pub channel: Bytes,
    /// The payload.
    pub message: Bytes,
}

base::codec!(Published { is_sharded, channel, message });

/// Denials, flushes, and the calls for MONITOR and tracking aren't encoded, because a script that has any of
/// these runs at its gateway.
impl Encode for ScriptEffects {
    fn encode(&self, to: &mut Encoder<'_>) {
        self.published.encode(to);
        to.u32(self.logged.len() as u32);
        for (level, text) in &self.logged {
            to.u8(*level as u8);
            to.bytes(text);
        }
        to.u16(self.calls.counts.len() as u16);
        for (id, count) in &self.calls.counts {
            to.u16(id.0);
            [count.calls, count.failed, count.rejected].into_iter().for_each(|number| to.u32(number));
        }
        self.calls.errors.encode(to);
    }
}

impl Decode for ScriptEffects {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        let mut effects = Self { published: from.list()?, ..Self::default() };
        for _ in 0..from.u32()? {
            let level =
                LogLevel::from_number(from.u8()?.into()).ok_or(DecodeError::Invalid("a log level"))?;
            effects.logged.push((level, from.bytes()?.to_vec()));
        }
        for _ in 0..from.u16()? {
            let id = CommandId(from.u16()?);
            effects
                .calls
                .counts
                .push((id, Count { calls: from.u32()?, failed: from.u32()?, rejected: from.u32()? }));
        }
        effects.calls.errors = Decode::decode(from)?;
        Ok(effects)
    }
}
