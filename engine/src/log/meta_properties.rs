//! `meta.properties`: the node and the cluster that a log directory belongs to.

use std::fmt::Write;

use millrace_formats::text::properties;
use millrace_formats::types::{NodeId, Uuid};

use super::text_file::TextFileError;
use super::wal_identity::WalLink;

/// Name of the file, in each log directory.
pub const META_PROPERTIES: &str = "meta.properties";

/// The value of `version` while the write-ahead log is in another directory. Apache Kafka and earlier releases would ignore its records,
/// but they refuse an unknown version, and quote it.
const LINKED_VERSION: &str = "millrace.wal.dirs";

/// Contents of the file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MetaProperties {
    /// 0 in directories from the ZooKeeper era, else 1.
    pub version: i32,
    /// `cluster.id`; always present in version 1.
    pub cluster_id: Option<String>,
    /// `node.id`, called `broker.id` in version 0; always present in version 1.
    pub node_id: Option<NodeId>,
    /// `directory.id`; Kafka adds it since 3.7.
    pub directory_id: Option<Uuid>,
    /// The WAL directory, if the write-ahead log is not in the log directory. Only in version 1.
    pub wal: Option<WalLink>,
}

impl MetaProperties {
    /// Formats the file.
    #[must_use]
    pub fn to_text(&self) -> String {
        let mut text = String::from("#\n");
        let mut line = |key: &str, value: &dyn std::fmt::Display| {
            writeln!(text, "{key}={value}").unwrap_or_default();
        };
        if let Some(id) = &self.cluster_id {
            line("cluster.id", &properties::escape_value(id));
        }
        if let Some(id) = &self.directory_id {
            line("directory.id", id);
        }
        if let Some(id) = &self.node_id {
            line(if self.version == 0 { "broker.id" } else { "node.id" }, id);
        }
        match &self.wal {
            Some(WalLink { path, id }) => {
                line("millrace.wal.dir", &properties::escape_value(&path.to_string_lossy()));
                line("millrace.wal.id", id);
                line("version", &LINKED_VERSION);
            }
            None => line("version", &self.version),
        }
        text
    }

    /// Parses the file.
    ///
    /// # Errors
    /// If the version is unknown, or a property is missing or invalid.
    pub fn from_text(text: &str) -> Result<Self, TextFileError> {
        Self::from_bytes(text.as_bytes())
    }

    /// Parses the file as Kafka does, so a comment may be in any encoding that extends ASCII.
    ///
    /// # Errors
    /// If the version is unknown, or a property is missing or invalid.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, TextFileError> {
        let properties = properties::parse(bytes)
            .map_err(|error| TextFileError::MalformedLine(error.line as usize))?;
        let get = |key| properties.iter().rfind(|p| p.key == key).map(|p| p.value.trim());
        let version = match get("version") {
            // Version 0 requires no property, but this is a corrupt file, or one in UTF-16.
            None if !properties.is_empty() && get("broker.id").or(get("cluster.id")).is_none() => {
                return Err(TextFileError::MissingProperty("version"));
            }
            None | Some("0") => 0,
            Some("1" | LINKED_VERSION) => 1,
            Some(other) => {
                let found = other.to_owned();
                return Err(TextFileError::UnsupportedVersion { found, expected: 1 });
            }
        };
        let node_key = if version == 0 { "broker.id" } else { "node.id" };
        let node_id = get(node_key).map(|value| parse_value(node_key, value)).transpose()?;
        let directory_id =
            get("directory.id").map(|value| parse_value("directory.id", value)).transpose()?;
        let cluster_id = get("cluster.id").map(str::to_owned);
        if version > 0 && node_id.is_none() {
            return Err(TextFileError::MissingProperty("node.id"));
        }
        if version > 0 && cluster_id.is_none() {
            return Err(TextFileError::MissingProperty("cluster.id"));
        }
        let mut wal = None;
        if get("version") == Some(LINKED_VERSION) {
            let require = |key| get(key).ok_or(TextFileError::MissingProperty(key));
            let id = parse_value("millrace.wal.id", require("millrace.wal.id")?)?;
            wal = Some(WalLink { path: require("millrace.wal.dir")?.into(), id });
        }
        Ok(Self { version, cluster_id, node_id, directory_id, wal })
    }
}

pub(super) fn parse_value<T: std::str::FromStr>(
    key: &'static str,
    value: &str,
) -> Result<T, TextFileError> {
    value.parse().map_err(|_| TextFileError::InvalidProperty { key, value: value.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_of_this_broker_and_of_kafka_are_parsed() {
        let ours = MetaProperties {
            version: 1,
            cluster_id: Some("MkU3OEVBNTcwNTJENDM2Qg".to_owned()),
            node_id: Some(1),
            directory_id: Some(Uuid(77)),
            wal: None,
        };
        let wal = Some(WalLink { path: "/größe/a\\b".into(), id: Uuid(5) });
        let linked = MetaProperties { wal, ..ours.clone() };
        assert_eq!(MetaProperties::from_text(&linked.to_text()), Ok(linked));
        assert_eq!(MetaProperties::from_text(&ours.to_text()), Ok(ours.clone()));
        let kafkas = "#\n#Sun Nov 23 08:00:00 UTC 2025\ncluster.id=MkU3OEVBNTcwNTJENDM2Qg\n\
                      version=1\ndirectory.id=AAAAAAAAAAAAAAAAAAAATQ\nnode.id=1\n";
        assert_eq!(MetaProperties::from_text(kafkas), Ok(ours));
        let old = MetaProperties::from_text("version=0\nbroker.id=3\n").unwrap();
        assert_eq!((old.node_id, old.cluster_id), (Some(3), None));
        for bad in [
            "version=2\n",
            "version=millrace.wal.dirs\ncluster.id=x\nnode.id=1\n",
            "version=1\nnode.id=1\n",
            "version=1\ncluster.id=x\n",
            "version=1\ncluster.id=x\nnode.id=one\n",
            "version=1\ncluster.id=x\nnode.id=1\ndirectory.id=?\n",
        ] {
            assert!(MetaProperties::from_text(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn edited_files_are_parsed_as_by_java() {
        let edited = b"# Gr\xf6\xdfe\rversion 1\rcluster.id = a\\\r\n  \\u0062\nnode.id:7\r\n";
        let meta = MetaProperties::from_bytes(edited).unwrap();
        assert_eq!((meta.version, meta.node_id), (1, Some(7)));
        assert_eq!(meta.cluster_id.as_deref(), Some("ab"));
        let utf16: Vec<u8> = meta.to_text().encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert!(MetaProperties::from_bytes(&utf16).is_err());
        let unusual = MetaProperties { cluster_id: Some("a\\b\nc".to_owned()), ..meta };
        assert_eq!(MetaProperties::from_text(&unusual.to_text()), Ok(unusual));
    }
}
