//! Producers on a broker that uploads its segments, and on one without tiered storage.

use super::plan::Plan;
use super::s3_server::S3Server;
use super::table::{Figures, Table};
use crate::cli::load::LoadArgs;
use crate::cli::target::await_idle_disks;
use crate::command_error::CommandError;
use crate::measure::process::cpu_us_of_all;

pub fn measure(plan: &Plan, tables: &mut Vec<Table>) -> Result<(), CommandError> {
    let bulk = plan.bulk_load()?;
    // At a constant rate, batches would not be filled. So each record is as large as a usual one.
    let record_size = "16KiB".parse().map_err(CommandError::Usage)?;
    let constant = LoadArgs { rate: plan.rate, record_size, ..bulk.clone() };
    for (title, load) in [("producers, maximum rate", bulk), ("producers, constant rate", constant)]
    {
        let [plain, tiered] =
            plan.in_turn(title, [false, true], |is_tiered| run(plan, load.clone(), is_tiered))?;
        tables.push(Table::new(title, [("without tiering", &plain), ("with uploads", &tiered)]));
    }
    Ok(())
}

/// Each run has a new broker and a new store, so that it inherits neither uploads nor deletions.
fn run(plan: &Plan, mut load: LoadArgs, is_tiered: bool) -> Result<Figures, CommandError> {
    let server = is_tiered.then(|| plan.start_store()).transpose()?;
    let store = server.as_ref();
    let target = plan.start_broker(store.map(|store| store.address.as_str()))?;
    load.topic = Some("millrace-bench-uploads".into());
    load.topic_config = vec![
        ("segment.bytes".into(), plan.segment_size.to_string()),
        ("remote.storage.enable".into(), is_tiered.to_string()),
    ];
    await_idle_disks();
    let stored_bytes = || store.map_or(0, S3Server::stored_bytes);
    let window_s = load.warmup.as_secs_f64() - 0.5..load.total_duration().as_secs_f64() + 0.5;
    let mut samples = Vec::new();
    let result = plan.run(&target, &load, |second| {
        if window_s.contains(&second.at_s) {
            let cpu_us = store.and_then(|store| cpu_us_of_all(&[store.pid()])).unwrap_or(0);
            samples.push([second.at_s, stored_bytes() as f64 / 1e6, cpu_us as f64 / 1e6]);
        }
    })?;
    if let Some(broker) = target.broker {
        broker.kill();
    }
    // The server takes back the write that exceeds its limit.
    if stored_bytes() + (16 << 20) > plan.store_size {
        return Err(CommandError::Incomplete("the store is full (raise --store-size)".into()));
    }
    let (Some(produce), [first, .., last]) = (&result.produce, &samples[..]) else {
        return Err(CommandError::Incomplete("the run was too short (raise --duration)".into()));
    };
    let [seconds, uploaded, store_cpu_s] = [0, 1, 2].map(|index| last[index] - first[index]);
    Ok(vec![
        ("produced, MB/s", produce.traffic.bytes_per_s / 1e6),
        ("uploaded, MB/s", uploaded / seconds),
        ("produce p50, ms", produce.latency_us.p50 / 1e3),
        ("produce p99, ms", produce.latency_us.p99 / 1e3),
        ("broker, CPU s/s", result.broker.cores.unwrap_or(f64::NAN)),
        ("store, CPU s/s", store_cpu_s / seconds),
        ("load generator, CPU s/s", result.client.cores),
    ])
}
