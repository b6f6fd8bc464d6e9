//! The features and SCRAM credentials that the metadata log of a single node begins with.

use std::io::ErrorKind;

use millrace_io::Env;
use millrace_metadata::bootstrap::{self, BOOTSTRAP_FILE};
use millrace_metadata::features::METADATA_VERSION;
use millrace_metadata::loader::LoadedMetadata;
use millrace_metadata::record::FeatureLevel;
use millrace_metadata::snapshot::{self, SnapshotId};

use super::error::BootError;
use super::settings::EngineSettings;

const BOOTSTRAP_BYTES_MAX: usize = 16 << 20;

/// Adds the features and users of `kafka-storage format`, and then the users of the settings. A log with records gets none.
pub(super) async fn add_initial_records(
    env: &Env,
    settings: &EngineSettings,
    loaded: &mut LoadedMetadata,
) -> Result<(), BootError> {
    if !loaded.needs_bootstrap() {
        let stored = &loaded.image.access.credentials;
        for user in &settings.initial_credentials {
            if !stored.contains_key(&(user.mechanism, user.name.to_string())) {
                tracing::warn!(user = %user.name,
                    "not creating an initial SCRAM user, because this is not the first start (add users with kafka-configs)");
            }
        }
        return Ok(());
    }
    let credentials = &mut loaded.initial_credentials;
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
                let unsupported = bootstrap::unsupported_features(&read.image);
                if !unsupported.is_empty() {
                    return Err(BootError::UnsupportedFeatures {
                        features: unsupported.join(", "),
                    });
                }
                if loaded.initial_features.is_empty() {
                    let features = read.image.features.iter();
                    loaded.initial_features.extend(features.map(|(name, feature_level)| {
                        FeatureLevel { name: name.into(), feature_level }
                    }));
                    loaded.initial_features.sort_by_key(|it| it.name != *METADATA_VERSION);
                }
                credentials.extend(read.image.access.credentials.values().map(|it| (**it).clone()));
            }
            Err(error) => tracing::warn!(path = %path.display(), %error,
                "cannot read the records of kafka-storage format: its features and the users of --add-scram are not applied"),
        }
    }
    credentials.extend_from_slice(&settings.initial_credentials);
    Ok(())
}
