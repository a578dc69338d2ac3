//! Hints to the processor's cache.

/// Size of a cache line.
pub(crate) const LINE_BYTES: usize = 64;

/// Starts to load the cache line at `address`, which need not be valid.
#[inline]
pub(crate) fn prefetch_line<T>(address: *const T) {
    #[cfg(target_arch = "x86_64")]
    // SAFETY: a prefetch is a hint; it reads nothing and cannot fault.
    unsafe {
        use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
        _mm_prefetch(address.cast(), _MM_HINT_T0);
    }
    #[cfg(not(target_arch = "x86_64"))]
    let _ = address;
}

/// Starts to load a value, without what it points to.
#[inline]
pub fn prefetch_fields<T>(value: &T) {
    let first = std::ptr::from_ref(value).cast::<u8>();
    for line in 0..=size_of::<T>().div_ceil(LINE_BYTES) {
        prefetch_line(first.wrapping_add(line * LINE_BYTES));
    }
}

/// Number of requests whose entries are prefetched at once.
pub const LOOK_AHEAD: usize = 16;
