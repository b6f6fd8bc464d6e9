//! The millrace broker.

use std::alloc::{GlobalAlloc, Layout};
use std::process::ExitCode;

use millrace::cli::Cli;
use millrace::config::resource_limits::ResourceLimits;
use millrace::launch;
use millrace_io::{memory, ring};
use mimalloc::MiMalloc;

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

/// Unlike [`MiMalloc`], asks for an alignment only if `malloc` does not guarantee it. That takes fewer instructions.
struct Allocator;

#[expect(unsafe_code, reason = "the allocator is written in C")]
// SAFETY: all blocks come from mimalloc, which frees and resizes them whichever function has allocated them.
unsafe impl GlobalAlloc for Allocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if layout.align() <= layout.size().min(16) {
            // SAFETY: as in C, a block is aligned for every type of up to 16 bytes that fits into it.
            return unsafe { libmimalloc_sys::mi_malloc(layout.size()) }.cast();
        }
        // SAFETY: the contract is the same.
        unsafe { MiMalloc.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the contract is the same.
        unsafe { MiMalloc.alloc_zeroed(layout) }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: the contract is the same.
        unsafe { MiMalloc.realloc(block, layout, size) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the contract is the same.
        unsafe { MiMalloc.dealloc(block, layout) }
    }
}

/// Takes its free pages from the calling thread. The system gets them `at_once`, or else if no other thread needs them soon.
#[expect(unsafe_code, reason = "the allocator is written in C")]
fn release_free_memory(at_once: bool) {
    // SAFETY: `mi_collect` may be called at any time from any thread.
    unsafe { libmimalloc_sys::mi_collect(at_once) }
}

/// A lower memory limit has no room for partly used huge pages, nor for what the allocator keeps for a second. Bytes.
const TIGHT_MEMORY_LIMIT: u64 = 2 << 30;
const TIGHT_PURGE_DELAY_MS: std::ffi::c_long = 10;
/// `mi_option_purge_delay`, which the bindings lack.
const PURGE_DELAY: libmimalloc_sys::mi_option_t = 15;

/// The allocator asks for transparent huge pages. With pages of 16 or 64 KiB they have 32 or 512 MiB, so that the first access to one
/// would exceed the memory that the broker plans for.
#[expect(unsafe_code, reason = "the allocator is written in C")]
fn fit_allocator() {
    let is_tight = ResourceLimits::detect().memory_bytes < TIGHT_MEMORY_LIMIT;
    if is_tight {
        // SAFETY: the option exists, and no other thread runs yet.
        unsafe { libmimalloc_sys::mi_option_set(PURGE_DELAY, TIGHT_PURGE_DELAY_MS) }
    }
    if is_tight || rustix::param::page_size() > 4096 {
        // If a sandbox forbids this, the broker only uses more memory.
        rustix::thread::disable_transparent_huge_pages(true).unwrap_or_default();
    }
}

fn main() -> ExitCode {
    millrace_security::local_files::make_private();
    millrace_security::sasl::kerberos::adopt_java_configuration();
    fit_allocator();
    memory::set_allocator_trim(|| release_free_memory(true));
    ring::on_idle_helper(|| release_free_memory(false));
    launch::run(&Cli::from_arguments())
}
