//! Tests of all messages in all versions.

mod amplification;
mod codec_oracle;
