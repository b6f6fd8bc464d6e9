//! Streams an object of any size into a store.

use bytes::Bytes;

use crate::{Pending, Store, StoreError, Upload};

/// Cuts a stream into equal parts without copying it. An object of one part takes a single request.
///
/// It holds at most two parts: one in flight, and one that is filling. After an error it must be dropped, which discards the parts.
pub struct ObjectWriter<'a> {
    store: &'a dyn Store,
    key: String,
    part_bytes: usize,
    pieces: Vec<Bytes>,
    filled: usize,
    in_flight: Option<Pending<()>>,
    upload: Option<Box<dyn Upload>>,
}

impl<'a> ObjectWriter<'a> {
    /// Real stores need a `part_bytes` of at least [`PART_BYTES_MIN`](crate::config::PART_BYTES_MIN).
    pub fn new(store: &'a dyn Store, key: String, part_bytes: usize) -> Self {
        assert!(part_bytes > 0);
        Self {
            store,
            key,
            part_bytes,
            pieces: Vec::new(),
            filled: 0,
            in_flight: None,
            upload: None,
        }
    }

    /// An object that is in memory already. It takes a single request, whatever its size.
    pub fn whole(store: &'a dyn Store, key: String, pieces: Vec<Bytes>) -> Self {
        Self { pieces, ..Self::new(store, key, usize::MAX) }
    }

    /// Appends `bytes`, and waits while the store is behind.
    pub async fn write(&mut self, mut bytes: Bytes) -> Result<(), StoreError> {
        while !bytes.is_empty() {
            if self.filled == self.part_bytes {
                self.send_part().await?;
            }
            let piece = bytes.split_to(bytes.len().min(self.part_bytes - self.filled));
            self.filled += piece.len();
            self.pieces.push(piece);
        }
        Ok(())
    }

    /// Sends the rest. On success, the object is durable and visible.
    pub async fn finish(mut self) -> Result<(), StoreError> {
        let Some(mut upload) = self.upload else {
            return self.store.put(&self.key, self.pieces).await;
        };
        let last = upload.put_part(self.pieces);
        if let Some(previous) = self.in_flight.take() {
            previous.await?;
        }
        last.await?;
        upload.complete().await
    }

    async fn send_part(&mut self) -> Result<(), StoreError> {
        let upload = match &mut self.upload {
            Some(upload) => upload,
            none => none.insert(self.store.start_upload(&self.key).await?),
        };
        self.filled = 0;
        match self.in_flight.replace(upload.put_part(std::mem::take(&mut self.pieces))) {
            Some(previous) => previous.await,
            None => Ok(()),
        }
    }
}
