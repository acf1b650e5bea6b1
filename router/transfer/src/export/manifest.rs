//! Export manifests.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use evenkeel_dynamodb::reply::time_text;
use evenkeel_dynamodb::request::ExportFormat;
use evenkeel_model::JobId;
use md5::{Digest, Md5};
use serde::Serialize;

/// The file with a line for each data file.
pub const FILES: &str = "manifest-files.json";
pub const SUMMARY: &str = "manifest-summary.json";
/// The versions of full and of incremental exports.
const VERSIONS: [&str; 2] = ["2020-06-30", "2023-08-01"];

/// An export's metadata. Times are in Unix milliseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExportInfo {
    pub export_arn: String,
    pub started_ms: u64,
    pub ended_ms: u64,
    pub table_arn: String,
    pub table_id: String,
    pub time_ms: u64,
    /// For an incremental export: its start, and whether it includes old images.
    pub since: Option<(u64, bool)>,
    pub bucket: Option<String>,
    /// The requested bucket encryption algorithm and key.
    pub encryption: [Option<String>; 2],
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct FileLine<'a> {
    item_count: u64,
    md5_checksum: String,
    etag: String,
    data_file_s3_key: &'a str,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Summary<'a> {
    version: &'static str,
    export_arn: &'a str,
    start_time: String,
    end_time: String,
    table_arn: &'a str,
    table_id: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    export_from_time: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    export_to_time: Option<String>,
    export_time: String,
    s3_bucket: Option<&'a str>,
    s3_prefix: Option<&'a str>,
    s3_sse_algorithm: Option<&'a str>,
    s3_sse_kms_key_id: Option<&'a str>,
    manifest_files_s3_key: String,
    billed_size_bytes: u64,
    item_count: u64,
    output_format: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    output_view: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    export_type: Option<&'static str>,
}

/// The checksum of a file, as DynamoDB writes it.
pub fn md5_base64(content: &[u8]) -> String {
    BASE64.encode(Md5::digest(content).as_slice())
}

pub fn write_file(out: &mut Vec<u8>, name: &str, items: u64, content: &[u8]) {
    let digest = Md5::digest(content);
    let line = FileLine {
        item_count: items,
        md5_checksum: BASE64.encode(digest.as_slice()),
        etag: evenkeel_model::hex::Hex(&digest).to_string(),
        data_file_s3_key: name,
    };
    write_json(out, &line);
    out.push(b'\n');
}

/// The summary manifest, with this item count and size.
pub fn summary(
    about: &ExportInfo,
    location: &ExportLocation,
    format: ExportFormat,
    (items, bytes): (u64, u64),
) -> Vec<u8> {
    let [algorithm, key] = &about.encryption;
    let is_incremental = about.since.is_some();
    let view = |has_old| if has_old { "NEW_AND_OLD_IMAGES" } else { "NEW_IMAGE" };
    let summary = Summary {
        version: VERSIONS[usize::from(is_incremental)],
        export_arn: &about.export_arn,
        start_time: time_text(about.started_ms),
        end_time: time_text(about.ended_ms),
        table_arn: &about.table_arn,
        table_id: &about.table_id,
        export_from_time: about.since.map(|(from_ms, _)| time_text(from_ms)),
        export_to_time: is_incremental.then(|| time_text(about.time_ms)),
        export_time: time_text(about.time_ms),
        s3_bucket: about.bucket.as_deref(),
        s3_prefix: location.prefix.as_deref(),
        s3_sse_algorithm: algorithm.as_deref(),
        s3_sse_kms_key_id: key.as_deref(),
        manifest_files_s3_key: location.about(FILES),
        billed_size_bytes: bytes,
        item_count: items,
        output_format: format.name(),
        output_view: about.since.map(|(_, has_old)| view(has_old)),
        export_type: is_incremental.then_some("INCREMENTAL_EXPORT"),
    };
    let mut out = Vec::new();
    write_json(&mut out, &summary);
    out
}

fn write_json(out: &mut Vec<u8>, value: &impl Serialize) {
    serde_json::to_writer(out, value).expect("writing to memory does not fail");
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExportLocation {
    pub prefix: Option<String>,
    pub id: JobId,
    pub is_incremental: bool,
}

impl ExportLocation {
    /// The folder that holds all files of the export, without a final slash.
    pub fn exports(&self) -> String {
        // Object stores do not allow empty path segments.
        let prefix = self.prefix.as_deref().unwrap_or_default().trim_matches('/');
        if prefix.is_empty() { "AWSDynamoDB".to_owned() } else { format!("{prefix}/AWSDynamoDB") }
    }

    /// The name of a metadata file.
    pub(crate) fn about(&self, name: &str) -> String {
        format!("{}/{}/{name}", self.exports(), self.id)
    }

    pub(crate) fn data(&self, name: &str) -> String {
        if self.is_incremental {
            format!("{}/data/{name}", self.exports())
        } else {
            self.about(&format!("data/{name}"))
        }
    }

    /// The name of the file that is written last.
    pub fn summary(&self) -> String {
        self.about(SUMMARY)
    }
}
