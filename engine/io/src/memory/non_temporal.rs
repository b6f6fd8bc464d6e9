//! Copies with non-temporal stores, which bypass the processor's caches.
//!
//! The disk has read the memory of a pool before it is reused. In a virtual machine, that makes the next ordinary copy up to ten times as slow,
//! probably because the bytes stay in the cache of the host's core that has read them. See `docs/internals/decisions/0002-aligned-memory.md`.

/// Copies `source` to `target`.
///
/// # Panics
/// If their lengths differ.
#[cfg(target_arch = "x86_64")]
pub(super) fn copy(source: &[u8], target: &mut [u8]) {
    use std::arch::x86_64::{__m128i, _mm_loadu_si128, _mm_sfence, _mm_stream_si128};

    /// Memory takes whole cache lines much faster than parts of them.
    #[repr(C, align(64))]
    struct CacheLine([__m128i; 4]);

    assert_eq!(source.len(), target.len());
    // SAFETY: a cache line has no padding, and any bytes are valid for it.
    let (head, lines, rest) = unsafe { target.align_to_mut::<CacheLine>() };
    let (source_head, source) = source.split_at(head.len());
    let (source_lines, source_rest) = source.split_at(size_of_val(lines));
    head.copy_from_slice(source_head);
    rest.copy_from_slice(source_rest);
    for (line, bytes) in lines.iter_mut().zip(source_lines.chunks_exact(size_of::<CacheLine>())) {
        for (vector, bytes) in line.0.iter_mut().zip(bytes.chunks_exact(size_of::<__m128i>())) {
            // SAFETY: `bytes` has the size of a vector, and this load needs no alignment.
            let loaded = unsafe { _mm_loadu_si128(bytes.as_ptr().cast()) };
            // SAFETY: the vector is aligned, and nothing accesses it before the fence below.
            unsafe { _mm_stream_si128(vector, loaded) };
        }
    }
    // SAFETY: every x86-64 processor has this instruction. It makes the stores visible to the disk and to other threads.
    unsafe { _mm_sfence() };
}

/// Copies `source` to `target`, with ordinary stores on this architecture.
///
/// # Panics
/// If their lengths differ.
#[cfg(not(target_arch = "x86_64"))]
pub(super) fn copy(source: &[u8], target: &mut [u8]) {
    target.copy_from_slice(source);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_exactly_the_range_at_any_alignment() {
        let source: Vec<u8> = (0..400_u32).map(|i| (i % 251) as u8 + 1).collect();
        for (start, len) in (0..130).flat_map(|start| (0..270).map(move |len| (start, len))) {
            let source = &source[start % 17..][..len];
            let (mut target, mut expected) = ([0; 512], [0; 512]);
            copy(source, &mut target[start..start + len]);
            expected[start..start + len].copy_from_slice(source);
            assert_eq!(target, expected, "{len} bytes at {start}");
        }
    }
}
