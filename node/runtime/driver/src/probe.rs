//! Checks that need a running core: wake-up latency and disk sync latency.

use crate::{
    backend::IoBackend,
    caching::Caching,
    core::{CoreConfig, CoreError, run_core},
    device::DeviceQueue,
    diagnostics::{self, Finding},
    disk::SyncStrategy,
    files::{self, nearest_existing},
    limits::SELF_TEST_FILE_BYTES,
    reactor::Reactor,
    self_test::{self, Effort},
    system, wake,
};
use std::{io, os::unix::fs::MetadataExt, path::Path, rc::Rc, time::Duration};

const NAME: &str = "doctor";

/// Starts a core and measures wake-ups and writes on the disk that holds, or will hold, `directory`. Takes about a
/// second and leaves no files.
///
/// # Errors
/// The core could not be started.
pub fn probe_core(directory: &Path, backend: IoBackend) -> Result<Vec<Finding>, CoreError> {
    let directory = nearest_existing(directory).to_owned();
    let config = CoreConfig { backend, ..CoreConfig::new(NAME) };
    let core = run_core(config, move |core| async move {
        let reactor = core.reactor();
        measure(&reactor, &directory, Caching::choose(backend, &directory)).await
    })?;
    core.join()?.map_err(|error| CoreError::Start { name: NAME.to_owned(), reason: error.to_string() })
}

async fn measure(reactor: &Rc<Reactor>, directory: &Path, caching: Caching) -> io::Result<Vec<Finding>> {
    let wake_up = wake::self_test(reactor).await?;
    let mut found = vec![diagnostics::wake_ups(wake_up, &system::kernel_release())];
    match files::create_unnamed(directory, SELF_TEST_FILE_BYTES as u64, caching) {
        Ok(scratch) => match self_test::run(reactor, &reactor.file(scratch.into()), Effort::THOROUGH).await {
            Ok(test) => {
                let is_in_memory = system::is_memory_backed(directory);
                if is_in_memory || caching == Caching::Direct {
                    found.push(diagnostics::data_directory(directory, is_in_memory));
                }
                found.extend((caching == Caching::Buffered).then(|| diagnostics::buffered_io(directory)));
                let latency = match test.chosen {
                    SyncStrategy::Linked => test.linked,
                    SyncStrategy::Dsync => test.dsync,
                };
                let [median, tail] = [latency.p50_ns, latency.tail_ns].map(Duration::from_nanos);
                found.push(diagnostics::flushes(median, tail));
                let queue = DeviceQueue::of(directory.metadata()?.dev());
                found.push(diagnostics::queue_depth(queue.as_ref()));
            }
            Err(error) => found.push(diagnostics::unusable_directory(directory, &error)),
        },
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
            found.push(diagnostics::no_direct_io(directory, &error));
        }
        Err(error) => found.push(diagnostics::unusable_directory(directory, &error)),
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_probe_uses_the_data_disk_and_leaves_no_files() {
        // The default directory may be in memory, which is a finding of its own.
        let build = std::env::current_exe().unwrap();
        let directory = tempfile::tempdir_in(build.parent().unwrap()).unwrap();
        let found = probe_core(&directory.path().join("not/yet/there"), IoBackend::Auto).unwrap();
        let subjects: Vec<_> = found.iter().map(|finding| finding.subject).collect();
        assert_eq!(subjects, ["wake-ups", "data directory", "flushes", "queue depth"]);
        assert!(found[1].measured.starts_with(directory.path().to_str().unwrap()), "{found:?}");
        assert!(found.iter().all(|finding| !finding.is_fatal()), "{found:?}");
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
    }

    #[test]
    fn a_file_is_no_data_directory() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let found = probe_core(file.path(), IoBackend::Auto).unwrap();
        assert!(found[1].is_fatal() && found[1].subject == "data directory", "{found:?}");
    }

    #[test]
    fn a_missing_directory_resolves_to_its_nearest_ancestor() {
        assert_eq!(nearest_existing(Path::new("/proc/none/at/all")), Path::new("/proc"));
        assert_eq!(nearest_existing(Path::new("none/at/all")), Path::new("."));
        assert_eq!(nearest_existing(Path::new("/")), Path::new("/"));
    }
}
