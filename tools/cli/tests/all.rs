//! The tests of the command line that need no cluster, in one binary.

mod certs;
mod command_line;
mod configuration;
mod doctor;
mod load;
mod packaging;
