//! The objects that an import reads.

use crate::transfers::export::{bucket_failure, failure};
use evenkeel_dynamodb::reply::Failure;
use evenkeel_host::{ObjectError, Objects};
use evenkeel_model::cold::IndirectSort;
use evenkeel_transfer::input::manifest::{FILES, STARTED};
use evenkeel_transfer::input::selection::{File, Kind, Listing, Selection, Storage, select};

/// Maximum files per import, as in DynamoDB.
const FILES_MAX: usize = 50_000;
/// A manifest is read into memory. That of the largest import has about half this size.
const MANIFEST_BYTES_MAX: u64 = 32 << 20;

/// The files to read under a prefix, and what is wrong with an export there.
///
/// # Errors
/// The bucket cannot be read, has too many files, or has files but none under the prefix.
pub async fn find(objects: &impl Objects, prefix: &str) -> Result<(Vec<File>, Vec<String>), Failure> {
    let Selection { mut files, mut faults, warnings, is_export } =
        select(&Bucket { objects, prefix }, prefix).await?;
    for warning in &warnings {
        tracing::warn!(prefix, "import: {warning}");
    }
    files.retain(|File { name, kind, .. }| {
        match kind {
            // The caller's permission may cover only the prefix.
            _ if !name.starts_with(prefix) => {
                faults.push(format!("{name}: listed in {FILES}, but outside the prefix"))
            }
            // The API has no warnings, so it reads doubtful files too, as DynamoDB does.
            Kind::Data | Kind::Other(_) | Kind::Hidden => return true,
            Kind::Backup if name == prefix => return true,
            Kind::Backup => tracing::warn!(prefix, "import: skipped {name}: it is a backup"),
            Kind::Unlisted => {
                faults.push(format!("{name}: not listed in {FILES}; remove the file or the manifest"))
            }
            Kind::Metadata => {}
        }
        false
    });
    files.sort_indirect_by(|left, right| left.name.cmp(&right.name));
    // An empty bucket or export makes an empty table. A prefix that matches none of the files is likely a typo.
    if files.is_empty() && faults.is_empty() && !is_export && !prefix.is_empty() && !is_empty(objects).await {
        let text = format!("The bucket has no non-empty files whose names begin with '{prefix}'");
        return Err(failure("S3NoSuchKey", text));
    }
    Ok((files, faults))
}

/// Whether a bucket is known to hold no data. Permissions may not allow listing it.
async fn is_empty(bucket: &impl Objects) -> bool {
    bucket.list("", "").await.is_ok_and(|page| !page.more && page.objects.iter().all(|file| file.bytes == 0))
}

struct Bucket<'a, O> {
    objects: &'a O,
    prefix: &'a str,
}

impl<O: Objects> Bucket<'_, O> {
    /// `None` if the object is absent or cannot be listed.
    async fn size_of(&self, name: &str) -> Option<u64> {
        let folder = &name[..name.rfind('/').map_or(0, |slash| slash + 1)];
        let before = &name[..name.floor_char_boundary(name.len().saturating_sub(1))];
        let listed = self.objects.list(folder, before).await.ok()?;
        listed.objects.iter().find(|object| object.name == name).map(|object| object.bytes)
    }

    /// The store may deny access outside the import's prefix, which then counts as empty.
    fn tolerate<T: Default>(&self, name: &str, error: ObjectError) -> Result<T, Failure> {
        if name.starts_with(self.prefix)
            || !matches!(error, ObjectError::Refused(_) | ObjectError::NoBucket(_))
        {
            return Err(bucket_failure(error));
        }
        tracing::warn!(prefix = self.prefix, "the import is not checked against a manifest: {error}");
        Ok(T::default())
    }
}

impl<O: Objects> Storage for Bucket<'_, O> {
    type Error = Failure;

    async fn list(&self, prefix: &str) -> Result<Listing, Failure> {
        let folder = prefix.rsplit_once('/').map_or(String::new(), |(folder, _)| format!("{folder}/"));
        let mut files = Listing::new();
        let mut after = String::new();
        loop {
            let listed = match self.objects.list(&folder, &after).await {
                Ok(listed) => listed,
                Err(error) => return self.tolerate(prefix, error),
            };
            let last = listed.objects.last().map(|last| last.name.clone());
            let is_needed = |name: &str, bytes| bytes > 0 || name.ends_with(FILES) || name.ends_with(STARTED);
            let found = listed.objects.into_iter().map(|file| (file.name, file.bytes));
            files.extend(found.filter(|(name, bytes)| name.starts_with(prefix) && is_needed(name, *bytes)));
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

    async fn read(&self, name: &str) -> Result<Option<Vec<u8>>, Failure> {
        if self.size_of(name).await.is_some_and(|bytes| bytes > MANIFEST_BYTES_MAX) {
            let text =
                format!("{name} has more than {MANIFEST_BYTES_MAX} bytes, so it is no manifest; remove it");
            return Err(failure("ManifestTooLarge", text));
        }
        match self.objects.get(name).await {
            Ok(bytes) => Ok(Some(bytes.into())),
            Err(ObjectError::Absent(_)) => Ok(None),
            Err(error) => self.tolerate(name, error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_objects::Store;

    #[tokio::test]
    async fn an_oversized_manifest_is_not_read() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::create_dir(directory.path().join("export")).unwrap();
        let manifest = std::fs::File::create(directory.path().join("export").join(FILES)).unwrap();
        manifest.set_len(MANIFEST_BYTES_MAX + 1).unwrap();
        let store = Store::directory(directory.path()).unwrap();
        let code = find(&store, "export/").await.err().map(|failure| failure.failure_code);
        assert_eq!(code, Some("ManifestTooLarge"));
    }
}
