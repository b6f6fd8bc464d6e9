//! Reuses the files of deleted segments for new ones, because the flush of an overwrite changes no metadata of the file system
//! (`docs/internals/decisions/0047-recycled-segments.md`).
//!
//! A deleted file first becomes a *spare* of its partition. As a segment it is *marked*: its last block has an
//! [`EndMark`](crate::log::end_mark::EndMark). A truncation removes the mark together with the old bytes.

mod marked_writes;
pub mod old_bytes;
mod spares;
pub(super) mod state;
