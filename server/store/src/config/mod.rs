//! The settings `rsm.config.*`, which are those of Aiven's plugin.

mod keys;
#[cfg(test)]
pub(crate) mod tests;

use std::collections::BTreeMap;
use std::fmt;

use keys::Rule;
pub use keys::without_secret;

use crate::format::{CHUNK_BYTES_MAX, CustomFields};

/// The start of the settings in a broker's configuration.
pub const PREFIX: &str = "rsm.config.";
/// The only supported value of `remote.log.storage.manager.class.name`.
pub const PLUGIN_CLASS: &str = "io.aiven.kafka.tieredstorage.RemoteStorageManager";
/// The smallest part of a multipart upload that S3 and Google Cloud Storage accept.
pub const PART_BYTES_MIN: usize = 5 << 20;

const PART_BYTES_DEFAULT: u64 = 25 << 20;
const CHUNK_BYTES_DEFAULT: u64 = 4 << 20;
const BACKEND_PACKAGE: &str = "io.aiven.kafka.tieredstorage.storage.";

/// Each backend with its class, and the setting that names its bucket.
const BACKENDS: [(Backend, &str, &str); 4] = [
    (Backend::S3, "s3.S3Storage", "storage.s3.bucket.name"),
    (Backend::Gcs, "gcs.GcsStorage", "storage.gcs.bucket.name"),
    (Backend::Azure, "azure.AzureBlobStorage", "storage.azure.container.name"),
    (Backend::Directory, "filesystem.FileSystemStorage", "storage.root"),
];

/// The first setting needs the second.
const DEPENDENT: [(&str, &str); 3] = [
    ("storage.aws.access.key.id", "storage.aws.secret.access.key"),
    ("storage.aws.secret.access.key", "storage.aws.access.key.id"),
    ("storage.aws.session.token", "storage.aws.access.key.id"),
];

const EXCLUSIVE: [(&str, &str); 8] = [
    ("storage.aws.credentials.file", "storage.aws.access.key.id"),
    ("storage.aws.credentials.provider.class", "storage.aws.access.key.id"),
    ("storage.gcs.credentials.json", "storage.gcs.credentials.path"),
    ("storage.gcs.credentials.default", "storage.gcs.credentials.json"),
    ("storage.gcs.credentials.default", "storage.gcs.credentials.path"),
    ("storage.azure.connection.string", "storage.azure.account.name"),
    ("storage.azure.connection.string", "storage.azure.account.key"),
    ("storage.azure.connection.string", "storage.azure.endpoint.url"),
];

/// Where objects are stored, and in which form.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreConfig {
    /// The start of every key. It need not end with a slash.
    pub key_prefix: String,
    /// The size of a chunk before compression.
    pub chunk_bytes: u32,
    /// The size of a part of a multipart upload.
    pub part_bytes: usize,
    /// Which segments are compressed.
    pub compression: Compression,
    /// What the metadata record of a finished upload repeats.
    pub custom_fields: CustomFields,
    /// The plugin's own limit for uploads.
    pub upload_bytes_per_second: Option<u64>,
    /// The settings that have no effect.
    pub ignored: Vec<String>,
    pub(crate) backend: Backend,
    /// The bucket, container or directory.
    pub(crate) bucket: String,
    pub(crate) values: Values,
}

/// Which segments are compressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compression {
    /// None.
    Off,
    /// All.
    Always,
    /// Those whose first batch is not compressed.
    UnlessCompressed,
}

