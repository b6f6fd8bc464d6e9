//! The SCRAM credentials that the metadata log of a single node begins with.

use std::io::ErrorKind;

use super::{BootError, EngineSettings};
use crate::io::Env;
use crate::metadata::loader::LoadedMetadata;
use crate::metadata::record::UserScramCredential;
use crate::metadata::snapshot::{self, SnapshotId};

/// The file in which `kafka-storage format` has left its records before Kafka 4.3.
const BOOTSTRAP_FILE: &str = "bootstrap.checkpoint";
const BOOTSTRAP_BYTES_MAX: usize = 16 << 20;

/// Those of `kafka-storage format --add-scram`, and then those of the settings. A log with records gets none.
pub(super) async fn initial_credentials<E: Env>(
    env: &E,
    settings: &EngineSettings,
    loaded: &LoadedMetadata,
) -> Result<Vec<UserScramCredential>, BootError> {
    if !loaded.needs_bootstrap() {
        let stored = &loaded.image.access.credentials;
        for user in &settings.initial_credentials {
            if !stored.contains_key(&(user.mechanism, user.name.to_string())) {
                tracing::warn!(user = %user.name,
                    "not creating an initial SCRAM user, because this is not the first start (add users with kafka-configs)");
            }
        }
        return Ok(Vec::new());
    }
    let mut credentials = Vec::new();
    let id = SnapshotId::BOOTSTRAP;
    for path in
        [settings.log_dir(0).join(BOOTSTRAP_FILE), settings.metadata_dir().join(id.file_name())]
    {
        let bytes = match env.read_file(&path, BOOTSTRAP_BYTES_MAX).await {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            Err(source) => return Err(BootError::Io { path, source }),
        };
        match snapshot::read(id, &bytes) {
            Ok(read) => {
                credentials.extend(read.image.access.credentials.values().map(|it| (**it).clone()));
            }
            Err(error) => tracing::warn!(path = %path.display(), %error,
                "cannot read the records of kafka-storage format: the users of --add-scram are not created"),
        }
    }
    credentials.extend_from_slice(&settings.initial_credentials);
    Ok(credentials)
}
