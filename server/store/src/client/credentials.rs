//! Credentials in files that `object_store` does not know, and that another program may rotate.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{env, fmt};

use millrace_formats::text::properties;
use millrace_formats::user_file::{self, FileFormat};
use object_store::CredentialProvider;
use object_store::aws::{AwsCredential, AwsCredentialProvider};
use object_store::gcp::GcpCredential;

type Parse<T> = fn(&str) -> Result<T, String>;

/// A small local file. Reading it for each request costs little beside the request, and never uses outdated keys.
pub(super) struct CredentialsFile<T> {
    path: PathBuf,
    parse: Parse<T>,
}

impl<T> CredentialsFile<T> {
    pub(super) fn open(path: PathBuf, parse: Parse<T>) -> Result<Arc<Self>, String> {
        let file = Self { path, parse };
        file.load()?;
        Ok(Arc::new(file))
    }

    fn load(&self) -> Result<T, String> {
        (self.parse)(&read(&self.path)?).map_err(|why| format!("{}: {why}", self.path.display()))
    }
}

impl<T> fmt::Debug for CredentialsFile<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.path.fmt(formatter)
    }
}

#[async_trait::async_trait]
impl<T: Send + Sync> CredentialProvider for CredentialsFile<T> {
    type Credential = T;

    async fn get_credential(&self) -> object_store::Result<Arc<T>> {
        let failed =
            |why: String| object_store::Error::Generic { store: "credentials", source: why.into() };
        self.load().map(Arc::new).map_err(failed)
    }
}

pub(super) fn read(path: &Path) -> Result<String, String> {
    user_file::read(path, FileFormat::Properties)
        .map_err(|why| format!("{}: {why}", path.display()))
}

/// Looks up the keys by the plugin's names for them.
pub(super) fn aws_keys<'a>(get: impl Fn(&str) -> Option<&'a str>) -> Result<AwsCredential, String> {
    let required = |name| get(name).ok_or_else(|| format!("{name} is missing"));
    let token = get("aws.session.token").filter(|token| !token.is_empty());
    Ok(AwsCredential {
        key_id: header_text(required("aws.access.key.id")?)?,
        secret_key: required("aws.secret.access.key")?.to_owned(),
        token: token.map(header_text).transpose()?,
    })
}

/// The plugin's file has Java properties, whose names may have the prefix that they have in a broker's file.
pub(super) fn aws_properties(text: &str) -> Result<AwsCredential, String> {
    let all = properties::parse(text.as_bytes())
        .map_err(|it| format!("line {} is malformed", it.line))?;
    let get = |name: &str| all.iter().rfind(|it| it.key == name).map(|it| it.value.trim());
    aws_keys(|name| get(&format!("rsm.config.storage.{name}")).or_else(|| get(name)))
}

/// The keys in the shared file of Amazon's tools. Only a profile that the environment names has to exist.
pub(super) fn aws_profile() -> Result<Option<AwsCredentialProvider>, String> {
    let default = || env::home_dir().unwrap_or_else(|| "/".into()).join(".aws/credentials");
    let path = env::var_os("AWS_SHARED_CREDENTIALS_FILE").map_or_else(default, PathBuf::from);
    match CredentialsFile::open(path, parse_profile) {
        Ok(file) => Ok(Some(file)),
        Err(why) if env::var_os("AWS_PROFILE").is_some() => {
            Err(format!("AWS_PROFILE names no keys: {why}"))
        }
        Err(_) => Ok(None),
    }
}

fn parse_profile(text: &str) -> Result<AwsCredential, String> {
    let header = format!("[{}]", env::var("AWS_PROFILE").as_deref().unwrap_or("default"));
    aws_keys(|name| {
        let lines = text.lines().map(str::trim).skip_while(|line| *line != header).skip(1);
        let mut pairs =
            lines.take_while(|line| !line.starts_with('[')).filter_map(|line| line.split_once('='));
        pairs.find(|(key, _)| key.trim() == name.replace('.', "_")).map(|(_, value)| value.trim())
    })
}

/// The plugin's own format. All of Google's have a `type`.
pub(super) fn google_token(json: &str) -> Result<GcpCredential, String> {
    let document: serde_json::Value = serde_json::from_str(json).unwrap_or_default();
    let token = document["access_token"].as_str().filter(|_| document["type"].is_null());
    Ok(GcpCredential { bearer: header_text(token.ok_or("access_token is missing")?)? })
}

/// The library panics if a credential is no valid header.
fn header_text(text: &str) -> Result<String, String> {
    if !text.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err("a key or a token contains a space or a character that is not printable ASCII"
            .to_owned());
    }
    Ok(text.to_owned())
}
