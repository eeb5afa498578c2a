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
