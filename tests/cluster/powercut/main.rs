//! Power-cut test of a real node. `run.sh` runs it in private namespaces.
//!
//! `powercut NAME DIRECTORY` records a workload, cuts it at random points, starts the node on each resulting disk, and
//! verifies every write acknowledged before the cut. The last line is `N kept, M lost`.
//!
//! With the NAME `runs`, the table has sorted runs, and the node is first plain and then encrypted.

mod recording;
mod runs;
mod stack;
mod workload;

use evenkeel_cluster_tests::{Dev, Exit, Random};
use recording::Recording;
use runs::{Preloaded, run_count};
use stack::{Mounted, Recorder};
use std::error::Error;
use std::fs::{self, File, OpenOptions};
use std::path::Path;
use std::process::Command;
use workload::{Acknowledged, MARK, TABLE, count_in};

const CUTS: usize = 40;
/// Fewer, because each copies and scans a large table.
const CUTS_WITH_RUNS: usize = 20;
/// One single-core node, with so little memory that it flushes during the recording.
const NODE: [&str; 6] = ["--nodes", "1", "--cores-per-node", "1", "--memory-mib", "48"];

type Failure = Box<dyn Error>;

/// Why a cut counts as lost.
#[derive(Debug, thiserror::Error)]
enum Loss {
    /// The image cannot be mounted or unmounted.
    #[error(transparent)]
    Mount(#[from] std::io::Error),
    #[error("the node did not start: {}: {}", .0.status, .0.logged)]
    Exited(Exit),
    #[error("the node did not become ready")]
    NotReady,
    /// An acknowledged write is missing, stale, torn or unreadable.
    #[error("{0}")]
    Write(String),
    /// Items from before the recording are missing or unreadable.
    #[error("{0}")]
    Preloaded(String),
}

#[derive(Default)]
struct Counts {
    kept: usize,
    lost: usize,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Failure> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [name, directory] = &arguments[..] else { return Err("powercut NAME DIRECTORY".into()) };
    let mut counts = Counts::default();
    // With files preallocated as in production, and sparse as in `dev`.
    let mut setups = [(&["--preallocate"][..], None), (&[], None)];
    if name == "runs" {
        setups[1].0 = &["--preallocate", "--encrypt"];
        for (flags, preloaded) in &mut setups {
            *preloaded = Some(Preloaded::new(directory, flags).await?);
        }
    }
    for mut random in seeds()? {
        for (flags, preloaded) in &setups {
            let directory = tempfile::tempdir_in(directory)?;
            let acknowledged = record(directory.path(), flags, preloaded.as_ref(), &mut random).await?;
            cut(name, directory.path(), &acknowledged, preloaded.as_ref(), &mut random, &mut counts).await?;
        }
    }
    println!("{} kept, {} lost", counts.kept, counts.lost);
    Ok(())
}

/// A sequence for each seed of `EVENKEEL_SEEDS=A..B`, or one.
fn seeds() -> Result<Vec<Random>, Failure> {
    let Ok(range) = std::env::var("EVENKEEL_SEEDS") else { return Ok(vec![Random::from_environment()]) };
    let (first, end) = range.split_once("..").ok_or("EVENKEEL_SEEDS is a range A..B")?;
    Ok((first.parse::<u64>()?..end.parse()?)
        .map(|seed| {
            println!("seed={seed}");
            Random::from_seed(seed)
        })
        .collect())
}

/// Records the workload; what is left is the recording in `directory`.
async fn record(
    directory: &Path,
    flags: &[&str],
    preloaded: Option<&Preloaded>,
    random: &mut Random,
) -> Result<Acknowledged, Failure> {
    let recorder = Recorder::start(directory)?;
    let mounted = Mounted::new(&recorder.export, &directory.join("recorded"), true)?;
    let root = directory.join("recorded");
    if let Some(preloaded) = preloaded {
        copy(preloaded.directory.path(), &root.join("data"), "never")?;
        stack::run("sync", &["--file-system", &root.to_string_lossy()])?;
    }
    let dev =
        Dev::try_start(&root.join("data"), &[&NODE, flags].concat()).map_err(|exit| format!("{exit:?}"))?;
    if preloaded.is_none() {
        dev.http().await.create_table(TABLE, &[("pk", "S")]).await;
    }
    let acknowledged = workload::write(&dev, &root.join("marker"), random).await?;
    dev.kill();
    mounted.unmount()?;
    recorder.stop()?;
    Ok(acknowledged)
}

/// Cuts the power at random points after the first marker.
async fn cut(
    name: &str,
    directory: &Path,
    acknowledged: &Acknowledged,
    preloaded: Option<&Preloaded>,
    random: &mut Random,
    counts: &mut Counts,
) -> Result<(), Failure> {
    let recording = Recording::open(&directory.join("recording"))?;
    let marks = recording.marked(MARK)?;
    let first = marks.first().ok_or("the marker was not recorded")?.0;
    let entries = recording.len();
    println!(
        "{} acknowledgements, {} marks, {entries} recorded writes and flushes",
        acknowledged.len(),
        marks.len()
    );
    let cut_count = if preloaded.is_some() { CUTS_WITH_RUNS } else { CUTS };
    let mut cuts: Vec<usize> =
        (0..cut_count).map(|_| first + 1 + random.below((entries - first) as u64) as usize).collect();
    cuts.sort_unstable();
    let [flushed, image] = ["flushed", "cut"].map(|name| directory.join(name));
    fs::remove_file(directory.join("export"))?;
    let disk = OpenOptions::new().create_new(true).read(true).write(true).open(&flushed)?;
    disk.set_len(fs::metadata(directory.join("disk"))?.len())?;
    let (mut replayed, mut without_runs) = (0, 0);
    for at in cuts {
        let durable = recording.flushed(at);
        recording.replay(replayed..durable, &disk)?;
        replayed = durable;
        copy(&flushed, &image, "always")?;
        let fates = recording.tear(durable..at, &File::options().write(true).open(&image)?, random)?;
        let promised =
            marks.iter().take_while(|(index, _)| *index < at).last().map_or(0, |(_, block)| count_in(block));
        let found = find(&image, &directory.join("found"), acknowledged, promised, preloaded).await;
        without_runs += usize::from(matches!(found, Ok(Some(0))));
        let logged = match &found {
            Ok(None) => "all found".to_owned(),
            Ok(Some(runs)) => format!("all found, {runs} runs"),
            Err(fault) => format!("LOST: {fault}"),
        };
        println!("{name}: cut behind {at}, {promised} acknowledged, {fates:?}: {logged}");
        match found {
            Ok(_) => counts.kept += 1,
            Err(_) => counts.lost += 1,
        }
        // The control only has to show that a loss is noticed, and a node that hangs costs minutes.
        if name == "unflushed" && matches!(found, Err(Loss::Write(_) | Loss::NotReady)) {
            break;
        }
    }
    // A completed fold may leave none for a while.
    if without_runs > cut_count / 2 {
        return Err(format!("{without_runs} of {cut_count} cuts had no sorted runs").into());
    }
    Ok(())
}

/// Copies a file or a directory. `sparse` is when zeros become holes.
fn copy(from: &Path, to: &Path, sparse: &str) -> Result<(), Failure> {
    let status = Command::new("cp").args(["--archive", "--sparse", sparse]).args([from, to]).status()?;
    if status.success() { Ok(()) } else { Err(format!("cp: {status}").into()) }
}

/// Starts the node on a disk image and verifies the acknowledged writes. Returns the runs of a preloaded table.
async fn find(
    image: &Path,
    at: &Path,
    acknowledged: &Acknowledged,
    promised: usize,
    preloaded: Option<&Preloaded>,
) -> Result<Option<u64>, Loss> {
    let mounted = Mounted::new(image, at, false)?;
    let dev = std::panic::catch_unwind(|| Dev::try_start(&at.join("data"), &NODE));
    let found = match dev {
        Err(_) => Err(Loss::NotReady),
        Ok(Ok(dev)) => {
            // Counted first, because reads may cause a fold.
            let runs = preloaded.map(|_| run_count(&dev));
            let mut found = acknowledged.verify(promised, &dev).await.map_err(Loss::Write);
            if let Some(preloaded) = preloaded {
                found = found.and(preloaded.verify(&dev).await.map_err(Loss::Preloaded));
            }
            dev.kill();
            found.map(|()| runs)
        }
        Ok(Err(exit)) => Err(Loss::Exited(exit)),
    };
    mounted.unmount()?;
    found
}
