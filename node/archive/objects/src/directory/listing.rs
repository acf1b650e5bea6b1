//! Lists a directory tree in name order, a page at a time, from any name on.
//!
//! A page visits only the directories that hold its names. The sorted entries of a directory that spans several pages
//! are cached while its change time stays the same, so a whole listing is linear and still sees every completed write.

use evenkeel_host::objects::NAMES_MAX;
use evenkeel_host::{ObjectInfo, ObjectListing};
use std::collections::VecDeque;
use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant, UNIX_EPOCH};

/// Most directories in the cache.
const CACHED_MAX: usize = 16;
/// Two changes this close may have the same timestamp.
const TICK: Duration = Duration::from_millis(20);
/// The same on file systems that store whole seconds.
const COARSE_TICK: Duration = Duration::from_secs(2);

/// Lists one tree.
#[derive(Default)]
pub struct Lister {
    /// Large directories in which a page ended, the oldest first.
    cache: Mutex<VecDeque<Arc<Entries>>>,
    #[cfg(test)]
    entries_read: std::sync::atomic::AtomicUsize,
}

/// Device, inode, and change time in seconds and nanoseconds.
type Version = (u64, u64, i64, i64);

/// The content of one directory.
struct Entries {
    version: Version,
    /// When this version was first seen.
    seen: Instant,
    /// Read at least one tick after that, so any later change has another version.
    is_settled: bool,
    /// Sorted. Those of directories end with `/`, which sorts them like the objects inside.
    names: Vec<String>,
}

/// Whether a file is an unfinished upload: `NAME#1`.
fn is_staging(name: &str) -> bool {
    name.split_once('#').is_some_and(|(_, rest)| !rest.is_empty() && rest.bytes().all(|b| b.is_ascii_digit()))
}

fn stored(name: String, metadata: &Metadata) -> io::Result<ObjectInfo> {
    let modified = metadata.modified()?.duration_since(UNIX_EPOCH).unwrap_or_default();
    Ok(ObjectInfo { name, bytes: metadata.len(), modified_ms: modified.as_millis() as u64 })
}

impl Lister {
    /// As [`evenkeel_host::Objects::list`].
    pub fn page(&self, root: &Path, folder: &str, after: &str) -> io::Result<ObjectListing> {
        let mut page = ObjectListing::default();
        self.visit(root, folder, after, &mut page)?;
        Ok(page)
    }

    fn visit(&self, root: &Path, folder: &str, after: &str, page: &mut ObjectListing) -> io::Result<()> {
        let start = match after.strip_prefix(folder) {
            Some(rest) => rest.split_inclusive('/').next().unwrap_or_default(),
            None if after < folder => "",
            None => return Ok(()),
        };
        let entries = match found(self.entries(&root.join(folder))) {
            // The folder has the name of an object.
            Err(error) if error.kind() == io::ErrorKind::NotADirectory && root.is_dir() => None,
            entries => entries?,
        };
        let Some(entries) = entries else { return Ok(()) };
        for entry in &entries.names[entries.names.partition_point(|name| name.as_str() < start)..] {
            let name = format!("{folder}{entry}");
            if name.ends_with('/') {
                // The root of a file system has one that only the superuser can read.
                if name != "lost+found/" {
                    self.visit(root, &name, after, page)?;
                }
            } else if name.as_str() > after
                && let Some(metadata) = found(fs::metadata(root.join(&name)))?.filter(Metadata::is_file)
            {
                page.more = page.objects.len() == NAMES_MAX;
                if !page.more {
                    page.objects.push(stored(name, &metadata)?);
                }
            }
            if page.more {
                self.keep(&entries);
                break;
            }
        }
        Ok(())
    }

