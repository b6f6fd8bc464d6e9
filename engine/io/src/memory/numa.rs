//! Keeps automatic NUMA balancing away from discardable huge pages.
//!
//! On x86, balancing makes many kernels forget that a huge page has been written since `MADV_FREE`, so that they can discard it while
//! it is being read. Linux has had this bug since commit bb3aadf7d446 (6.6), until "x86/mm: Fix userspace data loss with MADV_FREE and
//! THP". Distributions backport both, so the version says nothing.

use std::ffi::c_void;
use std::io;

const MPOL_DEFAULT: libc::c_int = 0;
const MPOL_LOCAL: libc::c_int = 4;
const MPOL_F_NUMA_BALANCING: libc::c_int = 1 << 13;
const NODES_MAX: usize = 1024;

/// Exempts a new mapping from balancing. Returns whether it may have huge pages.
pub(super) fn exempt_from_balancing(memory: *mut c_void, len: usize) -> bool {
    !cfg!(target_arch = "x86_64")
        || bind(memory, len)
        || is_off(std::fs::read("/proc/sys/kernel/numa_balancing"))
}

/// Balancing skips mappings with an explicit policy. This one keeps the placement of the thread. Containers often deny both calls.
fn bind(memory: *mut c_void, len: usize) -> bool {
    let (mut mode, mut nodes, none) = (MPOL_DEFAULT, [0_u64; NODES_MAX / 64], 0_usize);
    // SAFETY: the kernel writes only to `mode`, and `NODES_MAX` bits to `nodes`.
    if unsafe {
        libc::syscall(libc::SYS_get_mempolicy, &raw mut mode, &raw mut nodes, NODES_MAX, none, none)
    } != 0
    {
        return false;
    }
    let mode = libc::c_long::from(if mode == MPOL_DEFAULT {
        MPOL_LOCAL
    } else {
        mode & !MPOL_F_NUMA_BALANCING
    });
    // SAFETY: the kernel only reads `nodes`, and a policy changes the content of no memory.
    unsafe {
        libc::syscall(libc::SYS_mbind, memory, len, mode, &raw const nodes, NODES_MAX, none) == 0
    }
}

/// A sandbox may hide the setting, so its absence proves nothing unless its neighbours are visible.
fn is_off(setting: io::Result<Vec<u8>>) -> bool {
    match setting {
        Ok(text) => text.trim_ascii() == b"0",
        Err(error) => {
            error.kind() == io::ErrorKind::NotFound
                && std::fs::exists("/proc/sys/kernel").unwrap_or(false)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::ReadTarget;
    use crate::memory::discardable::DiscardablePool;

    #[test]
    fn every_mode_of_balancing_and_an_unreadable_setting_count_as_on() {
        assert_eq!(
            [b"0\n", b"1\n", b"2\n"].map(|text| is_off(Ok(text.to_vec()))),
            [true, false, false]
        );
        assert!(!is_off(Err(io::ErrorKind::PermissionDenied.into())));
    }

    #[test]
    fn discardable_blocks_have_a_policy_of_their_own_where_that_is_allowed() {
        let mut block =
            DiscardablePool::new(2 << 20, 1, true).take().unwrap().unwrap().into_writable();
        let address = block.bytes().as_mut_ptr();
        let maps = std::fs::read_to_string("/proc/self/numa_maps").unwrap_or_default();
        let mut mappings = maps.lines().filter_map(|line| line.split_once(' '));
        let own = mappings
            .rfind(|(start, _)| usize::from_str_radix(start, 16).unwrap() <= address.addr());
        if cfg!(target_arch = "x86_64") && bind(address.cast(), 0) {
            assert!(!own.unwrap().1.starts_with("default"), "{own:?}");
        }
    }
}
