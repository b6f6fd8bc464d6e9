//! The names of release 0.1.

use bytes::Bytes;

use super::reader::Reader;
pub use super::wire::FieldContext as Cx;
pub use super::writer::ZERO_COPY_BYTES_MIN as SHARE_MIN;

#[doc(hidden)]
impl Reader {
    #[deprecated = "use `trusted`"]
    #[must_use]
    pub fn of_own(bytes: Bytes) -> Self {
        Self::trusted(bytes)
    }
}
