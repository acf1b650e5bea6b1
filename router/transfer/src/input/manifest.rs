//! Checks an export against its manifests: their own checksums, the total count, and each data file's MD5 and count.
//!
//! Only what a manifest states is checked. A data file that was decompressed after download has only its count checked.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use md5::{Digest, Md5};
use serde::Deserialize;
use std::io::{self, Read};

/// The manifest with a line for each data file.
pub const FILES: &str = "manifest-files.json";
pub const SUMMARY: &str = "manifest-summary.json";
/// The manifests, each followed by its checksum.
pub const NAMES: [&str; 4] = [FILES, "manifest-files.md5", SUMMARY, "manifest-summary.md5"];
/// The file that an export writes first.
pub const STARTED: &str = "_started";
/// Enough for half a million data files.
const FILES_VALUES_MAX: usize = 2 * 1024 * 1024;

#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct DataFile {
    /// Its key in the bucket to which it was exported.
    pub data_file_s3_key: String,
    pub item_count: Option<u64>,
    md5_checksum: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Summary {
    item_count: Option<u64>,
}

/// The time and the table that a summary states, as far as it can be read, and whether its export is incremental.
pub(super) fn describe(summary: &[u8]) -> (String, String, bool) {
    let summary: serde_json::Value = evenkeel_json::from_slice(summary).unwrap_or_default();
    let table = summary["tableArn"].as_str().and_then(|arn| arn.rsplit('/').next());
    let period_end = summary["exportToTime"].as_str();
    let time = period_end.or(summary["exportTime"].as_str());
    (time.unwrap_or_default().to_owned(), table.unwrap_or_default().to_owned(), period_end.is_some())
}

fn mismatch(what: String) -> io::Error {
    io::Error::other(format!("{what}; the export is incomplete or was changed, so copy it again"))
}

/// DynamoDB writes base64; `md5sum` writes hexadecimal and a file name.
fn is_digest(stated: &str, digest: &[u8]) -> bool {
    let stated = stated.split_whitespace().next().unwrap_or_default();
    let hexadecimal: String = evenkeel_model::hex::Hex(digest).to_string();
    stated == BASE64.encode(digest) || stated.eq_ignore_ascii_case(&hexadecimal)
}

/// The data files of an export. `contents` are those of [`NAMES`], as far as they exist.
///
/// # Errors
/// A manifest is malformed, or contradicts its checksum or the other manifest.
pub fn parse(contents: &[Option<Vec<u8>>; 4]) -> io::Result<Vec<DataFile>> {
    for (names, contents) in NAMES.chunks(2).zip(contents.chunks(2)) {
        if let [Some(manifest), Some(stated)] = contents
            && !is_digest(&String::from_utf8_lossy(stated), &Md5::digest(manifest))
        {
            return Err(mismatch(format!("{} does not match the checksum in {}", names[0], names[1])));
        }
    }
    let [files, _, summary, _] = contents;
    let malformed = |name| move |error| mismatch(format!("{name} is malformed: {error}"));
    let lines = evenkeel_json::sequence(files.as_deref().unwrap_or_default(), FILES_VALUES_MAX);
    let files: Vec<DataFile> = lines.map_err(malformed(FILES))?;
    let summary =
        summary.as_deref().map(evenkeel_json::from_slice).transpose().map_err(malformed(SUMMARY))?;
    let listed: Option<u128> = files.iter().map(|file| file.item_count.map(u128::from)).sum();
    match (summary, listed) {
        (Some(Summary { item_count: Some(total) }), Some(listed)) if listed != u128::from(total) => {
            Err(mismatch(format!("{SUMMARY} counts {total} items, but {FILES} counts {listed}")))
        }
        _ => Ok(files),
    }
}

/// Compares the number of records in a data file with its manifest.
pub(crate) fn check_count(found: u64, stated: Option<u64>) -> io::Result<()> {
    match stated.filter(|&stated| stated != found) {
        Some(stated) => Err(mismatch(format!("the file has {found} items, but {FILES} counts {stated}"))),
        None => Ok(()),
    }
}

impl DataFile {
    /// The names that the file may have: some programs decompress what they download.
    pub fn names(&self) -> [&str; 2] {
        let name = self.data_file_s3_key.rsplit('/').next().unwrap_or_default();
        [name, name.trim_end_matches(".gz")]
    }

    /// Wraps a reader of the file, so that it fails at the end if the checksum differs.
    pub fn verifying<R: Read>(&self, reader: R) -> VerifyingReader<R> {
        let expects_gzip = self.data_file_s3_key.ends_with(".gz");
        VerifyingReader { reader, md5: Md5::new(), stated: self.md5_checksum.clone(), expects_gzip }
    }
}

/// See [`DataFile::verifying`].
pub struct VerifyingReader<R> {
    reader: R,
    md5: Md5,
    stated: Option<String>,
    /// The checksum is that of gzip, and the first byte has not been read.
    expects_gzip: bool,
}

impl<R: Read> Read for VerifyingReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if buffer.is_empty() {
            return Ok(0);
        }
        let count = self.reader.read(buffer)?;
        if std::mem::take(&mut self.expects_gzip) && matches!(buffer[..count], [] | [b'{' | b'$', ..]) {
            self.stated = None;
        }
        let Some(stated) = &self.stated else { return Ok(count) };
        self.md5.update(&buffer[..count]);
        if count == 0 && !is_digest(stated, &self.md5.clone().finalize()) {
            return Err(mismatch(format!("the file does not match its MD5 checksum in {FILES}")));
        }
        Ok(count)
    }
}
