//! The steps of an optimistic transaction and their results, and the encoding in which they travel between a
//! gateway and the leader that executes them (`docs/formats/wire.md`).

use super::effects::ScriptEffects;
use crate::op::{Invocation, Op, decode_op, encode_invocation};
use crate::workspace::OwnedInvocation;
use base::UnixMillis;
use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use bytes::Bytes;
use catalog::acl::permissions::Access;
use command::Scope;
use script::{Call, CallMode, Limits, Sha, Source};
use std::sync::Arc;

/// Precedes the kind of an encoded step that `continues`.
const CONTINUES: u8 = 5;

/// One command or script of a transaction.
#[derive(Clone, Debug)]
pub struct Step {
    /// The client's command.
    pub request: OwnedInvocation,
    /// How the step is run.
    pub kind: StepKind,
    /// Whether the next step belongs to the same request, so that a batch has both or neither.
    pub continues: bool,
}

/// How a step is run.
#[derive(Clone, Debug)]
pub enum StepKind {
    /// As an ordinary command.
    Command,
    /// As an attempt of a blocking command.
    Attempt {
        /// Whether the command has already blocked.
        has_waited: bool,
    },
    /// As a script or function.
    Script(Box<Script>),
    /// As a page of a job.
    Page(Box<crate::job::Page>),
    /// Not run at all: this error reply is already known.
    Rejected(Bytes),
}

/// A call of a script or function.
#[derive(Clone, Debug)]
pub struct Script {
    /// The code to run.
    pub code: ScriptCode,
    /// The call's keys and arguments.
    pub call: Call,
    /// The calling user; `None` if unrestricted.
    pub user: Option<Arc<Access>>,
    /// A further check of the script's commands on keys.
    pub guard: Option<Arc<dyn CallGuard>>,
}

/// A check that can refuse a script's whole transaction because of one of the script's commands.
pub trait CallGuard: std::fmt::Debug + Send + Sync {
    /// Checks a command before it runs. `has_selected` tells whether the script has called SELECT.
    fn check(&self, call: &Invocation<'_>, has_selected: bool) -> Result<(), String>;
}

/// The code of a script or function, with its permissions.
#[derive(Clone, Debug)]
pub struct ScriptCode {
    /// The script, or the function's library.
    pub source: Source,
    /// The function's name.
    pub function: Option<String>,
    /// Whether writes are forbidden.
    pub is_read_only: bool,
    /// Whether the code may write while memory is full.
    pub allows_oom: bool,
}

/// The result of a step that has run to its end.
#[derive(Debug, Default)]
pub struct StepResult {
    /// The reply. If an attempt has found nothing, the arguments to block with follow the reply.
    pub reply: Vec<u8>,
    /// A script's side effects outside the keyspace. They are boxed, because a result is moved many times.
    pub effects: Option<Box<ScriptEffects>>,
    /// For an attempt: the expiry times of its keys, which a requeue restores.
    pub expiries: Vec<(Bytes, UnixMillis)>,
    /// The numbers of keys that an ordinary read has found and missed. The executing node counts them in its
    /// statistics.
    pub lookups: [u64; 2],
    /// Whether the step has added to the write set.
    pub has_written: bool,
    /// Whether the step is an attempt that has found nothing.
    pub(super) is_empty: bool,
}

impl Step {
    /// A step for EVAL, FCALL or one of their variants, whose number of keys is valid. `limits` are replaced
    /// when the step runs.
    pub fn script(
        request: OwnedInvocation,
        code: ScriptCode,
        user: Option<Arc<Access>>,
        seed: u64,
        limits: &Limits,
    ) -> Self {
        let rest = &request.args[3..];
        let count =
            resp::number::parse_integer(&request.args[2]).and_then(|count| usize::try_from(count).ok());
        let (keys, arguments) = rest.split_at(count.unwrap_or(0).min(rest.len()));
        let call = Call {
            keys: keys.to_vec(),
            arguments: arguments.to_vec(),
            seed,
            protocol: request.protocol,
            limits: limits.clone(),
            mode: CallMode::Client,
        };
        Self {
            request,
            kind: StepKind::Script(Box::new(Script { code, call, user, guard: None })),
            continues: false,
        }
    }

    /// The step's script, if the step is a script.
    pub fn as_script(&self) -> Option<&Script> {
        match &self.kind {
            StepKind::Script(script) => Some(script),
            _ => None,
        }
    }

