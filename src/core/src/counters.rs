//! Sets of counters, in which each counter is declared once.

/// Declares a struct of `u64` counters, with the methods `plus` and `named`.
///
/// The name of a counter in metrics is that of its field, or else the text after `as`. Sets that the struct contains follow
/// a semicolon; `plus` adds them, and `named` leaves them out.
#[macro_export]
macro_rules! counters {
    (
        $(#[$about:meta])*
        pub struct $set:ident {
            $($(#[$meaning:meta])* $counter:ident $(as $name:literal)?),+ $(,)?
            $(; $(#[$inner_meaning:meta])* $inner:ident: $inner_set:ty)*
        }
    ) => {
        $(#[$about])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        pub struct $set {
            $($(#[$meaning])* pub $counter: u64,)+
            $($(#[$inner_meaning])* pub $inner: $inner_set,)*
        }

        impl $set {
            /// Adds two sets, counter by counter.
            pub fn plus(self, other: &$set) -> $set {
                $set { $($counter: self.$counter + other.$counter,)+ $($inner: self.$inner.plus(&other.$inner),)* }
            }

            /// The counters with their names in metrics.
            pub fn named(&self) -> [(&'static str, u64); [$(stringify!($counter)),+].len()] {
                [$(([$($name,)? stringify!($counter)][0], self.$counter)),+]
            }
        }
    };
}
