//! The envelope of every object: compression, optional encryption, and a checksum (`docs/formats/backup.md`).
//! The object's name is authenticated too, so no object can be passed off as another.

use crate::random;
use bytes::Bytes;
use client::files;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Salt};
use std::io::{self, Write};
use std::path::Path;

const MAGIC: &[u8] = b"SIHAIBAK";
const VERSION: u8 = 1;
const SALT_BYTES: usize = 32;
/// The fastest regular level: a continuous backup shares the processor with the engine.
const LEVEL: i32 = 1;
/// The minimum length of a key. Keys aren't stretched, so a password would be too weak.
const KEY_BYTES_MIN: usize = 32;
const KEY_FILE_BYTES_MAX: u64 = 64 << 10;

const DAMAGED: &str = "is damaged: it was truncated, changed or renamed";
const NOT_ENCRYPTED: &str = "isn't encrypted: leave out --key-file, and unset SIHAI_BACKUP_KEY_FILE";
const ENCRYPTED: &str = "is encrypted: give its key with --key-file";
const OTHER_KEY: &str = "was encrypted with another key";

/// Why an object can't be opened. The text completes a sentence that begins with the object's name.
#[derive(Debug, PartialEq, Eq)]
pub enum OpenError {
    /// The key is wrong, missing or superfluous.
    Key(&'static str),
    /// The object is damaged, or was written by a later release.
    Object(String),
}

impl std::fmt::Display for OpenError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Key(why) => why,
            Self::Object(why) => why,
        })
    }
}

/// The secret of encrypted backups.
#[derive(PartialEq, Eq)]
pub struct Key(Vec<u8>);

impl Key {
    /// Reads a key file, which holds text or random bytes.
    pub fn read(path: &Path) -> Result<Self, String> {
        let shown = path.display();
        let bytes = files::read(path, KEY_FILE_BYTES_MAX)
            .map_err(|error| format!("the key file {shown} can't be read: {error}"))?;
        let key = files::decode_secret(&bytes).map_or(bytes, |text| text.trim().into());
        if key.len() < KEY_BYTES_MIN {
            return Err(format!(
                "the key file {shown} must have at least {KEY_BYTES_MIN} random bytes (openssl rand -hex 32)"
            ));
        }
        Ok(Self(key))
    }

    /// Derives the key of one object from its salt. That key encrypts nothing else, so the nonce can be
    /// constant.
    fn of_object(&self, salt: &[u8]) -> (LessSafeKey, Nonce) {
        let secret = Salt::new(HKDF_SHA256, salt).extract(&self.0);
        let key = secret.expand(&[b"sihai backup"], &AES_256_GCM).expect("HKDF yields far longer keys");
        (LessSafeKey::new(UnboundKey::from(key)), Nonce::assume_unique_for_key([0; NONCE_LEN]))
    }
}

/// Compresses an object, encrypts it if there is a key, and appends a checksum.
pub fn seal(name: &str, pieces: &[Bytes], key: Option<&Key>) -> io::Result<Vec<u8>> {
    let mut sealed = [MAGIC, &[VERSION, u8::from(key.is_some())]].concat();
    let salt = random::bytes::<SALT_BYTES>();
    sealed.extend(key.iter().flat_map(|_| salt));
    let header_bytes = sealed.len();
    let mut encoder = zstd::Encoder::new(sealed, LEVEL)?;
    encoder.set_pledged_src_size(Some(pieces.iter().map(|piece| piece.len() as u64).sum()))?;
    pieces.iter().try_for_each(|piece| encoder.write_all(piece))?;
    let mut sealed = encoder.finish()?;
    if let Some((key, nonce)) = key.map(|key| key.of_object(&salt)) {
        let tag = key.seal_in_place_separate_tag(nonce, Aad::from(name), &mut sealed[header_bytes..]);
        sealed.extend_from_slice(tag.map_err(|_| io::Error::other("it is too long to encrypt"))?.as_ref());
    }
    sealed.extend(checksum(name, &sealed).to_le_bytes());
    Ok(sealed)
}

