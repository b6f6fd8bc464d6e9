//! Shards as threads: timers, wake-ups between threads, idleness, and their end.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures_lite::future::poll_once;
use millrace_formats::types::Nanos;

use super::{
    BACKENDS, RingOptions, TIMEOUT_MS, on_backend, on_shard, pause, small_ring, spec, submit_all,
};
use crate::backend::Backend;
use crate::host_check::StartError;
use crate::network::StreamSocket;
use crate::ring::{Listener, RingWaker, Stream};
use crate::runtime::{Runtime, ShardSpec};
use crate::shard_queue::shard_queue;
use crate::{Env, Pause, Wake};

#[test]
fn job_that_waits_for_the_outside_world_delays_nothing_else() {
    on_shard(small_ring(), async |env| {
        let (mut answers, mut jobs) = (Vec::new(), Vec::new());
        for _ in 0..3 {
            let (answer, silent) = std::sync::mpsc::channel();
            let wait = move || silent.recv_timeout(std::time::Duration::from_secs(60));
            let mut job = Box::pin(env.run_blocking(wait));
            assert!(poll_once(&mut job).await.is_none());
            answers.push(answer);
            jobs.push(job);
        }
        // Its thread stays busy.
        drop(jobs.remove(0));
        env.list_dir(env!("CARGO_MANIFEST_DIR").as_ref()).await.unwrap();
        env.compute_for_client(|| ()).await.unwrap();
        env.run_blocking(|| ()).await.unwrap();
        for answer in answers {
            answer.send(()).expect("the job is still waiting");
        }
        for job in jobs {
            job.await.unwrap().unwrap();
        }
    });
}

#[test]
fn sleep_ends_after_its_deadline() {
    on_shard(small_ring(), async |env| {
        for ms in [0, 1, 5] {
            let deadline = env.now().plus_ms(ms);
            env.sleep_until(deadline).await;
            assert!(env.now() >= deadline);
        }
        assert!(poll_once(env.sleep_until(Nanos::NEVER)).await.is_none());
        assert!(poll_once(env.sleep_until(Nanos::default())).await.is_some());
    });
}

#[test]
fn deferred_wake_ups_arrive_at_the_end_of_the_pause_and_timers_before_it() {
    on_backend(Backend::IoUring, small_ring(), async |env| {
        let far = env.now().plus_ms(TIMEOUT_MS);
        env.defer_wake_ups(Pause { until: far, is_fixed: true });
        pause(&env, 1).await;
        assert!(env.now() < far);

        let end = env.now().plus_ms(100);
        env.defer_wake_ups(Pause { until: end, is_fixed: true });
        let sleeps = env.sleeps_and_system_calls().0;
        let waker = Arc::clone(env.ring().waker());
        let wake = move || {
            std::thread::park_timeout(std::time::Duration::from_millis(10));
            waker.wake();
        };
        let thread = std::thread::Builder::new().spawn(wake).unwrap();
        env.notified().await;
        thread.join().unwrap();
        // On a busy machine, the wake-up can come before the shard has started to sleep.
        assert!(env.now() >= end || env.sleeps_and_system_calls().0 == sleeps);
    });
}

/// Two shards pass a number back and forth. Each of them sleeps in between, some of the time.
#[test]
fn no_wake_up_between_shards_is_lost() {
    BACKENDS.into_iter().for_each(pass_number);
}

fn pass_number(backend: Backend) {
    const ROUNDS: u64 = 5_000;
    let specs = [spec(backend, 0, Some(0)), spec(backend, 1, Some(1))];
    let wakers: Vec<Arc<RingWaker>> = specs.iter().map(ShardSpec::waker).collect();
    let (to_one, at_one) = shard_queue::<u64>(16, Arc::clone(&wakers[1]) as Arc<dyn Wake>);
    let (to_zero, at_zero) = shard_queue::<u64>(16, Arc::clone(&wakers[0]) as Arc<dyn Wake>);
    let [zero, one] = specs;
    let received = Arc::new(AtomicU64::new(0));
    let mains = [(zero, to_one, at_zero, 0_u64), (one, to_zero, at_one, 1)];
    let shards = mains.into_iter().map(|(spec, sender, receiver, shard)| {
        let received = Arc::clone(&received);
        let main = async move |env: Env| {
            if shard == 0 {
                sender.try_send(0).unwrap();
            }
            loop {
                env.notified().await;
                for value in receiver.drain(16) {
                    received.fetch_add(1, Ordering::Relaxed);
                    if value % 97 == 0 {
                        pause(&env, 1).await;
                    }
                    if value < 2 * ROUNDS {
                        sender.try_send(value + 1).unwrap();
                    }
                    if value + 1 >= 2 * ROUNDS {
                        return;
                    }
                }
            }
        };
        (spec, main)
    });
    Runtime::start(shards.collect()).unwrap().join();
    assert_eq!(received.load(Ordering::Relaxed), 2 * ROUNDS + 1);
    assert!(wakers.iter().map(|waker| waker.eventfd_writes()).sum::<u64>() <= 2 * ROUNDS + 2);
}

/// Several threads send bursts to one shard, which often sleeps.
#[test]
fn no_wake_up_from_other_threads_is_lost() {
    BACKENDS.into_iter().for_each(send_bursts);
}

