//! The formats that the millrace broker shares with its clients: record batches, the binary encoding of messages, and text.

pub mod codec;
pub mod deprecated;
pub mod record;
pub mod scram;
pub mod text;
pub mod types;
pub mod user_file;
