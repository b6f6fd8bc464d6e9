//! Reads pages of records, and sends single ones, with the Kafka requests of a user.

mod cursor;
mod json_filter;
mod merge;
mod reader;
mod row;
mod scan;
mod search;
mod sends;

pub use self::cursor::Cursor;
pub use self::json_filter::JsonFilter;
pub(crate) use self::merge::Selection;
pub(crate) use self::reader::Start;
pub(crate) use self::row::{Detail, Row};
pub(crate) use self::scan::{Page, find_topic, may_not_read, read};
pub(crate) use self::search::{Place, Search};
pub(crate) use self::sends::{Sender, Sends};
