//! The decoders and conversions of items. The test suite runs the same checks without a fuzzer.

#![no_main]

mod item_checks;
mod mutation;

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    item_checks::check(data);
});
