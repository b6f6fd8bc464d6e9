//! Encodes protocol fields, in the classic or the flexible (KIP-482) encoding.

use millrace_formats::record::varint::put_unsigned;

use super::client_id;

pub struct Writer<'a> {
    out: &'a mut Vec<u8>,
    flexible: bool,
}

impl<'a> Writer<'a> {
    /// Writes the request header. `set_frame_length` must be called when the request is complete.
    pub fn request(
        out: &'a mut Vec<u8>,
        key: i16,
        version: i16,
        correlation: i32,
        flexible: bool,
    ) -> Self {
        out.extend_from_slice(&[0; 4]);
        let mut writer = Self { out, flexible: false };
        writer.i16(key);
        writer.i16(version);
        writer.i32(correlation);
        writer.string(client_id());
        writer.flexible = flexible;
        writer.empty_tagged_fields();
        writer
    }

    pub fn append_to(out: &'a mut Vec<u8>, flexible: bool) -> Self {
        Self { out, flexible }
    }

    pub fn i8(&mut self, value: i8) {
        self.out.push(value as u8);
    }

    pub fn i16(&mut self, value: i16) {
        self.out.extend_from_slice(&value.to_be_bytes());
    }

    pub fn i32(&mut self, value: i32) {
        self.out.extend_from_slice(&value.to_be_bytes());
    }

    pub fn i64(&mut self, value: i64) {
        self.out.extend_from_slice(&value.to_be_bytes());
    }

    pub fn string(&mut self, value: &str) {
        if self.flexible {
            put_unsigned(self.out, value.len() as u64 + 1);
        } else {
            self.i16(value.len() as i16);
        }
        self.out.extend_from_slice(value.as_bytes());
    }

    pub fn null_string(&mut self) {
        if self.flexible { self.i8(0) } else { self.i16(-1) }
    }

    /// The elements must follow.
    pub fn array_len(&mut self, length: usize) {
        if self.flexible {
            put_unsigned(self.out, length as u64 + 1);
        } else {
            self.i32(length as i32);
        }
    }

    /// The records must follow.
    pub fn records_len(&mut self, length: usize) {
        self.array_len(length);
    }

    /// Does nothing in the classic encoding.
    pub fn empty_tagged_fields(&mut self) {
        if self.flexible {
            self.i8(0);
        }
    }
}

/// Sets the length prefix of the frame that starts at `start`. The frame also contains `extra` bytes that are not in
/// `out`.
pub fn set_frame_length(out: &mut [u8], start: usize, extra: usize) {
    let length = (out.len() - start - 4 + extra) as i32;
    out[start..start + 4].copy_from_slice(&length.to_be_bytes());
}
