//! The connection to a bucket. Credentials come from a file or the environment. A metadata service is asked
//! only with `--iam-role`, so that forgotten credentials are an error and not a long wait.

use super::credentials::CredentialsFile;
use super::endpoint::{bucket_url, in_china};
use backup::inventory::Listed;
use base::{OrdMap, UnixMillis};
use catalog::backup::{Location, option};
use client::tls::pem::PemFile;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as ConfigKey, Checksum};
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::path::Path as ObjectPath;
use object_store::prefix::PrefixStore;
use object_store::{Certificate, ClientOptions, Error, RetryConfig};
use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::Arc;

/// A prefix in a bucket.
pub(super) struct Bucket {
    builder: AmazonS3Builder,
    client: AmazonS3,
    prefix: ObjectPath,
}

impl Bucket {
    /// Prepares the client for `BUCKET/PREFIX`. The client has no timeouts or retries, because `Store` adds
    /// them.
    pub(super) fn open(path: &str, location: &Location) -> Result<Self, String> {
        let (name, prefix) = path.split_once('/').unwrap_or((path, ""));
        let prefix = ObjectPath::parse(prefix).ok().filter(|_| !name.is_empty());
        let prefix =
            prefix.ok_or_else(|| format!("{} isn't of the form s3://BUCKET/PREFIX", location.url))?;
        // This fails only if a default provider is already installed.
        let _ = client::tls::provider().as_ref().clone().install_default();
        let builder = configure(name, location, &aws_variables(std::env::vars_os()))?;
        let client = builder.clone().build().map_err(|error| match cause(&error) {
            cause if cause.contains("CA certificates") => format!(
                "{} can't be used: this system has no CA certificates. Install the package ca-certificates, or give the \
                 server's CA with --s3-ca-file or AWS_CA_BUNDLE",
                location.url
            ),
            cause => format!("{} can't be used: {cause}", location.url),
        })?;
        Ok(Self { builder, client, prefix })
    }

    /// The objects under the prefix.
    pub(super) fn objects(&self) -> PrefixStore<AmazonS3> {
        PrefixStore::new(self.client.clone(), self.prefix.clone())
    }

    /// Like `objects`, but through a client that deletes each object with a separate request.
    pub(super) fn without_bulk_deletion(&self) -> Result<PrefixStore<AmazonS3>, Error> {
        Ok(PrefixStore::new(
            self.builder.clone().with_disable_bulk_delete(true).build()?,
            self.prefix.clone(),
        ))
    }

    /// Lists one page of the objects whose names begin with `prefix` and sort after `after`, and returns the
    /// token of the next page. The server filters the names, so other applications' keys needn't be valid
    /// paths.
    pub(super) async fn list(
        &self,
        (prefix, after): (&str, &str),
        page_token: Option<String>,
    ) -> Result<(Vec<Listed>, Option<String>), Error> {
        let root = if self.prefix.is_root() { String::new() } else { format!("{}/", self.prefix) };
        let offset = (!after.is_empty()).then(|| format!("{root}{after}"));
        let options = PaginatedListOptions { offset, page_token, ..PaginatedListOptions::default() };
        let page = self.client.list_paginated(Some(&format!("{root}{prefix}")), options).await?;
        let listed = page.result.objects.into_iter().filter_map(|object| {
            Some(Listed {
                name: object.location.as_ref().strip_prefix(&root)?.into(),
                bytes: object.size,
                stored_at: UnixMillis(object.last_modified.timestamp_millis().max(0) as u64),
            })
        });
        Ok((listed.collect(), page.page_token.filter(|token| !token.is_empty())))
    }
}

/// The `AWS_` variables that are set. Templates leave unused ones empty, and secrets often end with a
/// newline.
fn aws_variables(all: impl Iterator<Item = (OsString, OsString)>) -> OrdMap<String, String> {
    all.filter_map(|(name, value)| Some((name.into_string().ok()?, value.to_str()?.trim().to_string())))
        .filter(|(name, value)| name.starts_with("AWS_") && !value.is_empty())
        .collect()
}

