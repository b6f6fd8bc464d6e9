//! Tests of both backends against the real kernel: files in a temporary directory, sockets on the loopback address.

mod files;
mod shards;
mod sockets;
mod splicing;

use std::cell::Cell;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::mpsc;

use super::RingOptions;
use crate::Env;
use crate::backend::Backend;
use crate::runtime::{Runtime, ShardSpec};

pub(crate) const BACKENDS: [Backend; 2] = [Backend::IoUring, Backend::Epoll];

/// How long [`wait_until`] waits before the test fails. Only a hang takes this long.
const TIMEOUT_MS: u64 = 60_000;

/// A directory that is removed at the end of the test.
struct TempDir(PathBuf);

impl TempDir {
    fn new(name: &str) -> Self {
        let dir = std::env::temp_dir().join(format!("millrace-io-{name}-{}", std::process::id()));
        std::fs::create_dir_all(&dir).unwrap();
        Self(dir)
    }
}

impl Drop for TempDir {
    fn drop(&mut self) {
        drop(std::fs::remove_dir_all(&self.0));
    }
}

fn spec(backend: Backend, shard: u16, core: Option<usize>) -> ShardSpec {
    let mut spec = ShardSpec::new(shard, core).unwrap();
    spec.backend = backend;
    spec
}

/// Runs a main task on a shard.
fn on_backend<F>(
    backend: Backend,
    options: RingOptions,
    main: impl FnOnce(Env) -> F + Send + 'static,
) where
    F: Future<Output = ()> + 'static,
{
    let mut spec = spec(backend, 0, None);
    spec.ring = options;
    let (sender, result) = mpsc::channel();
    let main = move |env| async move {
        main(env).await;
        sender.send(()).unwrap();
    };
    Runtime::start(vec![(spec, main)]).unwrap().join();
    result.recv().unwrap();
}

/// Runs a main task on a shard of each backend.
pub(crate) fn on_shard<F>(
    options: RingOptions,
    main: impl FnOnce(Env) -> F + Clone + Send + 'static,
) where
    F: Future<Output = ()> + 'static,
{
    for backend in BACKENDS {
        on_backend(backend, options, main.clone());
    }
}

/// Runs a main task on each backend, with direct I/O and with buffered files, each time in an empty directory.
pub(crate) fn in_directory<F>(
    name: &str,
    main: impl FnOnce(Env, PathBuf) -> F + Clone + Send + 'static,
) where
    F: Future<Output = ()> + 'static,
{
    for (backend, is_buffered) in BACKENDS.into_iter().flat_map(|one| [(one, false), (one, true)]) {
        let dir = TempDir::new(&format!("{name}-{backend}-{is_buffered}"));
        let (main, path) = (main.clone(), dir.0.clone());
        on_backend(backend, small_ring(), move |env| {
            env.ring().refuses_direct_io().set(is_buffered);
            main(env, path)
        });
    }
}

/// Whether no operation is in flight, except for io_uring's read of the eventfd.
fn is_idle(env: &Env) -> bool {
    env.ring().in_flight() == usize::from(env.ring().backend() == Backend::IoUring)
}

fn small_ring() -> RingOptions {
    RingOptions { entries: 32, receive_buffers: 4, receive_buffer_bytes: 4096, shards_per_disk: 1 }
}

async fn pause(env: &Env, ms: u64) {
    env.sleep_until(env.now().plus_ms(ms)).await;
}

/// Returns after all runnable tasks have run and their operations have been submitted: timers only fire
/// after that.
async fn submit_all(env: &Env) {
    pause(env, 1).await;
}

#[track_caller]
fn wait_until(env: &Env, mut condition: impl FnMut() -> bool) -> impl Future<Output = ()> {
    let caller = std::panic::Location::caller();
    async move {
        let deadline = env.now().plus_ms(TIMEOUT_MS);
        while !condition() {
            assert!(env.now() < deadline, "timed out at {caller}");
            pause(env, 1).await;
        }
    }
}

/// Returns a function that `count` tasks call at their end, and a future that waits until all have done so.
fn latch(env: &Env, count: usize) -> (impl Fn() + Clone + 'static, impl Future<Output = ()>) {
    let running = Rc::new(Cell::new(count));
    let (counter, env) = (Rc::clone(&running), env.clone());
    let finish = move || counter.set(counter.get() - 1);
    (finish, async move { wait_until(&env, || running.get() == 0).await })
}
