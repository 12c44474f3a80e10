//! The nil reply of a blocking command that has found nothing.

/// The nil reply as used between nodes. A client gets the nil of its own protocol version.
pub const NIL_REPLY: &[u8] = b"*-1\r\n";

/// True if a reply is one of RESP's nils.
pub fn is_nil(reply: &[u8]) -> bool {
    [&b"*-1\r\n"[..], b"$-1\r\n", b"_\r\n"].iter().any(|nil| reply.starts_with(nil))
}

/// The reply to a blocking pop that must queue behind other consumers, although its keys may have elements.
pub const QUEUED_REPLY: &[u8] = b"*-1\r\nq";