/// Whether an object is encrypted. Fails if the checksum is wrong, which can be checked without a key.
pub(super) fn is_encrypted(name: &str, sealed: &[u8]) -> Result<bool, String> {
    Ok(body_of(name, sealed)?.get(1) == Some(&1))
}

/// The bytes between the magic word and the checksum, if both are right.
fn body_of<'a>(name: &str, sealed: &'a [u8]) -> Result<&'a [u8], String> {
    let (covered, sum) = sealed.split_last_chunk().ok_or(DAMAGED)?;
    let body = covered.strip_prefix(MAGIC).filter(|_| checksum(name, covered) == u32::from_le_bytes(*sum));
    body.ok_or_else(|| DAMAGED.into())
}

/// Verifies, decrypts and decompresses an object.
pub fn open(name: &str, sealed: &[u8], key: Option<&Key>) -> Result<Bytes, OpenError> {
    let damaged = || OpenError::Object(DAMAGED.into());
    let mut decrypted;
    let compressed = match (body_of(name, sealed).map_err(OpenError::Object)?, key) {
        ([VERSION, 0, body @ ..], None) => body,
        ([VERSION, 0, ..], Some(_)) => return Err(OpenError::Key(NOT_ENCRYPTED)),
        ([VERSION, 1, ..], None) => return Err(OpenError::Key(ENCRYPTED)),
        ([VERSION, 1, rest @ ..], Some(key)) => {
            let (salt, body) = rest.split_at_checked(SALT_BYTES).ok_or_else(damaged)?;
            let (key, nonce) = key.of_object(salt);
            decrypted = body.to_vec();
            key.open_in_place(nonce, Aad::from(name), &mut decrypted)
                .map_err(|_| OpenError::Key(OTHER_KEY))?
        }
        ([version, ..], _) if *version != VERSION => {
            return Err(OpenError::Object(format!(
                "has format version {version}, which this release can't read"
            )));
        }
        _ => return Err(damaged()),
    };
    zstd::decode_all(compressed)
        .map(Bytes::from)
        .map_err(|error| OpenError::Object(format!("can't be decompressed: {error}")))
}

fn checksum(name: &str, bytes: &[u8]) -> u32 {
    storage::crc32c_append(storage::crc32c(name.as_bytes()), bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_flipped_bit_and_every_truncation_is_found() {
        let key = Key(vec![7; 32]);
        for key in [None, Some(&key)] {
            let sealed = seal("a/b", &["con".into(), "tent".into()], key).unwrap();
            assert_eq!(open("a/b", &sealed, key).unwrap(), "content");
            assert_eq!(sealed.windows(7).any(|window| window == b"content"), key.is_none());
            assert!(open("a/c", &sealed, key).unwrap_err().to_string().contains("damaged"));
            for bit in 0..sealed.len() * 8 {
                let mut flipped = sealed.clone();
                flipped[bit / 8] ^= 1 << (bit % 8);
                assert!(open("a/b", &flipped, key).unwrap_err().to_string().contains("damaged"));
                assert!(open("a/b", &sealed[..bit / 8], key).unwrap_err().to_string().contains("damaged"));
            }
        }
    }

    #[test]
    fn a_wrong_or_missing_key_is_not_called_damage() {
        let (key, other) = (Key(vec![7; 32]), Key(vec![8; 32]));
        let sealed = seal("a", &[], Some(&key)).unwrap();
        assert!(open("a", &sealed, Some(&other)).unwrap_err().to_string().contains("another key"));
        assert!(open("a", &sealed, None).unwrap_err().to_string().contains("is encrypted"));
        assert!(
            open("a", &seal("a", &[], None).unwrap(), Some(&key))
                .unwrap_err()
                .to_string()
                .contains("isn't encrypted")
        );
    }
}