    fn cache(&self) -> MutexGuard<'_, VecDeque<Arc<Entries>>> {
        self.cache.lock().expect("no holder of this lock can panic")
    }

    fn keep(&self, entries: &Arc<Entries>) {
        if entries.names.len() > NAMES_MAX {
            let mut cache = self.cache();
            if cache.len() == CACHED_MAX {
                cache.pop_front();
            }
            cache.push_back(Arc::clone(entries));
        }
    }

    /// Takes a directory's entries out of the cache, or reads them.
    fn entries(&self, path: &Path) -> io::Result<Arc<Entries>> {
        // Unlike `stat`, opening makes an NFS client revalidate its cached attributes.
        let metadata = File::open(path)?.metadata()?;
        let version = (metadata.dev(), metadata.ino(), metadata.ctime(), metadata.ctime_nsec());
        let cached = {
            let mut cache = self.cache();
            let is_same =
                |entries: &Arc<Entries>| (entries.version.0, entries.version.1) == (version.0, version.1);
            cache.iter().position(is_same).and_then(|index| cache.remove(index))
        };
        let seen = match cached.filter(|entries| entries.version == version) {
            Some(entries) if entries.is_settled => return Ok(entries),
            Some(entries) => entries.seen,
            None => Instant::now(),
        };
        let is_settled = seen.elapsed() >= if metadata.ctime_nsec() == 0 { COARSE_TICK } else { TICK };
        let mut names = Vec::new();
        for entry in fs::read_dir(path)? {
            let entry = entry?;
            let (Ok(name), Some(kind)) = (entry.file_name().into_string(), found(entry.file_type())?) else {
                continue;
            };
            if kind.is_dir() || kind.is_symlink() && entry.path().is_dir() {
                names.push(name + "/");
            } else if !is_staging(&name) {
                names.push(name);
            }
        }
        #[cfg(test)]
        self.entries_read.fetch_add(names.len(), std::sync::atomic::Ordering::Relaxed);
        names.sort_unstable();
        Ok(Arc::new(Entries { version, seen, is_settled, names }))
    }
}

/// `None` for a file that does not exist.
pub(crate) fn found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Creates the files, as links to one because that is quick.
    fn tree(names: &[String]) -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        let original = root.path().join("staged#1");
        fs::write(&original, b"").unwrap();
        for path in names.iter().map(|name| root.path().join(name)) {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::hard_link(&original, path).unwrap();
        }
        root
    }

    /// Lists one page, and ages the cache by a tick.
    fn page(lister: &Lister, root: &Path, after: &str) -> Vec<String> {
        let page = lister.page(root, "", after).unwrap();
        for entries in lister.cache().iter_mut() {
            Arc::get_mut(entries).unwrap().seen -= COARSE_TICK;
        }
        page.objects.into_iter().map(|object| object.name).collect()
    }

    #[test]
    fn a_listing_reads_each_entry_at_most_twice() {
        const COUNT: usize = 8 * NAMES_MAX;
        for per_folder in [COUNT, 70] {
            let names: Vec<String> = (0..COUNT).map(|n| format!("{:04}/{n:05}", n / per_folder)).collect();
            let root = tree(&names);
            let lister = Lister::default();
            let mut after = "";
            for expected in names.chunks(NAMES_MAX) {
                assert_eq!(page(&lister, root.path(), after), expected);
                after = expected.last().unwrap();
            }
            assert!(lister.cache().is_empty(), "a finished listing holds no memory");
            let read = lister.entries_read.into_inner();
            assert!(read <= 2 * COUNT + COUNT / NAMES_MAX, "{read} entries with {per_folder} per folder");
        }
    }

    #[test]
    fn a_cached_directory_shows_later_changes() {
        let names: Vec<String> = (0..NAMES_MAX + 2).map(|n| format!("{n:05}")).collect();
        let root = tree(&names);
        let lister = Lister::default();
        while !lister.cache().iter().any(|entries| entries.is_settled) {
            lister.page(root.path(), "", "").unwrap();
        }
        fs::write(root.path().join("new"), b"").unwrap();
        fs::remove_file(root.path().join("01000")).unwrap();
        assert_eq!(page(&lister, root.path(), "00999"), ["01001", "new"]);
    }

    #[test]
    fn a_listing_resumes_after_any_name() {
        let names = ["a-x", "a.b/c", "a/b-c", "a/b/c", "a/b0", "a0", "b/a/a"].map(String::from);
        let root = tree(&names);
        let lister = Lister::default();
        for after in names.iter().flat_map(|name| (0..=name.len()).map(|end| &name[..end])) {
            for folder in ["", "a/", "a/b/", "a0/", "b/", "c/"] {
                let listed = lister.page(root.path(), folder, after).unwrap().objects;
                let expected = names.iter().filter(|name| name.starts_with(folder) && name.as_str() > after);
                assert!(listed.iter().map(|object| &object.name).eq(expected), "{folder} after {after}");
            }
        }
    }
}