/// A setting is invalid or unsupported.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{PREFIX}{key}: {reason}")]
pub struct ConfigError {
    /// The setting, without [`PREFIX`].
    pub key: String,
    /// The cause, which quotes no secret.
    pub reason: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Backend {
    S3,
    Gcs,
    Azure,
    Directory,
}

/// The validated settings that are not empty.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Values(BTreeMap<String, String>);

impl StoreConfig {
    /// Validates `settings`, whose keys are without [`PREFIX`].
    ///
    /// Unlike the plugin, this refuses unknown keys: a misspelled endpoint or prefix would send records to the wrong place.
    pub fn parse(settings: &BTreeMap<String, String>) -> Result<Self, ConfigError> {
        let (mut values, mut ignored) = (Values::default(), Vec::new());
        for (key, value) in settings {
            match (Rule::of(key), value.trim()) {
                (None, _) if without_secret(key) != key => {
                    return Err(error(without_secret(key), "its name must be followed by `=`"));
                }
                (None, _) => return Err(error(key, "Aiven's plugin has no such setting")),
                (Some(Rule::Ignored), _) => ignored.push(key.clone()),
                // Otherwise a secret that failed to load would select other credentials.
                (Some(Rule::Secret | Rule::Url), "") => return Err(error(key, "it is empty")),
                (_, "") => {}
                (Some(rule), value) => {
                    rule.check(value).map_err(|reason| error(key, reason))?;
                    values.0.insert(key.clone(), value.to_owned());
                }
            }
        }
        values.check_combinations()?;
        values.expand_connection_string()?;
        let (backend, bucket) = values.backend()?;
        let unused = values.0.extract_if(.., |key, _| !backend.uses(key));
        ignored.extend(unused.map(|(key, _)| key).filter(|key| settings.contains_key(key)));
        let is_on = |key| values.flag(key) == Some(true);
        let compression =
            match (is_on("compression.enabled"), is_on("compression.heuristic.enabled")) {
                (false, _) => Compression::Off,
                (true, false) => Compression::Always,
                (true, true) => Compression::UnlessCompressed,
            };
        let chunk_bytes = values.number("chunk.size").unwrap_or(CHUNK_BYTES_DEFAULT) as u32;
        if compression != Compression::Off && chunk_bytes > CHUNK_BYTES_MAX {
            let reason = format!("with compression, it must be at most {CHUNK_BYTES_MAX}");
            return Err(error("chunk.size", reason));
        }
        let part_bytes = match backend {
            Backend::S3 => values.number("storage.s3.multipart.upload.part.size"),
            Backend::Gcs => values.number("storage.gcs.resumable.upload.chunk.size"),
            Backend::Azure => values.number("storage.azure.upload.block.size"),
            Backend::Directory => Some(PART_BYTES_MIN as u64),
        };
        let fields = values.text("custom.metadata.fields.include").unwrap_or_default();
        Ok(Self {
            key_prefix: values.text("key.prefix").unwrap_or_default().to_owned(),
            chunk_bytes,
            part_bytes: (part_bytes.unwrap_or(PART_BYTES_DEFAULT) as usize).max(PART_BYTES_MIN),
            compression,
            custom_fields: CustomFields {
                size: fields.contains("REMOTE_SIZE"),
                prefix: fields.contains("OBJECT_PREFIX"),
                path: fields.contains("OBJECT_KEY"),
            },
            upload_bytes_per_second: values.number("upload.rate.limit.bytes.per.second"),
            ignored,
            backend,
            bucket,
            values,
        })
    }

    /// The bucket and the prefix as a URL, for messages.
    pub fn location(&self) -> String {
        self.describe(&self.key_prefix)
    }

    /// A key as a URL for messages, which follows `key.prefix.mask`.
    pub fn describe(&self, key: &str) -> String {
        let scheme = match self.backend {
            Backend::S3 => "s3://",
            Backend::Gcs => "gs://",
            Backend::Azure => "az://",
            Backend::Directory => "",
        };
        let (mask, rest) = match key.strip_prefix(&self.key_prefix) {
            Some(rest) if self.values.flag("key.prefix.mask") == Some(true) => ("<prefix>/", rest),
            _ => ("", key),
        };
        format!("{scheme}{}/{mask}{}", self.bucket.trim_end_matches('/'), rest.escape_debug())
    }
}

impl Backend {
    /// False for the settings of other backends.
    fn uses(self, key: &str) -> bool {
        match key.strip_prefix("storage.").and_then(|rest| rest.split('.').next()) {
            Some("s3" | "aws") => self == Self::S3,
            Some("gcs") => self == Self::Gcs,
            Some("azure") => self == Self::Azure,
            Some("root") => self == Self::Directory,
            _ => true,
        }
    }
}

impl Values {
    pub(crate) fn text(&self, key: &str) -> Option<&str> {
        debug_assert!(Rule::of(key).is_some(), "{key} is no setting");
        self.0.get(key).map(String::as_str)
    }

