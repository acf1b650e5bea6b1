//! The objects that an import reads, and what the manifests of exports state about them.

use crate::transfers::export::{bucket_failure, failure};
use evenkeel_dynamodb::reply::Failure;
use evenkeel_host::{ObjectError, ObjectInfo, Objects};
use evenkeel_transfer::input::manifest::{self, DataFile, FILES, NAMES, STARTED};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum files per import, as in DynamoDB.
const FILES_MAX: usize = 50_000;

/// What lies under a prefix.
#[derive(Default)]
pub struct Files {
    /// The files with items, by name: their lengths, and what a manifest states about them.
    pub data: BTreeMap<String, (u64, DataFile)>,
    /// What is wrong with exports: damaged manifests, and missing or unlisted files.
    pub faults: Vec<String>,
}

impl Files {
    /// Lists a prefix, and reads the manifests of the exports that it covers or lies in.
    ///
    /// # Errors
    /// The bucket cannot be read, has too many files, or has files but none under the prefix.
    pub async fn find(bucket: &impl Objects, prefix: &str) -> Result<Files, Failure> {
        let mut files = Files::default();
        // The usual prefix is the folder `data` of an export, whose manifests lie beside it.
        let around = format!("/{prefix}/").rfind("/data/").map(|at| prefix[..at].to_owned());
        let mut exports = BTreeSet::from_iter(around);
        for ObjectInfo { name, bytes, .. } in list(bucket, prefix).await? {
            let (folder, base) = name.split_at(name.rfind('/').map_or(0, |at| at + 1));
            if base == FILES {
                exports.insert(folder.to_owned());
            } else if base != STARTED && !NAMES.contains(&base) && !base.ends_with(".md5") {
                files.data.insert(name, (bytes, DataFile::default()));
            }
        }
        let mut is_export = false;
        for export in exports {
            let contents = read_manifests(bucket, &export).await;
            is_export |= contents.as_ref().is_ok_and(|contents| contents.iter().any(Option::is_some))
                && format!("{export}data/").starts_with(prefix);
            match contents.map(|contents| manifest::parse(&contents)) {
                Ok(Ok(listed)) => files.check_export(listed, &export, prefix),
                Ok(Err(error)) => files.faults.push(format!("{export}: {error}")),
                // Permissions may cover the prefix only.
                Err(error @ ObjectError::Refused(_)) if !export.starts_with(prefix) => {
                    tracing::warn!(prefix, "the import is not checked against a manifest: {error}");
                }
                Err(error) => return Err(bucket_failure(error)),
            }
        }
        // An empty bucket or export makes an empty table. A prefix that matches none of the files is likely a typo.
        let is_unmatched =
            files.data.is_empty() && files.faults.is_empty() && !is_export && !prefix.is_empty();
        if is_unmatched && !is_empty(bucket).await {
            let text = format!("The bucket has no non-empty files whose names begin with '{prefix}'");
            return Err(failure("S3NoSuchKey", text));
        }
        Ok(files)
    }

    /// Compares the objects of an export with the lines of its manifest, if it has one.
    fn check_export(&mut self, listed: Vec<DataFile>, export: &str, prefix: &str) {
        if listed.is_empty() {
            return;
        }
        listed.into_iter().for_each(|file| self.expect(file, export, prefix));
        let folder = format!("{export}data/");
        let inside = self.data.range(folder.clone()..).take_while(|(name, _)| name.starts_with(&folder));
        for (name, _) in inside.filter(|(_, (_, stated))| *stated == DataFile::default()) {
            self.faults.push(format!("{name}: not listed in {FILES}; remove the file or the manifest"));
        }
    }

    /// Matches a line of an export's manifest with its object. The export may have been copied to another prefix.
    fn expect(&mut self, file: DataFile, export: &str, prefix: &str) {
        let parent = export.trim_end_matches('/').rfind('/').map_or("", |at| &export[..=at]);
        // Incremental exports share one folder.
        let is_incremental = file.data_file_s3_key.rsplit('/').nth(2) == Some("AWSDynamoDB");
        let data = format!("{}data/", if is_incremental { parent } else { export });
        let paths = [&data, export].map(|folder| file.names().map(|name| format!("{folder}{name}")));
        let paths = paths.as_flattened();
        let found = paths.iter().find(|path| self.data.contains_key(*path));
        if let Some((_, stated)) = found.and_then(|path| self.data.get_mut(path)) {
            *stated = file;
        } else if paths[0].starts_with(prefix) && file.item_count != Some(0) {
            self.faults.push(format!(
                "{}: listed in {FILES}, but missing or empty; copy the export again",
                paths[0]
            ));
        }
    }
}

/// Whether a bucket is known to hold no data. Permissions may not allow listing it.
async fn is_empty(bucket: &impl Objects) -> bool {
    bucket.list("", "").await.is_ok_and(|page| !page.more && page.objects.iter().all(|file| file.bytes == 0))
}

async fn read_manifests(bucket: &impl Objects, export: &str) -> Result<[Option<Vec<u8>>; 4], ObjectError> {
    let mut contents = [const { None }; 4];
    for (content, name) in contents.iter_mut().zip(NAMES) {
        match bucket.get(&format!("{export}{name}")).await {
            Ok(bytes) => *content = Some(bytes.into()),
            Err(ObjectError::Absent(_)) if name == FILES => break,
            Err(ObjectError::Absent(_)) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(contents)
}

/// The objects under a prefix. Empty ones are left out, unless they are manifests.
async fn list(bucket: &impl Objects, prefix: &str) -> Result<Vec<ObjectInfo>, Failure> {
    let folder = prefix.rsplit_once('/').map_or(String::new(), |(folder, _)| format!("{folder}/"));
    let (mut files, mut after) = (Vec::new(), String::new());
    loop {
        let listed = bucket.list(&folder, &after).await.map_err(bucket_failure)?;
        let last = listed.objects.last().map(|last| last.name.clone());
        files.extend(
            listed.objects.into_iter().filter(|file| {
                (file.bytes > 0 || file.name.ends_with(FILES)) && file.name.starts_with(prefix)
            }),
        );
        if files.len() > FILES_MAX {
            let text = format!("More than {FILES_MAX} files have names that begin with '{prefix}'");
            return Err(failure("TooManyFiles", text));
        }
        // Names are sorted, so stop at the first one past the prefix.
        let is_inside = |last: &String| last.as_str() < prefix || last.starts_with(prefix);
        match last.filter(|last| listed.more && is_inside(last)) {
            Some(last) => after = last,
            None => return Ok(files),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_the_manifest_does_not_list_is_a_fault() {
        let names = ["e/data/a.json.gz", "e/data/b.json.gz", "f/c.json"];
        let data = names.map(|name| (name.to_owned(), (1, DataFile::default()))).into();
        let (mut files, mut listed) = (Files { data, faults: Vec::new() }, DataFile::default());
        listed.data_file_s3_key = "AWSDynamoDB/1/data/a.json.gz".to_owned();
        files.check_export(vec![listed], "e/", "");
        assert!(matches!(&files.faults[..], [fault] if fault.starts_with("e/data/b.json.gz: not listed")));
    }
}
