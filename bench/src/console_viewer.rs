//! `--console`: sends the requests of a browser that shows the web console, and measures how long each page takes.

use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::{Builder, JoinHandle};
use std::time::Duration;

use crate::client::setup::Target;
use crate::clock::Clock;
use crate::stages::http;
use crate::stages::poller::ADMIN_LISTENER_SETTING;
use crate::terminal;

/// That of the pages.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// A slow page is a result, not an error.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Each page with its routes. What follows a space is the body of a POST.
const PAGES: &[(&str, &[&str])] = &[
    ("overview", &["overview", "overview/history?range_s=21600", "overview/quorum", "health"]),
    ("topics", &["topics"]),
    ("topic", &["topics/detail?name=NAME", "topics/history?name=NAME&range_s=21600"]),
    ("partitions", &["topics/partitions?name=NAME"]),
    ("settings", &["topics/settings?name=NAME"]),
    ("records", &[r#"records {"topic":"NAME","from":"newest"}"#]),
    ("groups", &["groups"]),
    (
        "group",
        &[
            "groups/detail?name=NAME",
            "groups/history?name=NAME&range_s=21600",
            "groups/members?name=NAME",
            "groups/partitions?name=NAME",
            "groups/rebalances?name=NAME",
        ],
    ),
    ("access", &["access/users", "access/quotas"]),
    ("rebalance", &["rebalance", "rebalance/moves"]),
    ("clients", &["diagnostics/clients"]),
    (
        "diagnostics",
        &[
            "diagnostics/denials",
            "diagnostics/throttles",
            "diagnostics/slow-requests",
            "diagnostics/transactions",
        ],
    ),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum OpenPages {
    None,
    Overview,
    All,
}

/// For each page, how long each load has taken. Nanoseconds.
type Times = Vec<Vec<u64>>;

pub struct ConsoleViewer {
    stop: Sender<()>,
    thread: JoinHandle<Result<Times, String>>,
}

impl ConsoleViewer {
    pub fn start(target: &Target, open: OpenPages) -> Result<Option<Self>, String> {
        let pages = match open {
            OpenPages::None => return Ok(None),
            OpenPages::Overview => 1,
            OpenPages::All => PAGES.len(),
        };
        let address = target.broker_configs.get(ADMIN_LISTENER_SETTING).cloned();
        let address = address.ok_or("only millrace has a console")?;
        call(&address, "session")?;
        let (stop, stopped) = channel();
        let thread = Builder::new().spawn(move || poll(&address, pages, &stopped));
        Ok(Some(Self { stop, thread: thread.map_err(|error| error.to_string())? }))
    }

    /// Prints the times. Fails if a request has failed.
    pub fn finish(self) -> Result<(), String> {
        drop(self.stop);
        let all = self.thread.join().map_err(|_| "its thread panicked")??;
        // One page is only a load, and its line would interrupt the table of scenarios.
        if all.len() == 1 {
            return Ok(());
        }
        for ((page, _), mut times) in PAGES.iter().zip(all).filter(|(_, times)| !times.is_empty()) {
            times.sort_unstable();
            let loads = times.len();
            let [median, max] = [loads / 2, loads - 1].map(|at| times[at] as f64 / 1e6);
            terminal::print_line(&format!(
                "console {page:<12} p50 {median:7.1} ms, max {max:7.1} ms, loads: {loads}"
            ));
        }
        Ok(())
    }
}

fn call(address: &str, route: &str) -> Result<Vec<u8>, String> {
    let (route, json) =
        route.split_once(' ').map_or((route, None), |(route, json)| (route, Some(json)));
    http::request(address, &format!("/console/api/v1/{route}"), json, TIMEOUT)
}

/// The names of this program need no escapes.
fn first_name(list: &[u8]) -> Option<String> {
    let list: serde_json::Value = serde_json::from_slice(list).ok()?;
    list["items"][0]["name"].as_str().map(str::to_owned)
}

/// The pages of a topic or group show the first one of their list, and are left out while that is empty.
fn poll(address: &str, pages: usize, stopped: &Receiver<()>) -> Result<Times, String> {
    let mut all = vec![Vec::new(); pages];
    loop {
        let mut name = None::<String>;
        for ((page, routes), times) in PAGES.iter().zip(&mut all) {
            if name.is_none() && routes[0].contains("NAME") {
                continue;
            }
            let (clock, mut body) = (Clock::start(), Vec::new());
            for route in *routes {
                body = call(address, &route.replace("NAME", name.as_deref().unwrap_or_default()))?;
            }
            times.push(clock.now_ns());
            if ["topics", "groups"].contains(page) {
                name = first_name(&body);
            }
        }
        if stopped.recv_timeout(POLL_INTERVAL) != Err(RecvTimeoutError::Timeout) {
            return Ok(all);
        }
    }
}
