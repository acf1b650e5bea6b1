//! A shard's text file of panics: its [records](super::records), and then its [sites](super::sites).
//!
//! The file is padded and overwritten in place, so recording works on a full disk. No data depends on it: if a line is
//! lost, the work runs again and is quarantined again. Every release drops the lines that it cannot parse.

use super::records::Record;
use super::sites::Site;
use std::fs::OpenOptions;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::Path;

pub const NAME: &str = "panics";
/// Padding for new lines.
const SPARE_BYTES: usize = 4096;

#[derive(Debug, Default)]
pub struct PanicFile {
    pub records: Vec<Record>,
    pub sites: Vec<Site>,
}

impl PanicFile {
    /// A missing file is empty.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn read(shard: &Path) -> io::Result<PanicFile> {
        match std::fs::read(shard.join(NAME)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(PanicFile::default()),
            read => Ok(PanicFile::parse(&read?)),
        }
    }

    /// Changes a shard's file under a lock, durably.
    ///
    /// # Errors
    /// The file cannot be read or written.
    pub fn update<T>(shard: &Path, change: impl FnOnce(&mut PanicFile) -> T) -> io::Result<T> {
        let mut file =
            OpenOptions::new().read(true).write(true).create(true).truncate(false).open(shard.join(NAME))?;
        file.lock()?;
        let mut before = Vec::new();
        file.read_to_end(&mut before)?;
        let mut content = PanicFile::parse(&before);
        let result = change(&mut content);
        let mut after = content.text().into_bytes();
        let padded_bytes = after.len() + SPARE_BYTES;
        after.resize(after.len().max(before.len()), b' ');
        if after != before {
            file.write_all_at(&after, 0)?;
            file.sync_data()?;
        }
        // On a full disk the existing padding has to do.
        let _ = file.write_all_at(&b" ".repeat(padded_bytes.saturating_sub(after.len())), after.len() as u64);
        Ok(result)
    }

    fn parse(bytes: &[u8]) -> PanicFile {
        let text = String::from_utf8_lossy(bytes);
        PanicFile {
            records: text.lines().filter_map(Record::parse).collect(),
            sites: text.lines().filter_map(Site::parse).collect(),
        }
    }

    fn text(&self) -> String {
        let records = self.records.iter().map(|record| format!("{record}\n"));
        records.chain(self.sites.iter().map(|site| format!("{site}\n"))).collect()
    }
}
