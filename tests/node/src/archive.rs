//! End-to-end archive tests, in memory.

mod collector;
mod cores;
mod reader;
