//! The age of segment files, by which records without timestamps expire.

use std::cell::RefCell;
use std::rc::Rc;

use crate::jobs::test_shard::{Model, TestShard, batch, settings, simulate};

const SEGMENT_BYTES: i32 = 20_000;

#[test]
fn age_of_segment_files_survives_restarts() {
    simulate(9, async move |env| {
        let model = Rc::new(RefCell::new(Model::default()));
        let start = |was_clean| {
            TestShard::start(env.clone(), settings(was_clean), Rc::clone(&model), 1, SEGMENT_BYTES)
        };
        let began = env.wall_ms();
        let mut shard = start(false).await.unwrap();
        for _ in 0..10 {
            shard.append(&batch(&env, 1, 9_000, None));
        }
        shard.stop_cleanly().await;
        let stopped = env.wall_ms();
        for was_clean in [true, false] {
            env.sleep_until(env.now().plus_ms(3_600_000)).await;
            let partition = start(was_clean).await.unwrap().partition;
            assert!(!partition.sealed().is_empty());
            let sealed = partition.sealed().iter().map(|segment| segment.modified_ms);
            for modified_ms in sealed.chain([partition.active().modified_ms]) {
                assert!((began..=stopped).contains(&modified_ms), "{modified_ms}");
            }
        }
    });
}
