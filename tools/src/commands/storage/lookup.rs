//! The subcommands that `kafka-storage` and `kafka-features` share. They need no cluster.

use clap::Subcommand;
use millrace_metadata::bootstrap::INITIAL_METADATA_VERSION;
use millrace_metadata::features::{METADATA_VERSION, METADATA_VERSION_MAX};
use serde_json::{Value, json};

use super::release::{default_levels, dependency, name_of, parse_feature, parse_release};
use crate::commands::error::CommandError;
use crate::output::Output;

#[derive(Subcommand)]
pub(in crate::commands) enum Lookup {
    /// Prints the levels of the features in a release of Kafka.
    VersionMapping {
        /// The release, such as 4.1 or 4.0-IV3. The default is the latest stable one.
        #[arg(long, short, value_name = "VERSION")]
        release_version: Option<String>,
    },
    /// Prints what the level of a feature requires.
    FeatureDependencies {
        /// A feature and its level. Can be repeated.
        #[arg(long, short, required = true, value_name = "NAME=LEVEL")]
        feature: Vec<String>,
    },
}

impl Lookup {
    pub(in crate::commands) fn run(&self, out: &mut Output<'_>) -> Result<(), CommandError> {
        match self {
            Self::VersionMapping { release_version } => {
                let release =
                    release_version.as_deref().unwrap_or(name_of(INITIAL_METADATA_VERSION));
                let metadata_version = parse_release(release, METADATA_VERSION_MAX)?;
                out.line(format!("{METADATA_VERSION}={metadata_version} ({release})"))?;
                out.push("features", to_json(METADATA_VERSION, metadata_version));
                for (name, level) in default_levels(metadata_version) {
                    out.line(show(name, level))?;
                    out.push("features", to_json(name, level));
                }
            }
            Self::FeatureDependencies { feature } => {
                for text in feature {
                    let (name, level) = parse_feature(text)?;
                    let needed = dependency(&name, level);
                    if let Some(needed) = needed {
                        out.line(format!("{} requires:", show(&name, level)))?;
                        out.line(format!("    {}", show(METADATA_VERSION, needed)))?;
                    } else {
                        out.line(format!("{} has no dependencies.", show(&name, level)))?;
                    }
                    let mut entry = to_json(&name, level);
                    let requires = needed.iter().map(|it| to_json(METADATA_VERSION, *it));
                    entry["requires"] = requires.collect();
                    out.push("features", entry);
                }
            }
        }
        Ok(())
    }
}

fn release_of(name: &str, level: i16) -> Option<&'static str> {
    (name == METADATA_VERSION).then(|| name_of(level))
}

fn show(name: &str, level: i16) -> String {
    let release = release_of(name, level).map(|it| format!(" ({it})"));
    format!("{name}={level}{}", release.unwrap_or_default())
}

fn to_json(name: &str, level: i16) -> Value {
    json!({"feature": name, "level": level, "release": release_of(name, level)})
}
