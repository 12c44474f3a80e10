//! The credential of a node that joins without a cluster secret.
//!
//! A member gets a copy of all data. So a cluster without a secret admits only a node that could log in as
//! the default user and administer the cluster. If that takes a password, the member answers the join request
//! with [`CHALLENGE`], and the joining node sends the digest of its `--requirepass-file`. Both ends have
//! checked each other's operating-system user by then; see `crate::local_peers`.

use crate::random;
use bytes::Bytes;
use catalog::acl::password::PasswordDigest;
use node::api::JoinRequest;
use std::sync::LazyLock;

/// The frame by which a member asks for the credential.
pub(crate) const CHALLENGE: &[u8] = &[6];

/// The rejection message for a node that has sent no valid credential.
pub(crate) const REJECTION: &str = "it has a password or ACL users, and no cluster secret. Start this node with the \
    default user's current password in --requirepass-file. If the default user is off or may not change users, stop \
    all nodes and start them with one --cluster-secret-file. Nothing was joined";

/// The credential of this process's further engines, which join through the process's first engine.
static OWN_ENGINES: LazyLock<PasswordDigest> = LazyLock::new(|| PasswordDigest::from_bytes(random::bytes()));

/// The answer to [`CHALLENGE`], from a node with this `password`. The answer is empty if the node has no
/// password.
pub(crate) fn encode(request: &JoinRequest, password: Option<PasswordDigest>) -> Vec<u8> {
    let credential = if request.host.is_some() { Some(*OWN_ENGINES) } else { password };
    credential.map_or(Vec::new(), |digest| digest.bytes().to_vec())
}

/// Reads the answer to [`CHALLENGE`].
pub(crate) fn decode(answer: &Bytes) -> Option<PasswordDigest> {
    answer[..].try_into().ok().map(PasswordDigest::from_bytes)
}

/// Whether an engine of this process has sent the credential.
pub(crate) fn is_of_own_engine(credential: &PasswordDigest) -> bool {
    credential.equals(&OWN_ENGINES)
}
