//! Decodes protocol fields of a response in place.

use millrace_formats::record::varint::take_unsigned;

/// The longest varint of 64 bits.
const VARINT_BYTES_MAX: u32 = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("malformed response at byte {0}")]
pub struct Malformed(pub usize);

pub struct Reader<'a> {
    bytes: &'a [u8],
    position: usize,
    flexible: bool,
}

impl<'a> Reader<'a> {
    /// Reads the response header and returns the correlation id. `bytes` starts after the frame length. `header_tags`
    /// states whether the header has tagged fields, as in flexible versions of all APIs except ApiVersions.
    pub fn response(
        bytes: &'a [u8],
        flexible: bool,
        header_tags: bool,
    ) -> Result<(i32, Self), Malformed> {
        let mut reader = Self { bytes, position: 0, flexible };
        let correlation = reader.i32()?;
        if header_tags {
            reader.skip_tagged_fields()?;
        }
        Ok((correlation, reader))
    }

    /// For bytes without a response header.
    pub fn without_header(bytes: &'a [u8], flexible: bool) -> Self {
        Self { bytes, position: 0, flexible }
    }

    pub fn take(&mut self, count: usize) -> Result<&'a [u8], Malformed> {
        let end = self.position.checked_add(count).ok_or(Malformed(self.position))?;
        let bytes = self.bytes.get(self.position..end).ok_or(Malformed(self.position))?;
        self.position = end;
        Ok(bytes)
    }

    fn fixed_bytes<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        let at = self.position;
        self.take(N)?.try_into().map_err(|_| Malformed(at))
    }

    pub fn i16(&mut self) -> Result<i16, Malformed> {
        Ok(i16::from_be_bytes(self.fixed_bytes()?))
    }

    pub fn i32(&mut self) -> Result<i32, Malformed> {
        Ok(i32::from_be_bytes(self.fixed_bytes()?))
    }

    pub fn i64(&mut self) -> Result<i64, Malformed> {
        Ok(i64::from_be_bytes(self.fixed_bytes()?))
    }

    /// A length prefix. In the classic encoding it has 16 bits for strings and 32 bits for everything else. `None` is
    /// null.
    fn length(&mut self, string: bool) -> Result<Option<usize>, Malformed> {
        let length = if self.flexible {
            self.varint()? as i64 - 1
        } else if string {
            i64::from(self.i16()?)
        } else {
            i64::from(self.i32()?)
        };
        Ok(usize::try_from(length).ok())
    }

    /// Returns an empty string for null.
    pub fn string(&mut self) -> Result<String, Malformed> {
        Ok(self.nullable_string()?.unwrap_or_default())
    }

    pub fn nullable_string(&mut self) -> Result<Option<String>, Malformed> {
        match self.length(true)? {
            Some(length) => Ok(Some(String::from_utf8_lossy(self.take(length)?).into_owned())),
            None => Ok(None),
        }
    }

    pub fn skip_string(&mut self) -> Result<&'a [u8], Malformed> {
        let length = self.length(true)?.unwrap_or(0);
        self.take(length)
    }

    /// Returns 0 for null.
    pub fn array_len(&mut self) -> Result<usize, Malformed> {
        Ok(self.length(false)?.unwrap_or(0))
    }

    /// Returns no bytes for null.
    pub fn records(&mut self) -> Result<&'a [u8], Malformed> {
        let length = self.length(false)?.unwrap_or(0);
        self.take(length)
    }

    /// Does nothing in the classic encoding.
    pub fn skip_tagged_fields(&mut self) -> Result<(), Malformed> {
        if !self.flexible {
            return Ok(());
        }
        for _ in 0..self.varint()? {
            self.varint()?;
            let size = self.varint()?;
            self.take(usize::try_from(size).map_err(|_| Malformed(self.position))?)?;
        }
        Ok(())
    }

    fn varint(&mut self) -> Result<u64, Malformed> {
        let mut rest = self.bytes.get(self.position..).unwrap_or_default();
        let value = take_unsigned(&mut rest, VARINT_BYTES_MAX).ok_or(Malformed(self.position))?;
        self.position = self.bytes.len() - rest.len();
        Ok(value)
    }
}
