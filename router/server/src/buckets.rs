//! Checks the buckets of imports and exports, which share the archive's credentials and must stay out of it.

use crate::archive::Archive;
use std::path::{Component, Path, PathBuf};

/// Why such a request is denied.
pub const ARCHIVE_DENIED: &str =
    "imports and exports cannot access the archive; use another bucket or prefix";

/// Whether a bucket contains the archive, or any of these keys or key prefixes leads into it.
pub async fn reaches_archive(archive: &Archive, bucket: &str, keys: Vec<String>) -> bool {
    let section = &archive.shared.section;
    let Some(bucket) = section.bucket(bucket) else { return false };
    let url = section.url.clone();
    let cluster = archive.cluster.to_string();
    // A network file system may hang.
    evenkeel_tasks::spawn_blocking(move || overlaps(&url, &cluster, &bucket.url, &keys)).await.unwrap_or(true)
}

/// Whether a bucket is a directory that does not exist. A listing does not distinguish that from an empty one.
pub async fn is_missing_directory(archive: &Archive, bucket: &str) -> bool {
    let Some(bucket) = archive.shared.section.bucket(bucket) else { return false };
    let is_missing = move || bucket.url.strip_prefix("file://").is_some_and(|path| !Path::new(path).is_dir());
    evenkeel_tasks::spawn_blocking(is_missing).await.unwrap_or(true)
}

fn overlaps(archive_url: &str, cluster: &str, bucket_url: &str, keys: &[String]) -> bool {
    let archive = resolve(archive_url);
    let bucket = resolve(bucket_url);
    // Clusters may share a store. Each keeps all its objects in a folder named by its id.
    let is_id = |name: &[u8]| name.len() == cluster.len() && name.iter().all(u8::is_ascii_hexdigit);
    let is_inside = |key: &String| match resolve(&format!("{bucket_url}/{key}")).strip_prefix(&archive) {
        // The operator has put the buckets beside the clusters' folders.
        Ok(rest) if bucket.starts_with(&archive) => {
            rest.iter().next().is_some_and(|folder| is_id(folder.as_encoded_bytes()))
        }
        Ok(_) => true,
        // Access point aliases and bind mounts cannot be resolved, but keep the folder's name.
        Err(_) => key.split(['/', '\\']).any(|folder| folder.eq_ignore_ascii_case(cluster)),
    };
    archive.starts_with(&bucket) || keys.iter().any(is_inside)
}

/// A URL without symbolic links, dot segments or repeated slashes. It is in lower case, because some stores ignore case.
fn resolve(url: &str) -> PathBuf {
    let directory = url.strip_prefix("file://");
    let mut path = PathBuf::new();
    for component in Path::new(directory.unwrap_or(url)).components() {
        match component {
            Component::ParentDir => _ = path.pop(),
            _ => path.push(component),
        }
        if directory.is_some() && path.is_symlink() {
            path = path.canonicalize().unwrap_or(path);
        }
    }
    path.into_os_string().to_ascii_lowercase().into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    const OWN: &str = "0123456789abcdef0123456789abcdef";
    const OTHER: &str = "ffffffffffffffffffffffffffffffff";

    fn is_denied(archive: &str, bucket: &str, key: &str) -> bool {
        let with_ids = |text: &str| text.replace("OWN", OWN).replace("OTHER", OTHER);
        overlaps(archive, OWN, &with_ids(bucket), &[with_ids(key)])
    }

    #[test]
    fn the_archives_bucket_is_denied_under_any_name() {
        for (archive, bucket, key, expected) in [
            ("s3://safe/db", "s3://safe", "exports/", true),
            ("s3://safe/", "s3://SAFE", "", true),
            ("s3://safe/db", "s3://alias", "db/OWN/t/", true),
            ("s3://safe/db", "s3://files", "../safe/db/", true),
            ("s3://safe", "s3://safe/OTHER", "", true),
            ("s3://safe/db", "s3://safe2", "db/OTHER/", false),
            ("s3://safe/db", "s3://safe/db2", "", false),
            ("s3://safe", "s3://safe/buckets/files", "", false),
            ("s3://safe/db/", "s3://safe/db/buckets/OWN/files", "exports/", false),
            ("s3://safe/db/", "s3://safe/db/buckets/OWN/files", "../../../OWN/", true),
        ] {
            assert_eq!(is_denied(archive, bucket, key), expected, "{archive} {bucket} {key}");
        }
    }

    #[test]
    fn links_into_a_directory_archive_are_denied() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        for folder in ["archive/inner", "files"] {
            std::fs::create_dir_all(path(folder)).unwrap();
        }
        symlink("archive", path("alias")).unwrap();
        symlink("../archive/inner", path("files/link")).unwrap();
        let url = |name| format!("file://{}", path(name).display());
        for archive in ["archive", "alias/", "files/..//archive/."].map(url) {
            for (bucket, key) in [("archive", ""), ("alias", ""), ("files", "link/new"), ("new", "../alias/")]
            {
                assert!(is_denied(&archive, &url(bucket), key), "{archive} {bucket} {key}");
            }
            assert!(!is_denied(&archive, &url("files"), "archive/"));
        }
    }
}
