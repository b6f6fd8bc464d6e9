//! Proves that a store allows everything that tiered storage needs.

use std::future::pending;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use bytes::Bytes;
use millrace_formats::types::Uuid;

use super::{StoreClient, misconfigured, unavailable};
use crate::{Condition, ErrorKind, Pending, Store, StoreError};

const TIME_MAX: Duration = Duration::from_secs(10);

impl<W: Fn(&Waker) -> Waker + Clone + 'static> StoreClient<W> {
    /// Lists, writes, reads and deletes a small object, within 10 seconds.
    pub fn check(&self) -> Pending<()> {
        let store = Arc::clone(&self.backend);
        let folder = format!("{}millrace/probes/", self.config.key_prefix);
        let probe = async move {
            // Some stores create a missing bucket at the first write, so the listing comes first.
            store.list(&folder, None, 1).await.map_err(during("listing"))?;
            let mut random = [0; 16];
            aws_lc_rs::rand::fill(&mut random).map_err(|_| unavailable("no random numbers"))?;
            let key = format!("{folder}{}", Uuid::from_bytes(random));
            store.put(&key, vec![Bytes::from_static(b"0")]).await.map_err(during("writing"))?;
            let conditions = check_conditions(&*store, &key).await;
            conditions.and(store.delete(vec![key]).await.map_err(during("deleting")))
        };
        let limited = futures_lite::future::or(probe, self.worker.run_within(TIME_MAX, pending()));
        self.wait("use", &self.config.key_prefix, Box::pin(limited))
    }
}

/// Some stores silently ignore conditions, which would let two clusters own one prefix.
async fn check_conditions(store: &dyn Store, key: &str) -> Result<(), StoreError> {
    let read = async || store.get(key, 1).await.map_err(during("reading"));
    let first = Condition::Matches(read().await?.version);
    for (text, condition) in [("1", first.clone()), ("2", first), ("3", Condition::Absent)] {
        // Even the first write can conflict, with its own retry. The content shows what happened.
        match store.put_if(key, text.into(), condition).await {
            Err(error) if error.kind != ErrorKind::Conflict => {
                return Err(during("writing conditionally")(error));
            }
            _ => {}
        }
    }
    if read().await?.bytes != "1" {
        return Err(misconfigured(
            "the store does not honour conditional writes, which keep two clusters from writing to one prefix (upgrade it, or use another)",
        ));
    }
    Ok(())
}

/// Every failure but an outage needs an operator.
fn during(step: &'static str) -> impl Fn(StoreError) -> StoreError {
    move |error| {
        let message = format!("{error}, while {step}");
        if error.kind == ErrorKind::Unavailable {
            unavailable(message)
        } else {
            misconfigured(message)
        }
    }
}
