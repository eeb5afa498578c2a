//! The binary's allocator. Libraries and tests set none.

use std::ffi::c_long;
use std::sync::OnceLock;

use mimalloc::sys::mi_option_purge_delay;

/// A replicated write makes dozens of small, short-lived allocations, which overflow the thread
/// cache of libc's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Whether the allocator has the build options of `.cargo/config.toml`, which `cargo install --git` does not read.
pub(crate) const HAS_BUILD_OPTIONS: bool = option_env!("MIMALLOC_DEFINES").is_some();

/// Returns the pages without live blocks to the kernel. Otherwise they stay for at least a second.
pub(crate) fn release_unused() {
    mimalloc::collect(true);
}

/// Makes the allocator return each page to the kernel as soon as it is unused, or only after its usual delay.
pub(crate) fn set_prompt_release(is_prompt: bool) {
    static USUAL_DELAY_MS: OnceLock<c_long> = OnceLock::new();

    // Without a delay, the allocator no longer looks at the pages that are waiting.
    release_unused();

    let usual_ms = *USUAL_DELAY_MS.get_or_init(|| mimalloc::option_get(mi_option_purge_delay));
    mimalloc::option_set(mi_option_purge_delay, if is_prompt { 0 } else { usual_ms });
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use mimalloc::sys::mi_option_allow_thp;

    #[test]
    fn arena_segments_fill_their_pages() {
        let segments = Vec::from_iter((0..256).map(|_| Vec::<u8>::with_capacity(64 << 10)));

        let mut counts = BTreeMap::<usize, usize>::new();
        for segment in &segments {
            *counts.entry(segment.as_ptr().addr() / (512 << 10)).or_default() += 1;
        }

        assert_eq!(counts.values().max(), Some(&8));
    }

    #[test]
    fn large_values_have_four_sizes_per_power_of_two() {
        assert_eq!(mimalloc::good_size(100 << 10), 112 << 10);
    }

    #[test]
    fn parts_of_huge_pages_are_released() {
        assert_eq!(mimalloc::option_get(mi_option_allow_thp), 1);
    }
}
