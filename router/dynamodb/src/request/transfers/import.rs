//! ImportTable.

use super::{RequestFields, check_bucket, params};
use crate::constraint::Constraints;
use crate::decode::decode;
use crate::request::{CreateTable, Outcome};
use serde::Deserialize;
use serde_json::Value;

const DELIMITERS: &str = ",;:|\t ";

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ImportFormat {
    Json,
    Ion,
    Csv {
        delimiter: u8,
        /// The column names; if `None`, the first row has them.
        header: Option<Vec<String>>,
    },
}

#[derive(Clone, Debug, PartialEq)]
pub struct ImportTable {
    pub table: CreateTable,
    pub bucket: String,
    pub prefix: String,
    pub format: ImportFormat,
    pub params: RequestFields,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ImportJson {
    s3_bucket_source: Option<SourceJson>,
    input_format: Option<String>,
    // Decoded to check its type; the job's record keeps the value.
    #[serde(rename = "ClientToken")]
    _token: Option<String>,
    input_format_options: Option<OptionsJson>,
    input_compression_type: Option<String>,
    table_creation_parameters: Option<Value>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct SourceJson {
    s3_bucket: Option<String>,
    s3_bucket_owner: Option<String>,
    s3_key_prefix: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct OptionsJson {
    csv: Option<CsvJson>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct CsvJson {
    delimiter: Option<String>,
    header_list: Option<Vec<String>>,
}

impl ImportTable {
    const KNOWN: [&str; 6] = [
        "ClientToken",
        "S3BucketSource",
        "InputFormat",
        "InputFormatOptions",
        "InputCompressionType",
        "TableCreationParameters",
    ];

    /// Decodes and checks a body.
    ///
    /// # Errors
    /// See [`decode`]; the messages are DynamoDB's.
    pub fn parse(body: &[u8]) -> Outcome<ImportTable> {
        let json: ImportJson = decode(body)?;
        let mut constraints = Constraints::default();
        let source = constraints.required("s3BucketSource", json.s3_bucket_source);
        if let Some(SourceJson { s3_bucket, s3_bucket_owner, s3_key_prefix }) = &source {
            let place = [s3_bucket.as_deref(), s3_bucket_owner.as_deref()];
            let prefix = ("s3KeyPrefix", s3_key_prefix.as_deref());
            check_bucket(&mut constraints, "s3BucketSource.", place, prefix);
        }
        let format = constraints.required("inputFormat", json.input_format.as_deref());
        constraints.one_of("inputFormat", format, &["DYNAMODB_JSON", "ION", "CSV"]);
        let csv = json.input_format_options.and_then(|options| options.csv).unwrap_or_default();
        let delimiter = csv.delimiter.as_deref().unwrap_or(",");
        if delimiter.len() != 1 || !DELIMITERS.contains(delimiter) {
            let pattern = r"Member must satisfy regular expression pattern: [,;:|\t ]";
            constraints.violation(format_args!("'{delimiter}'"), "inputFormatOptions.csv.delimiter", pattern);
        }
        let packings = ["GZIP", "ZSTD", "NONE"];
        constraints.one_of("inputCompressionType", json.input_compression_type.as_deref(), &packings);
        let wanted = constraints.required("tableCreationParameters", json.table_creation_parameters);
        constraints.check()?;
        let source = source.unwrap_or_default();
        let wanted = wanted.unwrap_or_default().to_string();
        Ok(ImportTable {
            table: CreateTable::parse_under("tableCreationParameters.", wanted.as_bytes())?,
            format: match format {
                Some("ION") => ImportFormat::Ion,
                Some("CSV") => {
                    ImportFormat::Csv { delimiter: delimiter.as_bytes()[0], header: csv.header_list }
                }
                _ => ImportFormat::Json,
            },
            bucket: source.s3_bucket.unwrap_or_default(),
            prefix: source.s3_key_prefix.unwrap_or_default(),
            params: params(body, &ImportTable::KNOWN)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TABLE: &str = r#"{"TableName":"orders","KeySchema":[{"AttributeName":"pk","KeyType":"HASH"}],
        "AttributeDefinitions":[{"AttributeName":"pk","AttributeType":"S"}],"BillingMode":"PAY_PER_REQUEST"}"#;

    fn parse(table: &str, members: &str) -> Result<ImportTable, String> {
        let body = format!(
            r#"{{"S3BucketSource":{{"S3Bucket":"files","S3KeyPrefix":"a/b"}},"TableCreationParameters":{table}{members}}}"#
        );
        ImportTable::parse(body.as_bytes()).map_err(|error| error.message)
    }

    #[test]
    fn import_parses_table_creation_parameters() {
        let params = parse(TABLE, r#","InputFormat":"DYNAMODB_JSON""#).unwrap();
        assert_eq!((&*params.table.table, params.format), ("orders", ImportFormat::Json));
        assert_eq!((params.bucket.as_str(), params.prefix.as_str()), ("files", "a/b"));
        assert_eq!(params.params["TableCreationParameters"]["TableName"], "orders");
        let csv =
            r#","InputFormat":"CSV","InputFormatOptions":{"Csv":{"Delimiter":"\t","HeaderList":["pk","n"]}}"#;
        let header = Some(vec!["pk".to_owned(), "n".to_owned()]);
        assert_eq!(parse(TABLE, csv).unwrap().format, ImportFormat::Csv { delimiter: b'\t', header });
    }

    #[test]
    fn errors_include_the_member_path() {
        let billing = TABLE.replace("PAY_PER_REQUEST", "BAD");
        for (table, members, text) in [
            (
                billing.as_str(),
                r#","InputFormat":"ION""#,
                "Value 'BAD' at 'tableCreationParameters.billingMode'",
            ),
            (TABLE, "", "Value null at 'inputFormat'"),
            (
                TABLE,
                r#","InputFormat":"CSV","InputFormatOptions":{"Csv":{"Delimiter":"ab"}}"#,
                "Value 'ab' at 'inputFormatOptions.csv.delimiter'",
            ),
        ] {
            let found = parse(table, members).unwrap_err();
            assert!(found.starts_with(&format!("1 validation error detected: {text}")), "{members}: {found}");
        }
    }
}
