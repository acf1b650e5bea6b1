//! CSV: no input stops the reader, where reads end does not matter, and any quoted text is read back unchanged.

#![no_main]

mod import;

use evenkeel_model::AttributeValue;
use evenkeel_transfer::records::{CsvDialect, Notation};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    let commas = Notation::CsvAs(CsvDialect { delimiter: b',', header: None });
    import::check_chunking(data, &commas);
    import::read(data, Some(Notation::Csv), usize::MAX);
    let text = String::from_utf8_lossy(data).into_owned();
    let file = format!("p,v\na,\"{}\"\nb,x\n", text.replace('"', "\"\""));
    let records = import::read(file.as_bytes(), Some(commas), usize::MAX);
    let [(_, Some(first)), (_, Some(_))] = &records[..] else { panic!("two items: {records:?}") };
    let expected = (!text.is_empty()).then_some(AttributeValue::S(text));
    assert_eq!(first.item.as_ref().and_then(|item| item.get("v")), expected.as_ref());
});