    /// Sets the guard, if the step is a script.
    pub fn set_guard(&mut self, guard: Arc<dyn CallGuard>) {
        if let StepKind::Script(script) = &mut self.kind {
            script.guard = Some(guard);
        }
    }

    /// The keys that the step names.
    pub fn keys(&self) -> smallvec::SmallVec<&[u8], 4> {
        match &self.kind {
            StepKind::Script(script) => script.call.keys.iter().map(|key| &key[..]).collect(),
            StepKind::Page(_) | StepKind::Rejected(_) => Default::default(),
            _ => self.request.spec.keys(&self.request.invocation().args).into_iter().collect(),
        }
    }

    /// Whether the step can change anything.
    pub fn may_write(&self) -> bool {
        self.as_script().map_or(self.request.spec.is_write(), |script| !script.code.is_read_only)
    }

    /// Encodes the step for another node. A script is named by its hash, and its text follows only if
    /// `with_source`.
    pub fn encode(&self, with_source: bool, to: &mut Encoder<'_>) {
        let (mut invocation, mut encoded) = (self.request.invocation(), Vec::new());
        if self.as_script().is_some() {
            invocation.args[1] = b"";
        }
        encode_invocation(&mut encoded, &invocation);
        to.bytes(&encoded);
        if self.continues {
            to.u8(CONTINUES);
        }
        match &self.kind {
            StepKind::Command => to.u8(1),
            StepKind::Attempt { has_waited } => {
                to.u8(2);
                to.bool(*has_waited);
            }
            StepKind::Script(script) => {
                let ScriptCode { source, function, is_read_only, allows_oom } = &script.code;
                to.u8(3);
                to.bytes(&source.sha().0);
                to.option(with_source.then(|| source.text()));
                to.str(function.as_deref().unwrap_or_default());
                to.bool(*is_read_only);
                to.bool(*allows_oom);
            }
            StepKind::Rejected(reply) => {
                to.u8(4);
                to.bytes(reply);
            }
            StepKind::Page(_) => unreachable!("a page runs on the node that has listed it"),
        }
    }

    /// Decodes a step, or gives `None` if `source_of` knows no source for the hash and text of a script.
    /// `script` completes the step of a script.
    pub fn decode(
        from: &mut Decoder,
        source_of: impl FnOnce(Sha, Option<Bytes>) -> Option<Source>,
        script: impl FnOnce(OwnedInvocation, ScriptCode) -> Self,
    ) -> Result<Option<Self>, DecodeError> {
        let encoded = from.bytes()?;
        let Ok(Op::Command(invocation)) = decode_op(&mut &encoded[..]) else {
            return Err(DecodeError::Invalid("a step's command"));
        };
        let request = OwnedInvocation::of(&invocation);
        let (continues, tag) = match from.u8()? {
            CONTINUES => (true, from.u8()?),
            tag => (false, tag),
        };
        let kind = match (tag, request.spec.scope) {
            (1, Scope::Keys) => StepKind::Command,
            (2, Scope::Keys) => StepKind::Attempt { has_waited: from.bool()? },
            (3, Scope::Script) => {
                let sha =
                    from.bytes()?[..].try_into().map_err(|_| DecodeError::Invalid("a script's hash"))?;
                let source = source_of(Sha(sha), from.option()?);
                let function = Some(from.string()?).filter(|name| !name.is_empty());
                let (is_read_only, allows_oom) = (from.bool()?, from.bool()?);
                return Ok(source.map(|source| Self {
                    continues,
                    ..script(request, ScriptCode { source, function, is_read_only, allows_oom })
                }));
            }
            (4, _) => StepKind::Rejected(from.bytes()?),
            _ => return Err(DecodeError::Invalid("a kind of step")),
        };
        Ok(Some(Self { request, kind, continues }))
    }
}

impl Encode for StepResult {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.bytes(&self.reply);
        self.effects.as_deref().unwrap_or(&ScriptEffects::default()).encode(to);
        self.expiries.encode(to);
    }
}

impl Decode for StepResult {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        let (reply, effects) = (from.bytes()?.to_vec(), Some(Box::new(ScriptEffects::decode(from)?)));
        Ok(Self { reply, effects, expiries: from.list()?, ..Self::default() })
    }
}
