//! Builds the URL of a bucket. The bucket's name must appear exactly once: in the host name or in the path.

/// The domains of Alibaba OSS and Tencent COS, which refuse a bucket's name in the path.
const VIRTUAL_HOSTED_DOMAINS: [&str; 2] = [".aliyuncs.com", ".myqcloud.com"];

/// The prefixes and suffixes of public services' host names. A leading label counts as the bucket's name only
/// in front of such a host: the private server `backup.example.net` may well have a bucket `backup`.
const SERVICES: [(&str, &str); 10] = [
    ("s3", ".amazonaws.com"),
    ("s3", ".amazonaws.com.cn"),
    ("s3.", ".backblazeb2.com"),
    ("s3.", ".wasabisys.com"),
    ("", ".aliyuncs.com"),
    ("cos", ".myqcloud.com"),
    ("obs.", ".myhuaweicloud.com"),
    ("storage.", ".googleapis.com"),
    ("", ".digitaloceanspaces.com"),
    ("", ".r2.cloudflarestorage.com"),
];

/// The URL to which the keys of `bucket` are appended.
pub(super) fn bucket_url(bucket: &str, endpoint: &str, is_virtual_hosted: bool) -> Result<String, String> {
    let Some((scheme @ ("https" | "http"), rest)) = endpoint.trim_end_matches('/').split_once("://") else {
        return Err(format!("the endpoint {endpoint} must begin with https:// or http://"));
    };
    let server = rest.strip_suffix(&format!("/{bucket}")).unwrap_or(rest);
    let host = server.split([':', '/']).next().unwrap_or(server);
    let is_service =
        |host: &str| SERVICES.iter().any(|(start, end)| host.starts_with(start) && host.ends_with(end));
    let is_required = VIRTUAL_HOSTED_DOMAINS.iter().any(|domain| host.ends_with(domain));
    Ok(match host.strip_prefix(&format!("{bucket}.")) {
        Some(parent) if is_virtual_hosted || is_service(parent) => format!("{scheme}://{server}"),
        _ if is_virtual_hosted || is_required => format!("{scheme}://{bucket}.{server}"),
        _ => format!("{scheme}://{server}/{bucket}"),
    })
}

/// The endpoint of one of Amazon's services, if the region is in China. `object_store` knows only the domain
/// of the other regions.
pub(super) fn in_china(service: &str, region: &str) -> Option<String> {
    region.starts_with("cn-").then(|| format!("https://{service}.{region}.amazonaws.com.cn"))
}

#[cfg(test)]
mod tests {
    use super::bucket_url;

    #[test]
    fn a_url_names_the_bucket_once() {
        for (endpoint, is_virtual_hosted, wanted) in [
            ("https://s3.example/", false, "https://s3.example/b"),
            ("https://s3.example/b/", false, "https://s3.example/b"),
            ("https://s3.example/b", true, "https://b.s3.example"),
            ("https://example/blob", false, "https://example/blob/b"),
            ("http://b", false, "http://b/b"),
            ("https://b.example", false, "https://b.example/b"),
            ("http://s3.example:9000", true, "http://b.s3.example:9000"),
            ("https://b.s3.example", true, "https://b.s3.example"),
            ("https://b.s3.eu-west-1.amazonaws.com", false, "https://b.s3.eu-west-1.amazonaws.com"),
            ("https://b.elb.amazonaws.com", false, "https://b.elb.amazonaws.com/b"),
            ("https://oss-cn-hangzhou.aliyuncs.com", false, "https://b.oss-cn-hangzhou.aliyuncs.com"),
            ("https://b.oss-cn-hangzhou.aliyuncs.com", false, "https://b.oss-cn-hangzhou.aliyuncs.com"),
            ("https://cos.ap-beijing.myqcloud.com:443", false, "https://b.cos.ap-beijing.myqcloud.com:443"),
        ] {
            assert_eq!(bucket_url("b", endpoint, is_virtual_hosted).as_deref(), Ok(wanted));
        }
    }
}