/// Builds the client's settings from the environment `variables`, overridden by the location's options.
fn configure(
    bucket: &str,
    location: &Location,
    variables: &OrdMap<String, String>,
) -> Result<AmazonS3Builder, String> {
    let given = |name| location.options.get(name).cloned();
    let nonempty = |name| given(name).filter(|value| !value.is_empty());
    let variable = |name: &str| variables.get(name).cloned();
    let endpoint = nonempty(option::ENDPOINT).or_else(|| {
        ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"].into_iter().find_map(variable)
    });
    let is_plain = endpoint.as_ref().is_some_and(|endpoint| endpoint.starts_with("http://"));
    let mut options = ClientOptions::new().with_timeout_disabled();
    if let Some(path) = given(option::CA_FILE).or_else(|| variable("AWS_CA_BUNDLE")) {
        for certificate in PemFile::read("CA", path.as_ref())?.certificates()? {
            options =
                options.with_root_certificate(Certificate::from_der(&certificate).map_err(|it| cause(&it))?);
        }
        // An IAM role's tokens come from Amazon's servers, so the system's CAs are still needed then.
        options = options.with_no_system_certificates(given(option::IAM_ROLE).is_none());
    } else if is_plain && given(option::IAM_ROLE).is_none() {
        options = options.with_no_system_certificates(true);
    }
    let mut builder = AmazonS3Builder::new().with_client_options(options);
    // Object Lock requires a checksum. Amazon's SDKs use the same variable to turn checksums off.
    if variable("AWS_REQUEST_CHECKSUM_CALCULATION")
        .is_none_or(|when| !when.eq_ignore_ascii_case("when_required"))
    {
        builder = builder.with_checksum_algorithm(Checksum::SHA256);
    }
    for (name, value) in variables {
        if let Ok(key) = name.to_lowercase().parse() {
            builder = builder.with_config(key, value);
        }
    }
    if let Some(path) = given(option::CREDENTIALS_FILE).map(PathBuf::from) {
        let file =
            CredentialsFile { path, profile: variable("AWS_PROFILE").unwrap_or_else(|| "default".into()) };
        file.read()?;
        builder = builder.with_credentials(Arc::new(file));
    } else if builder.get_config_value(&ConfigKey::AccessKeyId).is_none() && given(option::IAM_ROLE).is_none()
    {
        return Err("there are no credentials for S3: give --credentials-file or --iam-role, or set \
                    AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
            .into());
    }
    builder = nonempty(option::REGION).into_iter().fold(builder, AmazonS3Builder::with_region);
    builder = with_endpoints(builder, bucket, endpoint, given(option::VIRTUAL_HOSTED).is_some())?;
    // Allowing HTTP is safe: only an endpoint that begins with `http://` is reached without TLS.
    Ok(builder
        .with_bucket_name(bucket)
        .with_allow_http(true)
        .with_retry(RetryConfig { max_retries: 0, ..Default::default() }))
}

/// Sets the URLs that `object_store` doesn't derive from the region by itself.
fn with_endpoints(
    mut builder: AmazonS3Builder,
    bucket: &str,
    endpoint: Option<String>,
    is_virtual_hosted: bool,
) -> Result<AmazonS3Builder, String> {
    let is_on = |key| {
        let value = builder.get_config_value(&key).unwrap_or_default().to_lowercase();
        ["1", "true", "on", "yes", "y"].contains(&value.as_str())
    };
    let region = builder.get_config_value(&ConfigKey::Region).unwrap_or_default();
    let service = if is_on(ConfigKey::UseDualstackEndpoint) { "s3.dualstack" } else { "s3" };
    // A variable can also choose the virtual-hosted style. The endpoint is then used as the bucket's URL.
    let is_verbatim = is_on(ConfigKey::VirtualHostedStyleRequest);
    let url = match (endpoint, in_china(service, &region)) {
        (Some(endpoint), _) => {
            let url = bucket_url(bucket, &endpoint, is_virtual_hosted)?;
            let is_path_style = url.ends_with(&format!("/{bucket}"));
            Some(if is_verbatim && is_path_style { endpoint.trim_end_matches('/').into() } else { url })
        }
        (None, Some(endpoint)) => Some(bucket_url(bucket, &endpoint, is_virtual_hosted || is_verbatim)?),
        (None, None) => None,
    };
    if let Some(sts) = builder.get_config_value(&ConfigKey::StsEndpoint).or_else(|| in_china("sts", &region))
    {
        builder = builder.with_config(ConfigKey::StsEndpoint, sts);
    }
    if is_virtual_hosted || url.is_some() {
        builder = builder.with_virtual_hosted_style_request(true);
    }
    Ok(url.into_iter().fold(builder, |builder, url| builder.with_config(ConfigKey::S3Endpoint, url)))
}

