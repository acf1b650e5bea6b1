//! Exports as DynamoDB writes them to S3, in a folder.

use crate::data::display::decode;
use crate::error::{CommandError, Context};
use evenkeel_dynamodb::ArnKind;
use evenkeel_dynamodb::reply::{table_arn, table_uuid};
use evenkeel_dynamodb::request::ExportFormat;
use evenkeel_model::JobId;
use evenkeel_model::catalogue::TableRow;
use evenkeel_process::system::{now_ms, random};
use evenkeel_transfer::export::{Export, ExportInfo, ExportLocation, File};
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// A placeholder for ARNs; tables have no region.
const REGION: &str = "us-east-1";

pub struct Folder {
    root: PathBuf,
    /// This export's directory.
    place: PathBuf,
    export: Export<fn() -> u64>,
    info: ExportInfo,
}

impl Folder {
    /// Begins an export of a table in this folder, which is made if need be.
    ///
    /// # Errors
    /// The first file cannot be written.
    pub fn begin(root: &Path, table: &TableRow) -> Result<Folder, CommandError> {
        let id = JobId { ms: now_ms(), random: random() as u32 };
        let place = ExportLocation { prefix: None, id, is_incremental: false };
        let summary = root.join(place.summary());
        let (export, started) = Export::begin(place, ExportFormat::Json, random as fn() -> u64);
        let info = ExportInfo {
            export_arn: ArnKind::Export.arn(REGION, &table.name, id),
            started_ms: id.ms,
            table_arn: table_arn(REGION, &table.name),
            table_id: table_uuid(table),
            time_ms: id.ms,
            ..ExportInfo::default()
        };
        let place = summary.parent().unwrap_or(root).to_owned();
        write(root, &started)?;
        Ok(Folder { root: root.to_owned(), place, export, info })
    }

    /// Adds a stored item.
    ///
    /// # Errors
    /// It is malformed, or a file cannot be written.
    pub fn add(&mut self, item: &[u8]) -> Result<(), CommandError> {
        match self.export.add_item(&decode(item)?) {
            Some(full) => write(&self.root, &full),
            None => Ok(()),
        }
    }

    /// Writes the remaining files, which mark the export complete, and returns its path.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn finish(self) -> Result<PathBuf, CommandError> {
        let info = ExportInfo { ended_ms: now_ms(), ..self.info };
        self.export.finish(&info).iter().try_for_each(|file| write(&self.root, file))?;
        Ok(self.place)
    }
}

fn write(root: &Path, file: &File) -> Result<(), CommandError> {
    let path = root.join(&file.name);
    let write = || -> io::Result<()> {
        fs::create_dir_all(path.parent().unwrap_or(root))?;
        let mut written = fs::File::create(&path)?;
        written.write_all(&file.content)?;
        written.sync_all()
    };
    write().context(path.display())
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::{AttributeValue, KeyAttribute, KeySchema, KeyType, TableId, encode_item};
    use evenkeel_transfer::input::Source;

    #[test]
    fn a_complete_folder_export_can_be_imported() {
        let partition = KeyAttribute { name: "name".to_owned(), key_type: KeyType::S };
        let table = TableRow::new(TableId(7), "ships", KeySchema { partition, sort: None });
        let directory = tempfile::tempdir().unwrap();
        let mut folder = Folder::begin(directory.path(), &table).unwrap();
        let item = encode_item(&[("name", AttributeValue::S("Meteor".to_owned()))].into_iter().collect());
        folder.add(&item).unwrap();
        let has = |place: &Path, name: &str| place.join(name).exists();
        assert!(has(&folder.place, "_started") && !has(&folder.place, "manifest-summary.json"));
        let place = folder.finish().unwrap();
        assert!(has(&place, "manifest-summary.json"));
        let files = Source::named(place.to_str().unwrap(), &mut |warning| panic!("{warning}")).unwrap();
        assert_eq!(files.len(), 1);
        assert!(files[0].name().ends_with(".json.gz"), "{}", files[0].name());
    }
}
