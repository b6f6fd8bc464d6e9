//! Every setting of the plugin, and what millrace does with it.

use hyper::Uri;

use super::PART_BYTES_MIN;
use crate::client::object_path;

/// The valid values of a setting.
#[derive(Clone, Copy)]
pub(super) enum Rule {
    Text,
    Secret,
    Url,
    /// A bucket, an account or a region, which becomes a part of URLs.
    Name,
    KeyPrefix,
    Flag,
    Number(u64, u64),
    OneOf(&'static [&'static str]),
    ListOf(&'static [&'static str]),
    /// A class that is known by its simple name.
    Class(&'static [&'static str]),
    /// The only supported value, and the explanation for all others.
    Only(&'static str, &'static str),
    /// It has no effect, and that does no harm.
    Ignored,
}

use Rule::{Class, Flag, Ignored, KeyPrefix, ListOf, Name, Number, OneOf, Only, Secret, Text, Url};

const INT_MAX: u64 = i32::MAX as u64;
const LONG_MAX: u64 = i64::MAX as u64;

/// Objects of the archive classes cannot be read without restoring them first.
const STORAGE_CLASSES: &[&str] = &[
    "STANDARD",
    "REDUCED_REDUNDANCY",
    "STANDARD_IA",
    "ONEZONE_IA",
    "INTELLIGENT_TIERING",
    "GLACIER_IR",
    "OUTPOSTS",
    "SNOW",
    "FSX_OPENZFS",
    "FSX_ONTAP",
];

/// All but the first are links of the default chain, and select that chain.
const PROVIDERS: &[&str] = &[
    "AnonymousCredentialsProvider",
    "DefaultCredentialsProvider",
    "EnvironmentVariableCredentialsProvider",
    "WebIdentityTokenFileCredentialsProvider",
    "ProfileCredentialsProvider",
    "ContainerCredentialsProvider",
    "InstanceProfileCredentialsProvider",
];

const NO_ENCRYPTION: &str =
    "the plugin's encryption is not supported (use the encryption of the bucket)";
const NO_INSECURE_TLS: &str = "certificates are always checked (name the file of your authority in the environment variable SSL_CERT_FILE)";

/// The first match counts. A name with a final dot is a prefix.
const RULES: &[(&str, Rule)] = &[
    ("chunk.size", Number(1, INT_MAX / 2)),
    ("compression.enabled", Flag),
    ("compression.heuristic.enabled", Flag),
    ("custom.metadata.fields.include", ListOf(&["REMOTE_SIZE", "OBJECT_PREFIX", "OBJECT_KEY"])),
    ("encryption.enabled", Only("false", NO_ENCRYPTION)),
    ("key.prefix", KeyPrefix),
    ("key.prefix.mask", Flag),
    ("segment.format", Only("kafka", "Iceberg tables are not supported")),
    ("upload.rate.limit.bytes.per.second", Number(1 << 20, 1_000_000_000)),
    ("storage.backend.class", Text),
    ("storage.root", Text),
    ("storage.proxy.", Only("", "proxies are not supported")),
    ("storage.s3.bucket.name", Name),
    ("storage.s3.region", Name),
    ("storage.s3.endpoint.url", Url),
    ("storage.s3.path.style.access.enabled", Flag),
    ("storage.s3.multipart.upload.part.size", Number(PART_BYTES_MIN as u64, INT_MAX)),
    ("storage.s3.api.call.timeout", Number(1, LONG_MAX)),
    ("storage.s3.api.call.attempt.timeout", Number(1, LONG_MAX)),
    ("storage.s3.storage.class", OneOf(STORAGE_CLASSES)),
    ("storage.s3.legacy.md5.plugin.enabled", Flag),
    ("storage.aws.access.key.id", Secret),
    ("storage.aws.secret.access.key", Secret),
    ("storage.aws.session.token", Secret),
    ("storage.aws.credentials.file", Text),
    ("storage.aws.credentials.provider.class", Class(PROVIDERS)),
    ("storage.aws.checksum.check.enabled", Flag),
    ("storage.aws.certificate.check.enabled", Only("true", NO_INSECURE_TLS)),
    ("storage.gcs.bucket.name", Name),
    ("storage.gcs.endpoint.url", Url),
    ("storage.gcs.resumable.upload.chunk.size", Number(256 << 10, INT_MAX)),
    ("storage.gcs.credentials.default", Flag),
    ("storage.gcs.credentials.json", Secret),
    ("storage.gcs.credentials.path", Text),
    ("storage.azure.container.name", Name),
    ("storage.azure.account.name", Name),
    ("storage.azure.endpoint.url", Url),
    ("storage.azure.upload.block.size", Number(100 << 10, INT_MAX)),
    ("storage.azure.account.key", Secret),
    ("storage.azure.sas.token", Secret),
    ("storage.azure.connection.string", Secret),
    ("storage.overwrite.enabled", Ignored),
    ("encryption.", Ignored),
    ("fetch.", Ignored),
    ("iceberg.", Ignored),
    ("metrics.", Ignored),
    ("structure.provider.", Ignored),
    // The caches of earlier versions of the plugin.
    ("chunk.cache.", Ignored),
    ("segment.manifest.cache.", Ignored),
];

/// The part of a key that may be shown. If the `=` after the name of a secret is missing, the rest is that secret.
pub fn without_secret(key: &str) -> &str {
    let secrets = RULES.iter().filter(|(_, rule)| matches!(rule, Secret));
    let end = secrets.filter_map(|(name, _)| Some(key.find(name)? + name.len())).next();
    &key[..end.unwrap_or(key.len())]
}

impl Rule {
    pub(super) fn of(key: &str) -> Option<Self> {
        let matches = |name: &str| key == name || (name.ends_with('.') && key.starts_with(name));
        RULES.iter().find(|(name, _)| matches(name)).map(|&(_, rule)| rule)
    }

    /// The error does not quote the value.
    pub(super) fn check(self, value: &str) -> Result<(), String> {
        let one_of = |names: &[&str]| format!("the supported values are {}", names.join(", "));
        let (is_valid, reason) = match self {
            Text | Secret | Ignored => return Ok(()),
            Url => (is_url(value), "it must be an http:// or https:// URL without a user or a query".to_owned()),
            Name => (
                value.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c)),
                "it may contain only letters, digits, hyphens, dots and underscores".to_owned(),
            ),
            KeyPrefix => (
                value.len() <= 512 && object_path(&format!("{value}x")).is_ok(),
                "it must be a relative path of at most 512 bytes, without control characters, `//`, `./` or `../`".to_owned(),
            ),
            Flag => (value.to_ascii_lowercase().parse::<bool>().is_ok(), one_of(&["true", "false"])),
            Number(min, max) => (
                value.parse().is_ok_and(|number| (min..=max).contains(&number)),
                format!("it must be a number from {min} to {max}"),
            ),
            OneOf(names) => (names.contains(&value), one_of(names)),
            ListOf(names) => (value.split(',').all(|it| names.contains(&it.trim())), one_of(names)),
            Class(names) => (value.rsplit('.').next().is_some_and(|it| names.contains(&it)), one_of(names)),
            Only(supported, reason) => (value.eq_ignore_ascii_case(supported), reason.to_owned()),
        };
        if is_valid { Ok(()) } else { Err(reason) }
    }
}

fn is_url(value: &str) -> bool {
    let is_http = |uri: Uri| {
        matches!(uri.scheme_str(), Some("http" | "https"))
            && uri.host().is_some_and(|it| !it.is_empty())
    };
    value.is_ascii() && !value.contains(['@', '?', '#']) && value.parse().is_ok_and(is_http)
}