fn send_bursts(backend: Backend) {
    const SENDERS: u64 = 3;
    const MESSAGES: u64 = 4_000;
    let spec = spec(backend, 0, None);
    let (sender, receiver) = shard_queue::<u64>(64, spec.waker() as Arc<dyn Wake>);
    let threads: Vec<_> = (0..SENDERS)
        .map(|_| {
            let sender = sender.clone();
            std::thread::Builder::new().spawn(move || {
                for i in 0..MESSAGES {
                    let mut message = i;
                    while let Err(rejected) = sender.try_send(message) {
                        message = rejected;
                        std::thread::yield_now();
                    }
                    if i % 50 == 0 {
                        std::thread::park_timeout(std::time::Duration::from_micros(200));
                    }
                }
            })
        })
        .map(Result::unwrap)
        .collect();
    let main = async move |env: Env| {
        let mut count = 0;
        while count < SENDERS * MESSAGES {
            env.notified().await;
            count += receiver.drain(1000).count() as u64;
        }
    };
    Runtime::start(vec![(spec, main)]).unwrap().join();
    for thread in threads {
        thread.join().unwrap();
    }
}

#[test]
fn notifications_before_a_wait_end_it_once() {
    on_shard(small_ring(), async |env| {
        env.notify();
        env.notify();
        env.notified().await;
        assert!(poll_once(env.notified()).await.is_none());
        env.waker().wake();
        env.notified().await;
        assert!(poll_once(env.notified()).await.is_none());
    });
}

/// CPU time of the calling thread in nanoseconds.
fn thread_cpu() -> u64 {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap();
    text.split(' ').next().unwrap().parse().unwrap()
}

#[test]
fn idle_shard_uses_no_cpu_time() {
    on_shard(RingOptions::default(), async |env| {
        let any = "127.0.0.1:0".parse().unwrap();
        let listener = Listener::bind(env.ring(), any, 16).await.unwrap();
        let stream = Stream::connect(env.ring(), listener.local_addr().unwrap()).await.unwrap();
        assert!(poll_once(listener.accept()).await.is_none());
        let other = env.clone();
        env.spawn(async move { other.sleep_until(other.now().plus_ms(3_600_000)).await });
        assert!(poll_once(stream.recv()).await.is_none());
        submit_all(&env).await;
        let (cpu, sleeps) = (thread_cpu(), env.sleeps_and_system_calls().0);
        pause(&env, 250).await;
        let (cpu, sleeps) = (thread_cpu() - cpu, env.sleeps_and_system_calls().0 - sleeps);
        assert!(cpu < 5_000_000, "an idle quarter of a second took {cpu} ns of CPU time");
        assert!(sleeps <= 3, "{sleeps} sleeps in an idle quarter of a second");
    });
}

#[test]
fn panic_in_a_task_ends_the_process() {
    const CHILD: &str = "MILLRACE_TEST_PANIC";
    if std::env::var_os(CHILD).is_some() {
        on_shard(small_ring(), async |env| {
            env.spawn(async { panic!("on purpose") });
            env.sleep_until(Nanos::NEVER).await;
        });
        return;
    }
    let output = std::process::Command::new(std::env::current_exe().unwrap())
        .args(["panic_in_a_task_ends_the_process", "--nocapture"])
        .env(CHILD, "1")
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(101), "{text}");
    assert!(text.contains("on purpose"), "{text}");
    assert!(text.contains("the broker stops"), "{text}");
}

#[test]
fn missing_core_is_reported() {
    for backend in BACKENDS {
        let started = Runtime::start(vec![(spec(backend, 3, Some(9999)), async |_: Env| ())]);
        let error = started.unwrap_err();
        assert!(
            matches!(error, StartError::CorePinning { shard: 3, core: Some(9999), .. }),
            "{error}"
        );
    }
}

#[test]
fn no_main_task_runs_unless_all_shards_start() {
    for backend in BACKENDS {
        let (sender, ran) = std::sync::mpsc::channel();
        let main = async move |_: Env| sender.send(()).unwrap();
        let shards =
            vec![(spec(backend, 0, None), main.clone()), (spec(backend, 1, Some(9999)), main)];
        assert!(Runtime::start(shards).is_err());
        assert!(ran.recv().is_err());
    }
}

#[test]
fn epoll_shard_holds_its_lock_files_until_it_stops() {
    let file = Arc::new(std::os::fd::OwnedFd::from(std::fs::File::open("/dev/null").unwrap()));
    let held = Arc::downgrade(&file);
    let mut spec = spec(Backend::Epoll, 0, None);
    spec.lock_files = vec![file];
    let seen = held.clone();
    let main = async move |_: Env| assert_eq!(seen.strong_count(), 1);
    Runtime::start(vec![(spec, main)]).unwrap().join();
    assert_eq!(held.strong_count(), 0);
}

#[test]
fn shard_ends_with_its_main_task_despite_operations_in_flight() {
    for _ in 0..5 {
        on_shard(small_ring(), async |env| {
            let any = "127.0.0.1:0".parse().unwrap();
            let listener = Listener::bind(env.ring(), any, 16).await.unwrap();
            let address = listener.local_addr().unwrap();
            env.spawn(async move {
                // A task that retries forever must not keep the shard running.
                loop {
                    drop(listener.accept().await);
                }
            });
            let stream = Stream::connect(env.ring(), address).await.unwrap();
            let huge = vec![Bytes::from(vec![0; 8 << 20])];
            env.spawn(async move { drop(stream.send(huge).await) });
            let other = env.clone();
            env.spawn(async move { other.sleep_until(other.now().plus_ms(60_000)).await });
            submit_all(&env).await;
        });
    }
}
