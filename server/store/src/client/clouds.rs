//! Translates the plugin's settings into a client for each cloud. Settings take precedence over the environment.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::{BackoffConfig, ObjectStore, RetryConfig, StaticCredentialProvider};

use super::credentials::{self, CredentialsFile};
use super::explain::unquoted;
use super::http::Http;
use crate::StoreConfig;
use crate::config::{PREFIX, Values};

/// These retries hide single failures. Callers must notice an outage soon, and retry at their own pace.
const RETRIES: RetryConfig = RetryConfig {
    backoff: BackoffConfig {
        init_backoff: Duration::from_millis(100),
        max_backoff: Duration::from_secs(1),
        base: 2.0,
    },
    max_retries: 3,
    retry_timeout: Duration::from_secs(20),
};

pub(super) fn s3(config: &StoreConfig) -> Result<Arc<dyn ObjectStore>, String> {
    let StoreConfig { bucket, values, .. } = config;
    let mut builder = with_aws_credentials(AmazonS3Builder::from_env(), values)?;
    if let Some(region) = values.text("storage.s3.region") {
        builder = builder.with_region(region);
    }
    let endpoint = (values.text("storage.s3.endpoint.url").map(str::to_owned))
        .or_else(|| builder.get_config_value(&AmazonS3ConfigKey::S3Endpoint))
        .or_else(|| builder.get_config_value(&AmazonS3ConfigKey::Endpoint));
    // Amazon's certificate does not cover a bucket with a dot in its name.
    let is_path_style = (values.flag("storage.s3.path.style.access.enabled"))
        .unwrap_or(endpoint.is_some() || bucket.contains('.'));
    if let Some(mut url) = endpoint {
        if !is_path_style {
            url = url.replacen("://", &format!("://{bucket}."), 1);
        }
        builder = builder.with_config(AmazonS3ConfigKey::S3Endpoint, url.trim_end_matches('/'));
    }
    // The store verifies a CRC, which takes far less processor time than the SHA-256 of a signed payload. Older stores know only that.
    let is_legacy = values.flag("storage.s3.legacy.md5.plugin.enabled") == Some(true);
    let is_signed = is_legacy || values.flag("storage.aws.checksum.check.enabled") == Some(true);
    if !is_legacy {
        builder = builder.with_checksum_algorithm(Checksum::CRC64NVME);
    }
    let builder = builder
        .with_unsigned_payload(!is_signed)
        .with_virtual_hosted_style_request(!is_path_style)
        .with_bucket_name(bucket)
        .with_retry(RETRIES)
        .with_http_connector(Http::new(config)?);
    Ok(Arc::new(builder.build().map_err(unquoted)?))
}

/// The library's chain has the environment, web identities, containers and instances. As in Amazon's, the profile comes third.
fn with_aws_credentials(
    builder: AmazonS3Builder,
    values: &Values,
) -> Result<AmazonS3Builder, String> {
    if values.text("storage.aws.access.key.id").is_some() {
        let keys = credentials::aws_keys(|name| values.text(&format!("storage.{name}")))?;
        return Ok(builder.with_credentials(Arc::new(StaticCredentialProvider::new(keys))));
    }
    if let Some(path) = values.text("storage.aws.credentials.file") {
        let file = CredentialsFile::open(path.into(), credentials::aws_properties)?;
        return Ok(builder.with_credentials(file));
    }
    let provider = values.text("storage.aws.credentials.provider.class").unwrap_or_default();
    if provider.ends_with("AnonymousCredentialsProvider") {
        return Ok(builder.with_skip_signature(true));
    }
    let earlier = [AmazonS3ConfigKey::AccessKeyId, AmazonS3ConfigKey::WebIdentityTokenFile];
    if earlier.iter().all(|key| builder.get_config_value(key).is_none())
        && let Some(profile) = credentials::aws_profile()?
    {
        return Ok(builder.with_credentials(profile));
    }
    Ok(builder)
}

pub(super) fn gcs(config: &StoreConfig) -> Result<Arc<dyn ObjectStore>, String> {
    let (values, empty) = (&config.values, GoogleCloudStorageBuilder::new());
    let mut builder = if let Some(json) = values.text("storage.gcs.credentials.json") {
        match credentials::google_token(json) {
            Ok(token) => empty.with_bearer_token(token.bearer),
            Err(_) => empty.with_service_account_key(json),
        }
    } else if let Some(path) = values.text("storage.gcs.credentials.path") {
        match credentials::google_token(&credentials::read(Path::new(path))?) {
            Ok(_) => empty
                .with_credentials(CredentialsFile::open(path.into(), credentials::google_token)?),
            Err(_) => empty.with_application_credentials(path),
        }
    } else if values.flag("storage.gcs.credentials.default") == Some(false) {
        empty.with_bearer_token("").with_skip_signature(true)
    } else {
        GoogleCloudStorageBuilder::from_env()
    };
    if let Some(url) = values.text("storage.gcs.endpoint.url") {
        builder = builder.with_base_url(url.trim_end_matches('/'));
    }
    // Single deletions are free, and use the same API as all other requests.
    let builder = builder
        .with_disable_bulk_delete(true)
        .with_bucket_name(&config.bucket)
        .with_retry(RETRIES)
        .with_http_connector(Http::new(config)?);
    Ok(Arc::new(builder.build().map_err(unquoted)?))
}

pub(super) fn azure(config: &StoreConfig) -> Result<Arc<dyn ObjectStore>, String> {
    let (values, empty) = (&config.values, MicrosoftAzureBuilder::new());
    let (key, endpoint) =
        (values.text("storage.azure.account.key"), values.text("storage.azure.endpoint.url"));
    let mut builder = match (key, values.text("storage.azure.sas.token")) {
        (Some(key), _) => empty.with_access_key(key),
        (None, Some(token)) => empty.with_config(AzureConfigKey::SasKey, token),
        (None, None) => MicrosoftAzureBuilder::from_env(),
    };
    if let Some(url) = endpoint {
        builder = builder.with_endpoint(url.trim_end_matches('/').to_owned());
    }
    // Only the default endpoint and signatures with a key contain the account.
    let account = (values.text("storage.azure.account.name").map(str::to_owned))
        .or_else(|| builder.get_config_value(&AzureConfigKey::AccountName))
        .or_else(|| (endpoint.is_some() && key.is_none()).then(String::new))
        .ok_or_else(|| format!("{PREFIX}storage.azure.account.name must be set"))?;
    let builder = builder
        .with_account(account)
        .with_container_name(&config.bucket)
        .with_retry(RETRIES)
        .with_http_connector(Http::new(config)?);
    Ok(Arc::new(builder.build().map_err(unquoted)?))
}
