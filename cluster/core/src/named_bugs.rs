//! Declares an enum of planted bugs.

/// Declares an enum with `ALL` and `name`, from one row for each bug.
#[doc(hidden)]
#[macro_export]
macro_rules! named_bugs {
    ($(#[$meta:meta])* pub enum $bug:ident {
        $($(#[$doc:meta])* $variant:ident $(= $number:literal)? => $name:literal,)*
    }) => {
        $(#[$meta])*
        pub enum $bug { $($(#[$doc])* $variant $(= $number)?,)* }

        impl $bug {
            /// All bugs, in declaration order.
            pub const ALL: &'static [$bug] = &[$($bug::$variant),*];

            /// Returns the name used on command lines and in reports.
            pub fn name(self) -> &'static str {
                match self { $($bug::$variant => $name,)* }
            }
        }
    };
}