    pub(crate) fn flag(&self, key: &str) -> Option<bool> {
        self.text(key).map(|value| value.eq_ignore_ascii_case("true"))
    }

    pub(crate) fn number(&self, key: &str) -> Option<u64> {
        self.text(key)?.parse().ok()
    }

    fn check_combinations(&self) -> Result<(), ConfigError> {
        let has = |key: &str| self.text(key).is_some();
        if let Some((key, other)) = DEPENDENT.iter().find(|(key, other)| has(key) && !has(other)) {
            return Err(error(key, format!("it needs {PREFIX}{other}")));
        }
        if let Some((key, other)) = EXCLUSIVE.iter().find(|(key, other)| has(key) && has(other)) {
            return Err(error(key, format!("it cannot be combined with {PREFIX}{other}")));
        }
        Ok(())
    }

    /// Without a class, the setting that names the bucket selects the backend.
    fn backend(&self) -> Result<(Backend, String), ConfigError> {
        const KEY: &str = "storage.backend.class";
        let class = self.text(KEY);
        let mut candidates = BACKENDS.into_iter().filter(|&(_, name, bucket_key)| match class {
            Some(class) => class.strip_prefix(BACKEND_PACKAGE) == Some(name),
            None => self.text(bucket_key).is_some(),
        });
        match (candidates.next(), candidates.next(), class) {
            (Some((backend, _, key)), None, _) => Ok((
                backend,
                self.text(key).ok_or_else(|| error(key, "it must be set"))?.to_owned(),
            )),
            (_, _, Some(class)) => {
                let names = BACKENDS.map(|(_, name, _)| name).join(",");
                Err(error(KEY, format!("{class} is not one of {BACKEND_PACKAGE}{{{names}}}")))
            }
            _ => {
                let keys = BACKENDS.map(|(_, _, key)| format!("{PREFIX}{key}")).join(", ");
                Err(error(KEY, format!("without it, exactly one of {keys} must be set")))
            }
        }
    }

    /// Replaces Azure's connection string by the equivalent settings.
    fn expand_connection_string(&mut self) -> Result<(), ConfigError> {
        const KEY: &str = "storage.azure.connection.string";
        let Some(text) = self.0.remove(KEY) else { return Ok(()) };
        let field = |name: &str| {
            let mut pairs = text.split(';').filter_map(|pair| pair.trim().split_once('='));
            pairs.find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value)
        };
        let scheme = field("DefaultEndpointsProtocol").unwrap_or("https");
        let suffix = field("EndpointSuffix").unwrap_or("core.windows.net");
        let account = field("AccountName").filter(|name| Rule::Name.check(name).is_ok());
        let derived = account.map(|account| format!("{scheme}://{account}.blob.{suffix}"));
        let endpoint = field("BlobEndpoint").or(derived.as_deref());
        let (key, token) = (field("AccountKey"), field("SharedAccessSignature"));
        if endpoint.is_none_or(|url| Rule::Url.check(url).is_err()) || key.or(token).is_none() {
            let reason = "it needs a valid AccountName or BlobEndpoint, and AccountKey or SharedAccessSignature";
            return Err(error(KEY, reason));
        }
        let settings = [
            ("endpoint.url", endpoint),
            ("account.name", account),
            ("account.key", key),
            ("sas.token", token),
        ];
        for (name, value) in settings {
            self.0.extend(value.map(|value| (format!("storage.azure.{name}"), value.to_owned())));
        }
        Ok(())
    }
}

impl fmt::Debug for Values {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_set().entries(self.0.keys()).finish()
    }
}

fn error(key: &str, reason: impl Into<String>) -> ConfigError {
    ConfigError { key: key.to_owned(), reason: reason.into() }
}
