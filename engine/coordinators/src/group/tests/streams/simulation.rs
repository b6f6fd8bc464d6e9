//! Threads come, go and lose replies, while the coordinator crashes and its log is compacted.

use std::collections::BTreeSet;

use super::host::*;
use crate::group::GroupError;
use crate::group::streams::task::Role;
use crate::group::tests::simulation::Rng;

/// No task is active twice, and no process has one twice.
fn check_exclusive(threads: &[Thread]) {
    let (mut active, mut of_process) = (BTreeSet::new(), BTreeSet::new());
    for thread in threads {
        for (role, id) in &thread.owned {
            assert!(*role != Role::Active || active.insert(id), "{id:?} in {threads:#?}");
            assert!(of_process.insert((&thread.fields.process_id, id)), "{id:?} in {threads:#?}");
        }
    }
}

/// A thread that has lost a reply or was fenced joins again.
fn beat(host: &mut Host, thread: &mut Thread, loses_reply: bool) {
    match host.send_streams(thread.call()) {
        Ok(_) if loses_reply => {}
        Ok(reply) => thread.accept(&reply),
        Err(GroupError::FencedMemberEpoch) => *thread = Thread::new(&thread.fields.member_id),
        Err(error) => panic!("{error}"),
    }
}

#[test]
fn no_task_has_two_owners_and_all_get_one() {
    for seed in 0..100 {
        let (mut random, standbys) = (Rng::new(seed), seed as usize % 3);
        let mut host = Host::with_any(|config| config.streams.standby_replicas = standbys);
        let mut threads = vec![Thread::new("a")];
        host.converge(&mut threads);
        for step in 0..200 {
            let at = random.below(threads.len() as u64) as usize;
            match random.below(20) {
                0 if threads.len() < 7 => {
                    let mut new = Thread::new(&format!("{}{step}", random.below(3)));
                    beat(&mut host, &mut new, true);
                    threads.push(new);
                }
                1 if threads.len() > 1 => host.stop(&threads.remove(at), -1),
                2 => {
                    let before = host.application();
                    host.compact(step % 2 == 0);
                    host.reload();
                    assert_eq!(host.application(), before, "seed {seed}");
                }
                choice => beat(&mut host, &mut threads[at], choice < 6),
            }
            check_exclusive(&threads);
        }
        threads.iter_mut().for_each(|thread| beat(&mut host, thread, false));
        host.converge(&mut threads);
        check_exclusive(&threads);
        let processes: BTreeSet<_> = threads.iter().map(|it| &it.fields.process_id).collect();
        let total = |role| threads.iter().map(|it| it.count(role)).sum::<usize>();
        let wanted = (12, 6 * standbys.min(processes.len() - 1));
        assert_eq!((total(Role::Active), total(Role::Standby)), wanted, "seed {seed}");
        assert!(threads.iter().all(|it| it.count(Role::Active).abs_diff(12 / threads.len()) <= 1));
    }
}
