//! The switches of a set of planted bugs.

/// Defines `is_planted`, `was_reached` and `plant` for an enum whose discriminants are distinct bits.
#[doc(hidden)]
#[macro_export]
macro_rules! bug_set {
    ($bug:ident) => {
        use core::sync::atomic::{AtomicU32, Ordering};

        static PLANTED: AtomicU32 = AtomicU32::new(0);
        static REACHED: AtomicU32 = AtomicU32::new(0);

        impl $bug {
            /// Returns whether this bug is active. Compiles to `false` without the feature
            /// `planted-bugs`.
            #[inline]
            pub fn is_planted(self) -> bool {
                if !cfg!(feature = "planted-bugs") {
                    return false;
                }
                REACHED.fetch_or(self as u32, Ordering::Relaxed);
                PLANTED.load(Ordering::Relaxed) == self as u32
            }

            /// Returns whether this process has reached the bug's site.
            pub fn was_reached(self) -> bool {
                REACHED.load(Ordering::Relaxed) & self as u32 != 0
            }
        }

        /// Selects the active bug of this process, or none. Has no effect without the feature
        /// `planted-bugs`.
        pub fn plant(bug: Option<$bug>) {
            PLANTED.store(bug.map_or(0, |bug| bug as u32), Ordering::Relaxed);
        }
    };
}
