//! The web console of the millrace broker: its page, and the JSON API behind it.
//!
//! The broker passes HTTP requests to [`Console::admit`], and gives access to the cluster through a [`Host`]. Handlers block, on a few
//! threads with a low priority. This crate is internal: its items may change in any release.

mod admission;
mod assets;
mod call;
mod change;
mod error;
mod health;
pub mod host;
pub mod http;
mod login_throttle;
mod monitor;
mod paging;
mod rebalancer;
mod records;
mod registry;
pub mod report;
mod routes;
mod sessions;
pub mod settings;
mod sync;
mod workers;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

pub use crate::admission::{Admission, Admitted, Client};
use crate::host::Host;
use crate::login_throttle::LoginThrottle;
use crate::monitor::Monitor;
#[doc(hidden)]
pub use crate::records::{Cursor, JsonFilter};
use crate::registry::Registry;
use crate::sessions::Sessions;
use crate::settings::Settings;
use crate::sync::Lock;
use crate::workers::Workers;

/// The console of one broker.
pub struct Console {
    host: Arc<dyn Host>,
    settings: Settings,
    monitor: Arc<Monitor>,
    registry: Option<Registry>,
    health: health::Health,
    rebalancer: rebalancer::Rebalancer,
    sends: records::Sends,
    sessions: Lock<Sessions>,
    login_throttle: Lock<LoginThrottle>,
    workers: Arc<Workers>,
    is_running: AtomicBool,
}

impl Console {
    /// A console that serves its page, but no data yet.
    ///
    /// # Errors
    /// If the settings of the schema registry cannot be used.
    pub fn new(host: Arc<dyn Host>, settings: Settings) -> Result<Self, String> {
        Ok(Self {
            monitor: Arc::new(Monitor::new(
                Arc::clone(&host),
                settings.sample_interval,
                settings.lag_bytes_max,
            )),
            registry: settings.registry.as_ref().map(Registry::new).transpose()?,
            health: Default::default(),
            rebalancer: Default::default(),
            sends: Default::default(),
            sessions: Lock::default(),
            login_throttle: Lock::default(),
            workers: Arc::default(),
            is_running: AtomicBool::new(false),
            host,
            settings,
        })
    }

    /// Opens the API ahead of [`Self::start`]. Pages that need a sample wait for it.
    pub fn open(&self) {
        self.is_running.store(true, Ordering::Release);
    }

    /// Opens the API and begins to sample the cluster. Call it when the broker is running.
    ///
    /// # Errors
    /// If the thread of the sampler cannot be started. The API is then closed.
    pub fn start(&self) -> io::Result<()> {
        let monitor = Arc::clone(&self.monitor);
        sync::spawn("console-sampler", Box::new(move || monitor.run()))
            .inspect_err(|_| self.stop())?;
        self.open();
        Ok(())
    }

    /// Closes the API and stops the sampler, without waiting for any thread.
    pub fn stop(&self) {
        self.is_running.store(false, Ordering::Release);
        self.monitor.stop();
    }
}
