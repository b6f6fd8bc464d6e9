//! The keys of a segment's objects, and the plugin's custom metadata, which can override them.

use bytes::Bytes;
use millrace_formats::codec::{DecodeError, Reader, Writer};
use millrace_formats::types::{Offset, TopicId, Uuid};

use crate::StoreError;

const ID_CHARS: usize = 22;

const SIZE_TAG: u32 = 0;
const PREFIX_TAG: u32 = 1;
const PATH_TAG: u32 = 2;

/// The identity of one attempt to upload a segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentName {
    /// The name of the topic.
    pub topic: String,
    /// The id of the topic.
    pub topic_id: TopicId,
    /// The index of the partition.
    pub partition: i32,
    /// The base offset of the segment.
    pub start_offset: Offset,
    /// The random id of the attempt.
    pub id: Uuid,
}

/// The keys of the objects of a segment, in the order of their upload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectKeys {
    /// The batches.
    pub log: String,
    /// The joined [`Indexes`](super::Indexes).
    pub indexes: String,
    /// A [`Checksum`](super::Checksum) of each index. Only millrace writes and reads this object.
    pub checksums: String,
    /// The [`Manifest`](super::Manifest).
    pub manifest: String,
}

/// The value of `custom.metadata.fields.include`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CustomFields {
    pub(crate) size: bool,
    pub(crate) prefix: bool,
    pub(crate) path: bool,
}

impl SegmentName {
    /// The folder of all objects of a topic, with its final slash.
    pub fn topic_folder(prefix: &str, topic: &str, topic_id: TopicId) -> String {
        format!("{prefix}{topic}-{topic_id}/")
    }

    /// The keys under `prefix`, unless `custom_metadata` overrides them. It is empty if the segment has none.
    pub fn keys(&self, prefix: &str, custom_metadata: &[u8]) -> Result<ObjectKeys, StoreError> {
        let mut parts = [prefix.to_owned(), self.path()];
        if !custom_metadata.is_empty() {
            read_overrides(custom_metadata, &mut parts).map_err(|error| {
                StoreError::corrupt(format!(
                    "the custom metadata of segment {} is not that of Aiven's plugin: {error}",
                    self.id
                ))
            })?;
        }
        let stem = parts.concat();
        Ok(ObjectKeys {
            log: format!("{stem}.log"),
            indexes: format!("{stem}.indexes"),
            checksums: format!("{stem}.millrace-checksums"),
            manifest: format!("{stem}{}", ObjectKeys::MANIFEST_SUFFIX),
        })
    }

    /// The segment to which an object directly under `prefix` belongs.
    pub fn of_key(prefix: &str, key: &str) -> Option<Self> {
        let (path, _suffix) = key.strip_prefix(prefix)?.rsplit_once('.')?;
        let (folder, rest) = path.split_once('/')?;
        let (partition, file) = rest.split_once('/')?;
        let (start_offset, id) = file.split_once('-')?;
        // Both the name and the id of a topic may contain hyphens.
        let (topic, topic_id) = folder.split_at_checked(folder.len().checked_sub(ID_CHARS)?)?;
        let name = Self {
            topic: topic.strip_suffix('-')?.to_owned(),
            topic_id: topic_id.parse().ok()?,
            partition: partition.parse().ok()?,
            start_offset: start_offset.parse().ok()?,
            id: id.parse().ok()?,
        };
        (name.partition >= 0 && name.path() == path).then_some(name)
    }

    fn path(&self) -> String {
        let folder = Self::topic_folder("", &self.topic, self.topic_id);
        format!("{folder}{}/{:020}-{}", self.partition, self.start_offset, self.id)
    }
}

impl ObjectKeys {
    /// The end of the key of every manifest.
    pub const MANIFEST_SUFFIX: &str = ".rsm-manifest";

    /// All keys, for a deletion.
    pub fn all(self) -> Vec<String> {
        vec![self.manifest, self.checksums, self.indexes, self.log]
    }
}

impl CustomFields {
    /// The custom metadata of a finished upload whose objects have `stored_bytes` together.
    pub fn encode(self, prefix: &str, name: &SegmentName, stored_bytes: u64) -> Option<Bytes> {
        let size = encoded(|out| out.put_varlong(stored_bytes.cast_signed()))?;
        let string = |text: &str| {
            encoded(|out| {
                out.put_string_length(Some(text.len()), true);
                out.put_slice(text.as_bytes());
            })
        };
        let mut fields = Vec::new();
        fields.extend(self.size.then_some((SIZE_TAG, size)));
        fields.extend(self.prefix.then_some((PREFIX_TAG, string(prefix)?)));
        fields.extend(self.path.then_some((PATH_TAG, string(&name.path())?)));
        if fields.is_empty() {
            return None;
        }
        encoded(|out| {
            out.put_uvarint(fields.len() as u32);
            for (tag, value) in fields {
                out.put_uvarint(tag);
                out.put_uvarint(value.len() as u32);
                out.put_slice(&value);
            }
        })
    }
}

/// Fails only for strings that are far longer than a valid key.
fn encoded(write: impl FnOnce(&mut Writer)) -> Option<Bytes> {
    let mut out = Writer::contiguous();
    write(&mut out);
    Some(out.finish().ok()?.into_bytes())
}

fn read_overrides(bytes: &[u8], [prefix, path]: &mut [String; 2]) -> Result<(), DecodeError> {
    let mut reader = Reader::new(Bytes::copy_from_slice(bytes));
    reader.tagged(|tag, field| {
        let part = match tag {
            PREFIX_TAG => &mut *prefix,
            PATH_TAG => &mut *path,
            _ => return Ok(false),
        };
        let length = field.string_length(true)?.unwrap_or(0);
        *part = String::from_utf8_lossy(&field.slice(length)?).into_owned();
        Ok(true)
    })?;
    reader.finish()
}
