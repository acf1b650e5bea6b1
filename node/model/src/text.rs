//! Parses and formats dates, durations and sizes for command lines, messages and reports.

pub mod date;
pub mod duration;
pub mod size;
