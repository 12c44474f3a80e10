//! Reads a bucket's credentials from a file. Every request reads the file, so a renewed token is used at
//! once.

use client::files;
use futures_util::future::{BoxFuture, ready};
use object_store::CredentialProvider;
use object_store::aws::AwsCredential;
use std::path::PathBuf;
use std::sync::Arc;

const FILE_BYTES_MAX: u64 = 64 << 10;

/// A credentials file, and the profile (section) to use.
#[derive(Debug)]
pub(super) struct CredentialsFile {
    pub(super) path: PathBuf,
    pub(super) profile: String,
}

impl CredentialsFile {
    pub(super) fn read(&self) -> Result<AwsCredential, String> {
        let (shown, profile) = (self.path.display(), &self.profile);
        let bytes = files::read(&self.path, FILE_BYTES_MAX)
            .map_err(|error| format!("the credentials file {shown} can't be read: {error}"))?;
        let text = files::decode(&bytes).unwrap_or_default();
        let value = |name| value_of(&text, profile, name).map(String::from);
        let (Some(key_id), Some(secret_key)) = (value("aws_access_key_id"), value("aws_secret_access_key"))
        else {
            return Err(format!(
                "the credentials file {shown} must set aws_access_key_id and aws_secret_access_key, at its top or under [{profile}]"
            ));
        };
        Ok(AwsCredential { key_id, secret_key, token: value("aws_session_token") })
    }
}

impl CredentialProvider for CredentialsFile {
    type Credential = AwsCredential;

    fn get_credential<'a, 'b>(&'a self) -> BoxFuture<'b, object_store::Result<Arc<AwsCredential>>>
    where
        'a: 'b,
    {
        let failed = |cause: String| object_store::Error::Generic { store: "S3", source: cause.into() };
        Box::pin(ready(self.read().map(Arc::new).map_err(failed)))
    }
}

/// Looks up `name` in a credentials file of the AWS command line, or in a file of environment variables. An
/// empty value counts as missing.
fn value_of<'a>(text: &'a str, profile: &str, name: &str) -> Option<&'a str> {
    let mut is_wanted = true;
    text.lines().map(str::trim).find_map(|line| {
        if let Some(rest) = line.strip_prefix('[') {
            let section = rest.split_once(']').map_or(rest, |(section, _)| section);
            is_wanted = section.trim().trim_start_matches("profile ") == profile;
        }
        let (key, value) = line.trim_start_matches("export ").split_once('=')?;
        let value = bare(value.trim());
        (is_wanted && key.trim().eq_ignore_ascii_case(name) && !value.is_empty()).then_some(value)
    })
}

/// Strips a value's quotes and trailing comment. A secret may contain `#` and `;`, even as its first
/// character.
fn bare(value: &str) -> &str {
    if let Some((quoted, _)) = ['"', '\''].into_iter().find_map(|it| value.strip_prefix(it)?.split_once(it)) {
        return quoted;
    }
    let comment = value.match_indices(['#', ';']).map(|(at, _)| at).find(|at| match at {
        0 => value[1..].chars().next().is_none_or(char::is_whitespace),
        _ => value[..*at].ends_with(char::is_whitespace),
    });
    value[..comment.unwrap_or(value.len())].trim_end()
}

#[cfg(test)]
mod tests {
    use super::value_of;

    #[test]
    fn a_comment_is_no_part_of_a_value() {
        for (text, wanted) in [
            ("k = a # old: b", Some("a")),
            ("[default] ; ours\r\nk = a\t;b\r\n", Some("a")),
            ("export K='a #b' # it's new", Some("a #b")),
            ("k = #a#b;c", Some("#a#b;c")),
            ("k = # none", None),
            ("k = \"\"", None),
            ("# k = a", None),
        ] {
            assert_eq!(value_of(text, "default", "k"), wanted, "{text}");
        }
    }

    #[test]
    fn credentials_are_read_from_profiles_and_from_variables() {
        let file = "# keys\n[other]\naws_access_key_id = no\n\n[default]\naws_access_key_id = a+b=\n";
        assert_eq!(value_of(file, "default", "aws_access_key_id"), Some("a+b="));
        assert_eq!(value_of(file, "third", "aws_access_key_id"), None);
        assert_eq!(value_of("export AWS_ACCESS_KEY_ID=\"x\"", "default", "aws_access_key_id"), Some("x"));
    }
}
