//! Archives as a whole, in memory.

mod collector;
mod cores;
mod reading;
