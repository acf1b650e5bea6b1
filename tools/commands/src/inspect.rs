//! `evenkeel inspect`: shows and verifies a stopped node's files, read-only.
//!
//! Accepts the directory of `evenkeel dev`, a node or a shard. Exit status 0 means that everything inspected is intact;
//! `--verify` covers all live data.

mod disk;

use crate::encryption::RootKeyOptions;
use crate::error::{CommandError, Context, SETUP, failure};
use crate::output::{self, Output};
use crate::signals::waiting_runtime;
use clap::Args;
use evenkeel_host::BLOCK_BYTES;
use evenkeel_keys::RootKey;
use evenkeel_model::cold::{IndirectSort, SortedMap, SortedSet};
use evenkeel_node::config::DataDirectories;
use evenkeel_storage::DataKeys;
use evenkeel_storage::engine::inspect::{Inspection, Progress, inspect};
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::{Value, json};
use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};
use std::time::Instant;

pub use disk::{LocalRuntime, ReadOnlyDisk};

const LOCK: &str = "LOCK";
const SHARD_PREFIX: &str = "shard-";
const NODE_PREFIX: &str = "node-";
const DATA: &str = "data";

#[derive(Args, Clone, Debug)]
pub struct InspectArguments {
    /// Data directory of `evenkeel dev`, a node or a shard. Repeat for several drives.
    #[arg(long, value_name = "DIR", required = true)]
    data: Vec<PathBuf>,
    /// Also read and verify every page of every tree.
    #[arg(long)]
    verify: bool,
    /// Only this partition.
    #[arg(long, value_name = "NUMBER")]
    partition: Option<u64>,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t = Output::Table)]
    output: Output,
    #[command(flatten)]
    root_key: RootKeyOptions,
}

/// Tolerated for an unused drive of a node that has several.
#[derive(Debug, thiserror::Error)]
#[error("{} holds no node data; give the directory of `evenkeel dev`, of a node, or of a shard", .0.display())]
struct NoData(PathBuf);

/// Inspects every shard under the directory.
pub fn run(arguments: &InspectArguments) -> Result<(), CommandError> {
    let shards = all_shards(&arguments.data)?;
    let mut faults = 0;
    let mut found = Vec::new();
    let keys = keys_of(&shards, arguments.root_key.root_key()?.as_ref())?;
    for (shard, keys) in shards.into_iter().zip(keys) {
        let inspection = inspect_shard(&shard, keys, arguments.verify)?;
        faults += inspection.faults.len();
        match arguments.output {
            Output::Table => output::print(&shown(&shard, &inspection, arguments))?,
            Output::Json => found.push(as_json(&shard, &inspection, arguments)),
        }
    }
    if arguments.output == Output::Json {
        output::print_json(&Value::Array(found))?;
    }
    match faults {
        0 => Ok(()),
        faults => Err(failure!(
            "{faults} problems found in {}",
            arguments.data.iter().cloned().collect::<DataDirectories>()
        )),
    }
}

/// The directories of shards on several drives, of which some may be unused.
pub(crate) fn all_shards(drives: &[PathBuf]) -> Result<Vec<PathBuf>, CommandError> {
    for drive in evenkeel_node::omitted_drives(drives) {
        output::eprint(format_args!("warning: {drive}; add that drive with --data, unless it is lost"));
    }
    let mut found = Vec::new();
    for data in drives {
        match shards(data) {
            Err(error) if error.is::<NoData>() && drives.len() > 1 && data.join("store.toml").exists() => {}
            shards => found.extend(shards?),
        }
    }
    Ok(found)
}

/// The data keys of each shard that is encrypted.
pub(crate) fn keys_of(
    shards: &[PathBuf],
    root: Option<&RootKey>,
) -> Result<Vec<Option<DataKeys>>, CommandError> {
    let drive_of = |shard: &PathBuf| match shard.parent().filter(|drive| drive.join("store.toml").exists()) {
        Some(drive) => drive.to_owned(),
        None => shard.join(".."),
    };
    let drives: SortedSet<PathBuf> = shards.iter().map(drive_of).collect();
    let mut keys = SortedMap::new();
    for drive in &drives {
        let searched: Vec<PathBuf> = [drive].into_iter().chain(&drives).cloned().collect();
        keys.insert(drive.clone(), evenkeel_node::read_keys(&searched, root)?);
    }
    Ok(shards.iter().map(|shard| keys[&drive_of(shard)].clone()).collect())
}

