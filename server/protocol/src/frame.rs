//! Frames: a four-byte size, followed by the header and body of a request or response.

use super::header::{RequestHeader, put_response_header};
use super::messages::Request;
use bytes::{Buf, Bytes, BytesMut};
use millrace_formats::codec::{EncodeError, Frame, Message, Writer};

/// Length of the size prefix. Bytes.
pub const SIZE_BYTES: usize = 4;
/// The size of a buffer that is enough for most responses. Bytes.
pub const RESPONSE_BYTES: usize = 256;

/// The size of a frame is invalid. The connection must be closed, because the start of the next frame is
/// unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The size is negative.
    #[error("negative frame size {0}")]
    Negative(i32),
    /// The size exceeds the limit.
    #[error("request of {size} bytes exceeds socket.request.max.bytes ({size_max})")]
    TooLarge {
        /// The size of the frame. Bytes.
        size: usize,
        /// The largest accepted size. Bytes.
        size_max: usize,
    },
}

/// Decodes the size prefix of a frame.
///
/// # Errors
/// [`FrameError`] if the size is negative or exceeds `size_max`.
pub fn frame_size(prefix: [u8; SIZE_BYTES], size_max: usize) -> Result<usize, FrameError> {
    let declared = i32::from_be_bytes(prefix);
    let size = usize::try_from(declared).map_err(|_negative| FrameError::Negative(declared))?;
    if size > size_max {
        return Err(FrameError::TooLarge { size, size_max });
    }
    Ok(size)
}

/// Splits the first frame off the received bytes and returns it without its size prefix, or `None` if it
/// is incomplete.
///
/// # Errors
/// [`FrameError`] if the size is invalid, even while the frame is incomplete.
pub fn split_frame(received: &mut BytesMut, size_max: usize) -> Result<Option<Bytes>, FrameError> {
    let Some(prefix) = received.first_chunk::<SIZE_BYTES>() else { return Ok(None) };
    let size = frame_size(*prefix, size_max)?;
    if received.len() - SIZE_BYTES < size {
        return Ok(None);
    }
    received.advance(SIZE_BYTES);
    Ok(Some(received.split_to(size).freeze()))
}

/// Encodes a request with its header and size prefix.
///
/// # Errors
/// [`EncodeError`] if the version is unknown or a string is too long for it.
pub fn request_frame<R: Request>(
    request: &R,
    version: i16,
    correlation_id: i32,
    client_id: Option<&str>,
) -> Result<Frame, EncodeError> {
    let mut writer = Writer::framed(256);
    let client_id = client_id.map(Into::into);
    RequestHeader { api: R::API, version, correlation_id, client_id }.put(&mut writer);
    request.encode(version, &mut writer);
    writer.finish()
}

/// Encodes the response to the request with this header, including the size prefix.
///
/// # Errors
/// [`EncodeError`] if the version is unknown or a string is too long for it.
pub fn response_frame<M: Message>(
    request: &RequestHeader,
    response: &M,
) -> Result<Frame, EncodeError> {
    write_response(request, response, Writer::framed(RESPONSE_BYTES))
}

/// Like [`response_frame`], with an empty writer for a frame.
///
/// # Errors
/// As [`response_frame`].
#[inline]
pub fn write_response<M: Message>(
    request: &RequestHeader,
    response: &M,
    mut writer: Writer,
) -> Result<Frame, EncodeError> {
    put_response_header(request.api, request.version, request.correlation_id, &mut writer);
    response.encode(request.version, &mut writer);
    writer.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_sizes_are_rejected() {
        for (prefix, expected) in [
            ([0, 0, 0, 0], Ok(0)),
            ([0, 0, 0, 100], Ok(100)),
            ([0, 0, 0, 101], Err(FrameError::TooLarge { size: 101, size_max: 100 })),
            (
                [0x7f, 0xff, 0xff, 0xff],
                Err(FrameError::TooLarge { size: 0x7fff_ffff, size_max: 100 }),
            ),
            ([0xff, 0xff, 0xff, 0xff], Err(FrameError::Negative(-1))),
            ([0x80, 0, 0, 0], Err(FrameError::Negative(i32::MIN))),
        ] {
            assert_eq!(frame_size(prefix, 100), expected, "{prefix:?}");
        }
    }

    #[test]
    fn only_complete_frames_are_split_off() {
        let mut received = BytesMut::new();
        for byte in [0, 0, 0, 2, 7] {
            received.extend_from_slice(&[byte]);
            assert_eq!(split_frame(&mut received, 100), Ok(None));
        }
        received.extend_from_slice(&[8, 0, 0, 0, 0, 0]);
        assert_eq!(split_frame(&mut received, 100), Ok(Some(Bytes::from_static(&[7, 8]))));
        assert_eq!(split_frame(&mut received, 100), Ok(Some(Bytes::new())));
        assert_eq!(split_frame(&mut received, 100), Ok(None));
        assert_eq!(received.len(), 1);
    }
}
