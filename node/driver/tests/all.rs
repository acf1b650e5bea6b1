//! Tests of this crate in one program: the executor beneath them is compiled once. `disk` is a program of its own.

mod pages;
mod udp;
mod waiting;