/// The directories of shards at or below a directory, in order.
fn shards(data: &Path) -> Result<Vec<PathBuf>, CommandError> {
    if data.join(LOCK).exists() && data.join("wal").is_dir() {
        return Ok(vec![data.to_owned()]);
    }
    let mut found = subdirs(data, SHARD_PREFIX)?;
    found.extend(subdirs(&data.join(DATA), SHARD_PREFIX).unwrap_or_default());
    for node in subdirs(data, NODE_PREFIX)? {
        found.extend(subdirs(&node.join(DATA), SHARD_PREFIX).unwrap_or_default());
    }
    if found.is_empty() {
        return Err(NoData(data.to_owned()).into());
    }
    Ok(found)
}

fn subdirs(directory: &Path, prefix: &str) -> Result<Vec<PathBuf>, CommandError> {
    let failed = |source| failure!("{}: {source}", directory.display());
    let mut found = Vec::new();
    for entry in std::fs::read_dir(directory).map_err(failed)? {
        let path = entry.map_err(failed)?.path();
        let named = path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(prefix));
        if named && path.is_dir() {
            found.push(path);
        }
    }
    found.sort_indirect();
    Ok(found)
}

fn inspect_shard(shard: &Path, keys: Option<DataKeys>, verify: bool) -> Result<Inspection, CommandError> {
    let _lock = lock(shard)?;
    let bar = progress_bar(shard);
    let runtime = waiting_runtime().context(SETUP)?;
    let work = inspect(ReadOnlyDisk::new(shard), LocalRuntime(Instant::now()), keys, verify, |progress| {
        match progress {
            Progress::Pages(partition, bytes) => {
                bar.set_message(format!("partition {partition}, {} MiB of pages", bytes >> 20));
            }
            Progress::Log => bar.set_message("log"),
        }
    });
    let found = evenkeel_tasks::block_on_local(&runtime, work);
    bar.finish_and_clear();
    found.context(shard.display())
}

/// Locks the shard against nodes. Fails if one is running.
pub(crate) fn lock(shard: &Path) -> Result<File, CommandError> {
    let path = shard.join(LOCK);
    let failed = |source| failure!("{}: {source}", path.display());
    let file = File::open(&path).map_err(failed)?;
    match file.try_lock_shared() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => {
            Err(failure!("{} is in use by a running node; stop it first", shard.display()))
        }
        Err(TryLockError::Error(source)) => Err(failed(source)),
    }
}

/// Shown on a terminal only.
fn progress_bar(shard: &Path) -> ProgressBar {
    let bar = ProgressBar::new_spinner().with_prefix(shard.display().to_string());
    bar.with_style(ProgressStyle::with_template("{spinner} {prefix}: {msg}").expect("the template is right"))
}

fn shown(shard: &Path, found: &Inspection, arguments: &InspectArguments) -> String {
    let mut lines = vec![shard.display().to_string()];
    if let Some((cluster, node, number)) = &found.owner {
        lines.push(format!("  owner      cluster {cluster}, node {node}, shard {number}"));
    }
    let mib = |blocks: u64| (blocks * BLOCK_BYTES as u64) as f64 / f64::from(1 << 20);
    lines.push(format!(
        "  pages      checkpoint {}, {:.1} MiB: {:.1} in use, {:.1} free, manifest {:.1}",
        found.checkpoint,
        mib(found.blocks_total),
        mib(found.space.used_blocks),
        mib(found.space.free_blocks),
        mib(found.manifest_blocks),
    ));
    if let Some(log) = &found.log {
        lines.push(format!(
            "  WAL        {} segments of {} bytes ({} more are free), {} frames, {} entries, {} bytes",
            found.segments.len(),
            found.segment_bytes,
            found.segments_free,
            log.frames,
            log.entries,
            log.bytes,
        ));
        let segments = found.segments.iter();
        lines.extend(segments.map(|(file, sequence)| format!("    segment {sequence} in {file}")));
        if let Some(cut) = &log.torn_tail {
            let (file, offset) = (&cut.file, cut.offset);
            lines.push(format!(
                "    unacknowledged tail from {file} at offset {offset}, truncated at the next start"
            ));
        }
    }
    lines.extend(
        partitions(found, arguments).iter().map(|partition| format!("  partition  {}", line(partition))),
    );
    lines.extend(found.faults.iter().map(|fault| format!("  FAULT      {fault}")));
    if found.faults.is_empty() {
        let whole =
            if arguments.verify { "  verified" } else { "  no problems found; --verify checks every page" };
        lines.push(whole.to_owned());
    }
    lines.join("\n") + "\n"
}

