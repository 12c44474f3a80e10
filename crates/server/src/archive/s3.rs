//! The connection to a bucket. Credentials come from a file or the environment. A metadata service is asked
//! only with `--iam-role`, so that forgotten credentials are an error and not a long wait.

use super::credentials::CredentialsFile;
use backup::inventory::Listed;
use base::UnixMillis;
use catalog::backup::{Location, option};
use client::tls::pem::PemFile;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as ConfigKey, Checksum};
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::path::Path as ObjectPath;
use object_store::prefix::PrefixStore;
use object_store::{Certificate, ClientOptions, Error, RetryConfig};
use std::env;
use std::path::PathBuf;
use std::sync::Arc;

/// The domains of Alibaba OSS and Tencent COS, which refuse a bucket's name in the path.
const VIRTUAL_HOSTED_DOMAINS: [&str; 2] = [".aliyuncs.com", ".myqcloud.com"];

/// A prefix in a bucket.
pub(super) struct Bucket {
    builder: AmazonS3Builder,
    client: AmazonS3,
    prefix: ObjectPath,
}

impl Bucket {
    /// Prepares the client for `BUCKET/PREFIX`. It has neither timeouts nor retries, which are the store's.
    pub(super) fn open(path: &str, location: &Location) -> Result<Self, String> {
        let (name, prefix) = path.split_once('/').unwrap_or((path, ""));
        let prefix = ObjectPath::parse(prefix).ok().filter(|_| !name.is_empty());
        let prefix =
            prefix.ok_or_else(|| format!("{} isn't of the form s3://BUCKET/PREFIX", location.url))?;
        // Fails only if it has been done before.
        let _ = client::tls::provider().as_ref().clone().install_default();
        let builder = configure(name, location)?;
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

    /// Its objects.
    pub(super) fn objects(&self) -> PrefixStore<AmazonS3> {
        PrefixStore::new(self.client.clone(), self.prefix.clone())
    }

    /// The same, through a client that deletes each with a request of its own.
    pub(super) fn without_bulk_deletion(&self) -> Result<PrefixStore<AmazonS3>, Error> {
        Ok(PrefixStore::new(
            self.builder.clone().with_disable_bulk_delete(true).build()?,
            self.prefix.clone(),
        ))
    }

    /// One page of the objects whose names begin with `prefix` and sort after `after`, and the next one's
    /// token. The server filters them, so other applications' keys needn't be valid paths.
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

/// The settings of the environment's `AWS_` variables, overridden by the location's options.
fn configure(bucket: &str, location: &Location) -> Result<AmazonS3Builder, String> {
    let given = |name| location.options.get(name).cloned();
    let variable = |name| env::var(name).ok().filter(|value| !value.is_empty());
    let inherited = AmazonS3Builder::from_env();
    let endpoint =
        [ConfigKey::S3Endpoint, ConfigKey::Endpoint].iter().find_map(|key| inherited.get_config_value(key));
    let endpoint = given(option::ENDPOINT).or(endpoint).filter(|endpoint| !endpoint.is_empty());
    let is_plain = endpoint.as_ref().is_some_and(|endpoint| endpoint.starts_with("http://"));
    let mut options = ClientOptions::new().with_timeout_disabled();
    if let Some(path) = given(option::CA_FILE).or_else(|| variable("AWS_CA_BUNDLE")) {
        for certificate in PemFile::read("CA", path.as_ref())?.certificates()? {
            options =
                options.with_root_certificate(Certificate::from_der(&certificate).map_err(|it| cause(&it))?);
        }
        // An IAM role's tokens come from Amazon.
        options = options.with_no_system_certificates(given(option::IAM_ROLE).is_none());
    } else if is_plain && given(option::IAM_ROLE).is_none() {
        options = options.with_no_system_certificates(true);
    }
    let mut builder = AmazonS3Builder::new().with_client_options(options);
    // Object Lock requires a checksum. The variable is that of Amazon's SDKs.
    if variable("AWS_REQUEST_CHECKSUM_CALCULATION")
        .is_none_or(|when| !when.eq_ignore_ascii_case("when_required"))
    {
        builder = builder.with_checksum_algorithm(Checksum::SHA256);
    }
    for (name, value) in env::vars_os().filter_map(|(name, value)| Some((name.into_string().ok()?, value))) {
        if let (true, Ok(key), Some(value)) =
            (name.starts_with("AWS_"), name.to_lowercase().parse(), value.to_str())
        {
            builder = builder.with_config(key, value);
        }
    }
    if let Some(file) = given(option::CREDENTIALS_FILE).map(PathBuf::from).map(CredentialsFile) {
        file.read()?;
        builder = builder.with_credentials(Arc::new(file));
    } else if builder.get_config_value(&ConfigKey::AccessKeyId).is_none() && given(option::IAM_ROLE).is_none()
    {
        return Err("there are no credentials for S3: give --credentials-file or --iam-role, or set \
                    AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
            .into());
    }
    let mut is_virtual_hosted = given(option::VIRTUAL_HOSTED).is_some();
    if let Some(endpoint) = endpoint {
        let endpoint = endpoint_of(bucket, &endpoint, &mut is_virtual_hosted)?;
        builder = builder.with_config(ConfigKey::S3Endpoint, endpoint);
    }
    if is_virtual_hosted {
        builder = builder.with_virtual_hosted_style_request(true);
    }
    builder = given(option::REGION).into_iter().fold(builder, AmazonS3Builder::with_region);
    // Only an endpoint that says so is reached without TLS.
    Ok(builder
        .with_bucket_name(bucket)
        .with_allow_http(true)
        .with_retry(RetryConfig { max_retries: 0, ..Default::default() }))
}

/// The endpoint, with the bucket in its host name if that is asked for or its provider requires it.
fn endpoint_of(bucket: &str, endpoint: &str, is_virtual_hosted: &mut bool) -> Result<String, String> {
    let Some((scheme @ ("https" | "http"), host)) = endpoint.trim_end_matches('/').split_once("://") else {
        return Err(format!("the endpoint {endpoint} must begin with https:// or http://"));
    };
    let has_bucket = host.starts_with(&format!("{bucket}."));
    *is_virtual_hosted |= !has_bucket && VIRTUAL_HOSTED_DOMAINS.iter().any(|domain| host.ends_with(domain));
    Ok(if *is_virtual_hosted && !has_bucket {
        format!("{scheme}://{bucket}.{host}")
    } else {
        format!("{scheme}://{host}")
    })
}

/// The innermost cause of an error. The outer ones repeat URLs.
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
    use super::endpoint_of;

    #[test]
    fn the_bucket_is_put_into_the_host_name_where_that_is_asked_for_or_required() {
        for (endpoint, is_asked, wanted) in [
            ("https://s3.example/", false, ("https://s3.example", false)),
            ("http://s3.example:9000", true, ("http://b.s3.example:9000", true)),
            ("https://b.s3.example", true, ("https://b.s3.example", true)),
            ("https://oss-cn-hangzhou.aliyuncs.com", false, ("https://b.oss-cn-hangzhou.aliyuncs.com", true)),
            ("https://cos.ap-beijing.myqcloud.com", false, ("https://b.cos.ap-beijing.myqcloud.com", true)),
        ] {
            let mut is_virtual_hosted = is_asked;
            let endpoint = endpoint_of("b", endpoint, &mut is_virtual_hosted).unwrap();
            assert_eq!((endpoint.as_str(), is_virtual_hosted), wanted);
        }
    }
}
