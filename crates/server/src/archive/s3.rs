//! The connection to a bucket. Credentials come from a file or the environment. A metadata service is asked
//! only with `--iam-role`, so that forgotten credentials are an error and not a long wait.

use super::store::option;
use catalog::backup::Location;
use client::files;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as ConfigKey};
use object_store::{ClientConfigKey, RetryConfig};
use std::path::Path;
use std::time::Duration;

/// The time for one attempt, in which the largest object must be transferred.
const REQUEST_TIMEOUT: &str = "120s";
/// An attempt that gets nothing for this long has failed.
const CONNECT_TIMEOUT: &str = "5s";
const FILE_BYTES_MAX: u64 = 64 << 10;

/// Prepares the client of a bucket. Failed requests are retried for `retry_timeout`.
pub(super) fn bucket(name: &str, location: &Location, retry_timeout: Duration) -> Result<AmazonS3, String> {
    // Fails only if it has been done before.
    let _ = client::tls::provider().as_ref().clone().install_default();
    let given = |name| location.options.get(name);
    let retry = RetryConfig { max_retries: 100, retry_timeout, ..RetryConfig::default() };
    let mut builder = match given(option::CREDENTIALS_FILE) {
        Some(path) => with_credentials(Path::new(path))?,
        None => AmazonS3Builder::from_env(),
    };
    if builder.get_config_value(&ConfigKey::AccessKeyId).is_none() && given(option::IAM_ROLE).is_none() {
        return Err("there are no credentials for S3: give --credentials-file or --iam-role, or set \
                    AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
            .into());
    }
    if let Some(endpoint) = given(option::ENDPOINT) {
        if !endpoint.starts_with("https://") && !endpoint.starts_with("http://") {
            return Err(format!("the endpoint {endpoint} must begin with https:// or http://"));
        }
        builder = builder.with_endpoint(endpoint).with_config(ConfigKey::S3Endpoint, endpoint);
    }
    if let Some(region) = given(option::REGION) {
        builder = builder.with_region(region);
    }
    builder
        .with_bucket_name(name)
        .with_retry(retry)
        // Only an endpoint that says so is reached without TLS.
        .with_allow_http(true)
        .with_config(ConfigKey::Client(ClientConfigKey::Timeout), REQUEST_TIMEOUT)
        .with_config(ConfigKey::Client(ClientConfigKey::ConnectTimeout), CONNECT_TIMEOUT)
        .build()
        .map_err(|error| format!("{} can't be used: {error}", location.url))
}

/// The environment's settings, with the credentials of a file in place of its own.
fn with_credentials(path: &Path) -> Result<AmazonS3Builder, String> {
    let shown = path.display();
    let bytes = files::read(path, FILE_BYTES_MAX)
        .map_err(|error| format!("the credentials file {shown} can't be read: {error}"))?;
    let text = files::decode(&bytes).unwrap_or_default();
    let profile = std::env::var("AWS_PROFILE").unwrap_or_else(|_| "default".into());
    let value = |name| value_of(&text, &profile, name);
    let (Some(id), Some(secret)) = (value("aws_access_key_id"), value("aws_secret_access_key")) else {
        return Err(format!(
            "the credentials file {shown} must set aws_access_key_id and aws_secret_access_key, at its top or under [{profile}]"
        ));
    };
    let (environment, mut builder) = (AmazonS3Builder::from_env(), AmazonS3Builder::new());
    for key in
        [ConfigKey::Endpoint, ConfigKey::S3Endpoint, ConfigKey::Region, ConfigKey::VirtualHostedStyleRequest]
    {
        builder = environment
            .get_config_value(&key)
            .into_iter()
            .fold(builder, |it, value| it.with_config(key, value));
    }
    let builder = builder.with_access_key_id(id).with_secret_access_key(secret);
    Ok(value("aws_session_token").into_iter().fold(builder, AmazonS3Builder::with_token))
}

/// A value in a file of the AWS command line, or in one of environment variables.
fn value_of<'a>(text: &'a str, profile: &str, name: &str) -> Option<&'a str> {
    let mut is_wanted = true;
    text.lines().map(str::trim).find_map(|line| {
        if let Some(section) = line.strip_prefix('[') {
            is_wanted = section.trim_end_matches(']').trim().trim_start_matches("profile ") == profile;
        }
        let (key, value) = line.trim_start_matches("export ").split_once('=')?;
        (is_wanted && key.trim().eq_ignore_ascii_case(name)).then(|| value.trim().trim_matches(['"', '\'']))
    })
}

#[cfg(test)]
mod tests {
    use super::value_of;

    #[test]
    fn credentials_are_read_from_profiles_and_from_variables() {
        let file = "# keys\n[other]\naws_access_key_id = no\n\n[default]\naws_access_key_id = a+b=\n";
        assert_eq!(value_of(file, "default", "aws_access_key_id"), Some("a+b="));
        assert_eq!(value_of(file, "third", "aws_access_key_id"), None);
        assert_eq!(value_of("export AWS_ACCESS_KEY_ID=\"x\"", "default", "aws_access_key_id"), Some("x"));
    }
}
