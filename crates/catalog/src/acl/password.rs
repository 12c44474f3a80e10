//! Password digests. The cluster stores and replicates only the digest. Its text form is distinguishable from
//! a password, so that the output of CONFIG GET can be passed to CONFIG SET.

use sha2::{Digest, Sha256};
use std::fmt;

const SCHEME: &str = "sha256:";

/// The SHA-256 of a password, as Redis's ACLs keep it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct PasswordDigest([u8; 32]);

impl PasswordDigest {
    /// The digest of `password`.
    pub fn of(password: &[u8]) -> Self {
        Self(Sha256::digest(password).into())
    }

    /// Parses the text form that [`PasswordDigest`]'s `Display` writes: `sha256:` and 64 hex digits.
    pub fn parse(text: &str) -> Option<Self> {
        Self::from_hex(text.strip_prefix(SCHEME)?.as_bytes())
    }

    /// Parses 64 lowercase hex digits.
    pub(crate) fn from_hex(digits: &[u8]) -> Option<Self> {
        let (pairs, []) = digits.as_chunks::<2>() else { return None };
        let mut digest = [0; 32];
        if pairs.len() != digest.len() || digits.iter().any(u8::is_ascii_uppercase) {
            return None;
        }
        for (byte, pair) in digest.iter_mut().zip(pairs) {
            let [high, low] = pair.map(|digit| char::from(digit).to_digit(16));
            *byte = (high? * 16 + low?) as u8;
        }
        Some(Self(digest))
    }

    /// Wraps the raw bytes of a digest.
    pub const fn from_bytes(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    /// The digest's raw bytes.
    pub const fn bytes(&self) -> &[u8; 32] {
        &self.0
    }

    /// The digest as 64 hex digits.
    pub fn hex(&self) -> String {
        base::text::hex(&self.0)
    }

    /// Compares in constant time.
    pub fn equals(&self, other: &Self) -> bool {
        self.0.iter().zip(other.0).fold(0, |different, (a, b)| different | (a ^ b)) == 0
    }
}

impl fmt::Display for PasswordDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(SCHEME)?;
        f.write_str(&self.hex())
    }
}

impl fmt::Debug for PasswordDigest {
    /// Omits the digest, because the output may end up in a log.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PasswordDigest(…)")
    }
}

#[cfg(test)]
mod tests {
    use super::PasswordDigest;

    #[test]
    fn password_matches_by_digest_only() {
        let digest = PasswordDigest::of(b"abc");
        let text = digest.to_string();
        // The example of FIPS 180-2, appendix B.1.
        assert_eq!(text, "sha256:ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad");
        assert!(digest.equals(&PasswordDigest::of(b"abc")));
        assert!(!digest.equals(&PasswordDigest::of(b"abd")));
        assert!(!digest.equals(&PasswordDigest::of(text.as_bytes())));
        assert_eq!(PasswordDigest::from_bytes(*digest.bytes()), digest);
        assert_eq!(PasswordDigest::parse(&text), Some(digest));
        assert!(!format!("{digest:?}").contains("ba78"));
    }

    #[test]
    fn malformed_digests_are_rejected() {
        let text = PasswordDigest::of(b"abc").to_string();
        for bad in [
            "",
            "abc",
            "sha256:",
            &text[..70],
            &format!("{text}0"),
            &text.replace('b', "g"),
            &text.replace('b', "B"),
        ] {
            assert_eq!(PasswordDigest::parse(bad), None, "{bad}");
        }
    }
}
