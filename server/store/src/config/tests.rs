//! Tests of the settings.

use super::*;

/// Parses settings that are separated by white space.
pub(crate) fn parse(text: &str) -> Result<StoreConfig, ConfigError> {
    let pairs = text.split_whitespace().map(|pair| pair.split_once('=').unwrap());
    StoreConfig::parse(&pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect())
}

#[test]
fn bucket_alone_selects_its_backend() {
    for (settings, location) in [
        ("storage.s3.bucket.name=b key.prefix=p-", "s3://b/p-"),
        ("storage.gcs.bucket.name=b key.prefix=p/ key.prefix.mask=TRUE", "gs://b/<prefix>/"),
        ("storage.azure.container.name=b key.prefix=", "az://b/"),
        ("storage.root=/b/", "/b/"),
    ] {
        assert_eq!(parse(settings).unwrap().location(), location);
    }
    assert_eq!(parse("").unwrap_err().key, "storage.backend.class");
}

#[test]
fn settings_of_the_plugin_apply_and_secrets_are_hidden() {
    let config = parse(
        "storage.backend.class=io.aiven.kafka.tieredstorage.storage.s3.S3Storage storage.s3.bucket.name=b storage.root=/unused
         chunk.size=1024 compression.enabled=true compression.heuristic.enabled=true encryption.enabled=false
         storage.s3.multipart.upload.part.size=6000000 upload.rate.limit.bytes.per.second=2000000 fetch.chunk.cache.size=-1
         storage.aws.access.key.id=hidden storage.aws.secret.access.key=hidden",
    )
    .unwrap();
    assert_eq!((config.backend, config.compression), (Backend::S3, Compression::UnlessCompressed));
    assert_eq!((config.chunk_bytes, config.part_bytes), (1024, 6_000_000));
    assert_eq!(config.upload_bytes_per_second, Some(2_000_000));
    assert_eq!(config.ignored, ["fetch.chunk.cache.size", "storage.root"]);
    assert!(!format!("{config:?}").contains("hidden"));
}

#[test]
fn bad_settings_are_refused_by_name_without_their_values() {
    for settings in [
        "encryption.enabled=true",
        "segment.format=iceberg",
        "chunk.size=0",
        "chunk.size=100000000 compression.enabled=true",
        "compression.enabled=hidden",
        "custom.metadata.fields.include=OBJECT_KEY,hidden",
        "key.prefix=/hidden",
        "key.prefix=hidden//",
        "key.prefix=../hidden",
        "key.prefixx=hidden",
        "storage.backend.class=com.example.Storage",
        "storage.proxy.password=hidden",
        "storage.s3.bucket.name=hidden/path",
        "storage.s3.endpoint.url=",
        "storage.s3.endpoint.url=hidden:9000",
        "storage.s3.endpoint.url=http://user:hidden@127.0.0.1",
        "storage.s3.storage.class=GLACIER",
        "storage.aws.certificate.check.enabled=false",
        "storage.aws.credentials.provider.class=com.example.Provider",
        "storage.aws.secret.access.key=hidden",
        "storage.gcs.credentials.json=hidden storage.gcs.credentials.path=/key",
        "storage.azure.connection.string=AccountKey=hidden",
    ] {
        let error = parse(&format!("storage.root=/b {settings}")).unwrap_err();
        assert!(settings.starts_with(&format!("{}=", error.key)), "{settings}: {error}");
        assert!(!error.to_string().contains("hidden"), "{error}");
    }
}

#[test]
fn a_secret_without_its_equals_sign_is_not_shown() {
    let error = parse("storage.root=/b storage.aws.secret.access.keyhidden=").unwrap_err();
    assert_eq!(error.key, "storage.aws.secret.access.key");
}

#[test]
fn connection_string_equals_its_settings() {
    let azure = |text: &str| {
        parse(&format!("+container.name=b {text}").replace('+', "storage.azure.")).unwrap()
    };
    assert_eq!(
        azure("+connection.string=AccountName=a;AccountKey=aw==;EndpointSuffix=example;"),
        azure("+account.name=a +account.key=aw== +endpoint.url=https://a.blob.example")
    );
    assert_eq!(
        azure("+connection.string=BlobEndpoint=http://127.0.0.1/a;SharedAccessSignature=sig=1"),
        azure("+endpoint.url=http://127.0.0.1/a +sas.token=sig=1")
    );
}
