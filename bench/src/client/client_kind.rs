//! The choice between the built-in client and those of applications.

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ClientKind {
    /// The built-in client, which uses little CPU
    #[default]
    Builtin,
    /// librdkafka, if this program was built with the feature of that name
    Librdkafka,
    /// One Java producer and one consumer of Apache Kafka, at a constant rate
    Java,
}

impl ClientKind {
    pub fn name(self) -> &'static str {
        match self {
            Self::Builtin => "builtin",
            Self::Librdkafka => "librdkafka",
            Self::Java => "java",
        }
    }

    /// The version of the client, or how to build this program with it.
    pub fn version(self) -> Result<String, String> {
        match self {
            Self::Builtin => Ok(env!("CARGO_PKG_VERSION").to_owned()),
            Self::Java => Ok(crate::target::kafka::VERSION.to_owned()),
            #[cfg(feature = "librdkafka")]
            Self::Librdkafka => Ok(rdkafka::util::get_rdkafka_version().1),
            #[cfg(not(feature = "librdkafka"))]
            Self::Librdkafka => Err(
                "--client librdkafka is not part of this build; build it (with a C++ compiler and make) by cargo build --release -p millrace-bench --features librdkafka".into(),
            ),
        }
    }
}
