//! Enums encoded as numbers on the wire, each defined once.

/// Defines the enum and its `from_number`.
macro_rules! numbered {
    (
        $(#[$attribute:meta])*
        pub enum $name:ident { $($(#[$documentation:meta])* $variant:ident = $number:literal,)* }
    ) => {
        $(#[$attribute])*
        #[repr(u16)]
        pub enum $name { $($(#[$documentation])* $variant = $number,)* }

        impl $name {
            /// The variant with this number, if known.
            pub fn from_number(number: u16) -> Option<$name> {
                match number {
                    $($number => Some($name::$variant),)*
                    _ => None,
                }
            }
        }
    };
}
