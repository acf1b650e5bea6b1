//! Stops a build in which the application has not accepted the client's rkyv format.
//!
//! Cargo unifies features, and a crate cannot see who else uses its dependencies. So every application has to accept it.

#[cfg(not(any(feature = "rkyv-unaligned", doc)))]
compile_error!(
    "evenkeel-client requires its Cargo feature `rkyv-unaligned`.

The client enables rkyv's feature `unaligned`, which Cargo applies to every user of rkyv 0.8 in this build. Archives that \
were stored without it would then return wrong values, with no error. `cargo tree --invert rkyv@0.8` lists those users.

- If only evenkeel's crates are listed, or the others store no archives, or stored them with `unaligned` (as under \
evenkeel-client 0.4), run `cargo add evenkeel-client --features rkyv-unaligned`.
- Otherwise, first give them a copy of rkyv of their own: see \"Applications that use rkyv\" in this crate's README."
);