fn line(partition: &Value) -> String {
    let fields = partition.as_object().expect("made as an object");
    let shown = fields.iter().map(|(name, value)| {
        let value = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        format!("{name}={value}")
    });
    shown.collect::<Vec<_>>().join("  ")
}

/// Each partition's state, from the manifest, its tree and the WAL tail.
fn partitions(found: &Inspection, arguments: &InspectArguments) -> Vec<Value> {
    let wanted = |id: u64| arguments.partition.is_none_or(|only| only == id);
    let replayed = found.log.iter().flat_map(|log| &log.partitions);
    let mut rows = Vec::new();
    for partition in replayed.filter(|partition| wanted(partition.id.0)) {
        let in_tree = found.manifest.iter().find(|(listed, _)| listed.id == partition.id);
        let mut row = json!({
            "partition": partition.id.0,
            "generation": partition.generation.0,
            "applied": partition.applied.slot.0,
            "last": partition.last_slot.0,
            "ballot": format!("{}.{}", partition.promised.round, partition.promised.replica),
        });
        let fields = row.as_object_mut().expect("made as an object above");
        if let Some((listed, walked)) = in_tree {
            fields.insert("checkpoint".to_owned(), json!(listed.applied.0));
            let root = listed.root.as_ref();
            fields.insert("root_offset".to_owned(), json!(root.map(|root| root.page.extent.offset())));
            let counts = root.map(|root| root.counts()).unwrap_or_default();
            fields.insert("tree_items".to_owned(), json!(counts.items));
            fields.insert("tree_bytes".to_owned(), json!(counts.bytes));
            let hash = root.map_or(Some(0), |root| root.content_hash());
            fields.insert("content".to_owned(), json!(hash.map(|hash| format!("{hash:032x}"))));
            if arguments.verify {
                fields.insert("leaves".to_owned(), json!(walked.leaves));
                fields.insert("inner_pages".to_owned(), json!(walked.inner_pages));
                fields.insert("page_bytes".to_owned(), json!(walked.bytes));
            }
        }
        rows.push(row);
    }
    rows
}

fn as_json(shard: &Path, found: &Inspection, arguments: &InspectArguments) -> Value {
    let owner = found.owner.as_ref().map(
        |(cluster, node, number)| json!({ "cluster": cluster.to_string(), "node": node.0, "shard": number }),
    );
    let log = found.log.as_ref().map(|log| {
        json!({
            "segment_bytes": found.segment_bytes,
            "segments": found.segments.iter().map(|(file, sequence)| json!({ "segment": sequence, "file": file.to_string() })).collect::<Vec<_>>(),
            "segments_free": found.segments_free,
            "frames": log.frames,
            "entries": log.entries,
            "bytes": log.bytes,
            "cut": log.torn_tail.as_ref().map(|cut| json!({ "file": cut.file.to_string(), "offset": cut.offset })),
        })
    });
    json!({
        "shard": shard.display().to_string(),
        "owner": owner,
        "pages": {
            "flip": found.checkpoint,
            "blocks": found.blocks_total,
            "blocks_used": found.space.used_blocks,
            "blocks_free": found.space.free_blocks,
            "superblock_offsets": found.superblock_offsets,
            "catalogue_offsets": found.manifest_offsets,
            "catalogue_blocks": found.manifest_blocks,
        },
        "log": log,
        "partitions": partitions(found, arguments),
        "verified": arguments.verify && found.faults.is_empty(),
        "faults": found.faults,
    })
}