/// The innermost cause of an error. The outer errors only repeat URLs.
pub(super) fn cause(error: &Error) -> String {
    let innermost =
        std::iter::successors(Some(error as &dyn std::error::Error), |error| error.source()).last();
    let text = innermost.map(ToString::to_string).unwrap_or_default();
    let element = |name: &str| text.split_once(&format!("<{name}>"))?.1.split_once('<').map(|(text, _)| text);
    match (element("Code"), element("Message")) {
        (Some(code), Some(message)) => format!("{code}: {message}"),
        _ if text.contains("UnknownIssuer") => {
            "the server's certificate isn't signed by a trusted CA: give its CA with --s3-ca-file or AWS_CA_BUNDLE".into()
        }
        _ => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The settings under these variables. No client is built, so nothing can be sent.
    fn settings(variables: &str) -> Result<impl Fn(ConfigKey) -> Option<String>, String> {
        let pairs = variables.split(' ').filter_map(|pair| pair.split_once('='));
        let variables =
            aws_variables(pairs.map(|(name, value)| (format!("AWS_{name}").into(), value.into())));
        let location = Location { url: "s3://b".into(), options: OrdMap::new() };
        let builder = configure("b", &location, &variables)?;
        Ok(move |key| builder.get_config_value(&key))
    }

    #[test]
    fn an_empty_variable_is_not_set() {
        let get = settings("ACCESS_KEY_ID=id\n SESSION_TOKEN= REGION= DEFAULT_REGION=r ENDPOINT_URL_S3= ENDPOINT_URL=http://s").unwrap();
        assert_eq!(get(ConfigKey::Token), None);
        let found =
            [ConfigKey::AccessKeyId, ConfigKey::Region, ConfigKey::S3Endpoint].map(|key| get(key).unwrap());
        assert_eq!(found, ["id", "r", "http://s/b"]);
        let error = settings("ACCESS_KEY_ID= SECRET_ACCESS_KEY=").err().unwrap();
        assert!(error.starts_with("there are no credentials"), "{error}");
    }

    #[test]
    fn the_regions_of_china_have_their_own_domain() {
        for (more, wanted) in [
            ("", "https://s3.cn-north-1.amazonaws.com.cn/b"),
            ("VIRTUAL_HOSTED_STYLE_REQUEST=true", "https://b.s3.cn-north-1.amazonaws.com.cn"),
            ("USE_DUALSTACK_ENDPOINT=true", "https://s3.dualstack.cn-north-1.amazonaws.com.cn/b"),
            ("ENDPOINT_URL=http://s", "http://s/b"),
            ("ENDPOINT_URL=http://s VIRTUAL_HOSTED_STYLE_REQUEST=true", "http://s"),
        ] {
            let variables = format!("ACCESS_KEY_ID=id REGION=cn-north-1 {more}");
            let get = settings(&variables).unwrap();
            assert_eq!(get(ConfigKey::S3Endpoint).unwrap(), wanted);
            assert_eq!(get(ConfigKey::StsEndpoint).unwrap(), "https://sts.cn-north-1.amazonaws.com.cn");
        }
        assert_eq!(settings("ACCESS_KEY_ID=id REGION=eu-west-1").unwrap()(ConfigKey::S3Endpoint), None);
    }
}
