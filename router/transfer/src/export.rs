//! The files of an export, as DynamoDB writes them to S3. All names begin with the export's prefix, if it has one.
//!
//! ```text
//! AWSDynamoDB/ID/_started                 empty: the export has begun
//! AWSDynamoDB/ID/data/NAME.json.gz        items; what incremental exports have lies in AWSDynamoDB/data
//! AWSDynamoDB/ID/manifest-files.json      a line for each of these, with its checksum
//! AWSDynamoDB/ID/manifest-summary.json    what the export is; written last, so it marks a complete export
//! ```
//!
//! The checksum of each manifest stands beside it, in a file that ends with `.md5`.

mod ion;
mod lines;
mod manifest;

use evenkeel_dynamodb::request::ExportFormat;
use evenkeel_model::compact::Item;
use flate2::Compression;
use flate2::write::GzEncoder;
use std::io::Write;

/// On JSON, the default level takes nearly twice as long, and its files are 4 % smaller.
pub const GZIP_LEVEL: Compression = Compression::new(2);

pub use lines::ItemChange;
pub use manifest::{ExportInfo, ExportLocation};

/// A data file is closed once it reaches this compressed size.
pub const FILE_BYTES: usize = 64 * 1024 * 1024;
const NAME_CHARACTERS: usize = 26;
/// Their alphabet: five bits per character.
const NAME_LETTERS: &[u8; 32] = b"abcdefghijklmnopqrstuvwxyz234567";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct File {
    /// Its name, with folders.
    pub name: String,
    pub content: Vec<u8>,
}

/// An export writer. The caller must store each file before requesting the next. `random` generates data file names.
pub struct Export<R> {
    location: ExportLocation,
    format: ExportFormat,
    random: R,
    /// The data file that is being filled, and how many items it has.
    data: GzEncoder<Vec<u8>>,
    data_items: u64,
    /// The manifest lines of completed data files.
    files: Vec<u8>,
    items: u64,
    bytes: u64,
    line: Vec<u8>,
}

impl<R: FnMut() -> u64> Export<R> {
    /// Starts an export. Its first file tests write access.
    pub fn begin(location: ExportLocation, format: ExportFormat, random: R) -> (Export<R>, File) {
        let started = File { name: location.about("_started"), content: Vec::new() };
        let export = Export {
            location,
            format,
            random,
            data: empty(),
            data_items: 0,
            files: Vec::new(),
            items: 0,
            bytes: 0,
            line: Vec::new(),
        };
        (export, started)
    }

    /// Adds an item; returns a data file if that is full.
    pub fn add_item(&mut self, item: &Item<'_>) -> Option<File> {
        self.line.clear();
        lines::write_item(&mut self.line, self.format, item.attributes());
        self.add_line(item.header().item_bytes.into())
    }

    /// Adds the change of an item; returns a data file if that is full.
    pub fn add_change(&mut self, change: &ItemChange<'_>) -> Option<File> {
        self.line.clear();
        lines::write_change(&mut self.line, self.format, change);
        let bytes = [change.old, change.new].into_iter().flatten().map(|image| image.header().item_bytes);
        self.add_line(bytes.map(u64::from).sum())
    }

    fn add_line(&mut self, bytes: u64) -> Option<File> {
        self.data.write_all(&self.line).expect("writing to memory does not fail");
        (self.data_items, self.items, self.bytes) = (self.data_items + 1, self.items + 1, self.bytes + bytes);
        (self.data.get_ref().len() >= FILE_BYTES).then(|| self.next_file())
    }

    fn next_file(&mut self) -> File {
        let data = std::mem::replace(&mut self.data, empty());
        let content = data.finish().expect("writing to memory does not fail");
        let name =
            self.location.data(&format!("{}.{}.gz", random_name(&mut self.random), extension(self.format)));
        manifest::write_file(&mut self.files, &name, std::mem::take(&mut self.data_items), &content);
        File { name, content }
    }

    /// How many items or changes there are so far.
    pub fn items(&self) -> u64 {
        self.items
    }

    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the remaining files, in write order.
    pub fn finish(mut self, about: &ExportInfo) -> Vec<File> {
        // DynamoDB writes one even if there are no items.
        let data = (self.data_items > 0 || self.files.is_empty()).then(|| self.next_file());
        let summary = manifest::summary(about, &self.location, self.format, (self.items, self.bytes));
        let manifests = [(manifest::FILES, self.files), (manifest::SUMMARY, summary)];
        let with_checksum = manifests.into_iter().flat_map(|(name, content)| {
            let checksum = File {
                name: self.location.about(&name.replace(".json", ".md5")),
                content: manifest::md5_base64(&content).into_bytes(),
            };
            // The file that readers look for comes last.
            [checksum, File { name: self.location.about(name), content }]
        });
        data.into_iter().chain(with_checksum).collect()
    }
}

fn empty() -> GzEncoder<Vec<u8>> {
    GzEncoder::new(Vec::new(), GZIP_LEVEL)
}

fn extension(format: ExportFormat) -> &'static str {
    match format {
        ExportFormat::Json => "json",
        ExportFormat::Ion => "ion",
    }
}

fn random_name(random: &mut impl FnMut() -> u64) -> String {
    const LETTERS_PER_DRAW: usize = 12;
    let mut bits = 0;
    let letter = |at: usize| {
        bits = if at.is_multiple_of(LETTERS_PER_DRAW) { random() } else { bits >> 5 };
        char::from(NAME_LETTERS[(bits % 32) as usize])
    };
    (0..NAME_CHARACTERS).map(letter).collect()
}

#[cfg(test)]
mod tests;
