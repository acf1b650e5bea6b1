//! What the targets `csv` and `ion` share: reading a file for a table whose key is `p` (S).

use evenkeel_model::compact::{self, Item};
use evenkeel_model::{KeyAttribute, KeySchema, KeyType};
use evenkeel_transfer::convert::Change;
use evenkeel_transfer::input::Text;
use evenkeel_transfer::records::{Notation, Records};
use std::io::{self, Cursor, Read};

/// Returns at most so many bytes per read.
struct Chunks(Cursor<Vec<u8>>, usize);

impl Read for Chunks {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let end = buffer.len().min(self.1);
        self.0.read(&mut buffer[..end])
    }
}

/// The line and the change of each record; no change if it is rejected. Checks that accepted items can be stored.
pub fn read(data: &[u8], notation: Option<Notation>, chunk_bytes: usize) -> Vec<(u64, Option<Change>)> {
    let key = |name: &str, key_type| KeyAttribute { name: name.to_owned(), key_type };
    let schema = KeySchema { partition: key("p", KeyType::S), sort: None };
    let text = Text::new(Box::new(Chunks(Cursor::new(data.to_vec()), chunk_bytes)));
    let Ok(mut records) = Records::new(text, notation, &schema, &[key("g", KeyType::N)], &[]) else {
        return Vec::new();
    };
    let mut found = Vec::new();
    while let Some(record) = records.next_record(&schema).expect("memory is readable") {
        if let Ok(Change { item: Some(item), .. }) = &record.change {
            assert_eq!(Item::check(&compact::encode(item)).expect("a valid item").to_attributes(), *item);
        }
        found.push((record.line, record.change.ok()));
        assert!(found.len() <= data.len(), "every record consumes input");
    }
    found
}

/// Checks that the records do not depend on where reads end.
pub fn check_chunking(data: &[u8], notation: &Notation) {
    let read = |chunk_bytes| read(data, Some(notation.clone()), chunk_bytes);
    assert_eq!(read(usize::MAX), read(data.len() / 3 + 1));
}
