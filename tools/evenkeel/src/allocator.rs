//! The binary's allocator. Libraries and tests set none.

#![expect(unsafe_code, reason = "mimalloc has no safe function that releases memory")]

/// A replicated write makes dozens of small, short-lived allocations, which overflow the thread
/// cache of libc's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Returns the pages without live blocks to the kernel. Otherwise they stay for at least a second.
pub(crate) fn release_unused() {
    // SAFETY: The function takes no pointer, changes no live block, and may be called on any thread.
    unsafe { libmimalloc_sys::mi_collect(true) }
}

/// Makes the allocator return each page to the kernel as soon as it is unused, or only after its usual delay.
pub(crate) fn set_prompt_release(is_prompt: bool) {
    // `mi_option_purge_delay`, which the bindings do not name.
    const PURGE_DELAY: libmimalloc_sys::mi_option_t = 15;
    static USUAL_DELAY_MS: std::sync::OnceLock<std::ffi::c_long> = std::sync::OnceLock::new();

    // Without a delay, the allocator no longer looks at the pages that are waiting.
    release_unused();

    // SAFETY: An option is a word that the allocator reads whenever it frees a page, and either value is valid then.
    unsafe {
        let usual_ms = *USUAL_DELAY_MS.get_or_init(|| libmimalloc_sys::mi_option_get(PURGE_DELAY));
        libmimalloc_sys::mi_option_set(PURGE_DELAY, if is_prompt { 0 } else { usual_ms });
    }
}
