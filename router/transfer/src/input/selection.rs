//! Chooses the files of an import under a folder or key prefix, and checks them against an export's manifests.
//!
//! DynamoDB writes `AWSDynamoDB/ID/manifest-files.json` beside a full export's `data` folder; all incremental exports
//! share `AWSDynamoDB/data`. Any of these folders can be given. Folder names here end with a slash.

use super::manifest::{self, DataFile, FILES, NAMES, STARTED, SUMMARY};
use super::names::{Siblings, Verdict, judge_folder};
use evenkeel_model::cold::{CollectByInsert, IndirectSort, SortedMap};
use std::collections::{BTreeMap, BTreeSet};

const EXPORTS: &str = "AWSDynamoDB";
/// dynamodump writes this beside a table's `data` folder.
const DUMP_SCHEMA: &str = "schema.json";

/// File sizes by name.
pub type Listing = BTreeMap<String, u64>;

/// A file system or a bucket.
pub trait Storage {
    type Error;

    fn list(&self, prefix: &str) -> impl Future<Output = Result<Listing, Self::Error>>;

    /// The content of a small file, if it exists.
    fn read(&self, name: &str) -> impl Future<Output = Result<Option<Vec<u8>>, Self::Error>>;
}

/// A file under the prefix, or one that a manifest there lists.
#[derive(Debug)]
pub struct File {
    pub name: String,
    pub bytes: u64,
    pub kind: Kind,
    /// What a manifest states about it.
    pub stated: DataFile,
}

/// What a file is, from the most to the least likely to hold items.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Data,
    /// Possibly items, but its name or place makes that doubtful, for this reason.
    Other(&'static str),
    /// It is in an export's data folder, but not in its manifest.
    Unlisted,
    /// Its path has a name that begins with a dot.
    Hidden,
    /// An editor's backup.
    Backup,
    /// No items: a marker, checksum, note, schema or uncommitted output.
    Metadata,
}

#[derive(Debug, Default)]
pub struct Selection {
    /// The files, with data in read order. An export's manifests are left out.
    pub files: Vec<File>,
    /// Why the import cannot be complete. If it would be wrong, there are no files.
    pub faults: Vec<String>,
    pub warnings: Vec<String>,
    /// Whether the prefix covers an export, which may be empty.
    pub is_export: bool,
}

/// Lists a prefix, and reads the manifests of the export that it covers or lies in.
///
/// # Errors
/// Those of the storage.
pub async fn select<S: Storage>(storage: &S, prefix: &str) -> Result<Selection, S::Error> {
    let mut listing = storage.list(prefix).await?;
    let mut selection = Selection::default();
    let exports = find_exports(storage, prefix, &listing).await?;
    let dumps: Vec<String> = listing
        .keys()
        .filter(|name| split(name).1 == DUMP_SCHEMA && has_data(&listing, split(name).0))
        .map(|name| split(name).0.to_owned())
        .collect();
    if exports.len() + dumps.len() > 1 {
        selection.faults.push(several(storage, prefix, exports.into_iter().chain(dumps).collect()).await?);
        return Ok(selection);
    }
    if let Some(export) = exports.first() {
        let mut manifests = [const { None }; 4];
        for (content, name) in manifests.iter_mut().zip(NAMES) {
            *content = storage.read(&format!("{export}{name}")).await?;
        }
        if manifests.iter().all(Option::is_none)
            && storage.read(&format!("{export}{STARTED}")).await?.is_some()
        {
            selection.faults.push(format!(
                "{export}: the export is unfinished: it has no {FILES}; wait for it, or copy all of it"
            ));
            return Ok(selection);
        }
        selection.add_export(storage, prefix, export, &manifests, &mut listing).await?;
    }
    selection.add_others(split(prefix).0, listing, !exports.is_empty(), dumps.first());
    Ok(selection)
}

/// Whether a file or folder of this name shows that the folder around it holds an export.
pub fn marks_export(name: &str) -> bool {
    [FILES, SUMMARY, STARTED, EXPORTS].contains(&name)
}

/// The folder and the last part of a name.
fn split(name: &str) -> (&str, &str) {
    name.split_at(name.rfind('/').map_or(0, |at| at + 1))
}

/// The parent of a folder, if the folder has this name.
fn parent_of<'a>(folder: &'a str, name: &str) -> Option<&'a str> {
    Some(split(folder.trim_end_matches('/'))).filter(|(_, last)| *last == name).map(|(parent, _)| parent)
}

fn parent(folder: &str) -> &str {
    split(folder.trim_end_matches('/')).0
}

fn has_data(listing: &Listing, folder: &str) -> bool {
    let data = format!("{folder}data/");
    listing.range(data.clone()..).next().is_some_and(|(name, _)| name.starts_with(&data))
}

fn exports_in(listing: &Listing) -> BTreeSet<String> {
    let folders = listing.keys().filter_map(|name| match split(name) {
        (folder, FILES | SUMMARY | STARTED) => Some(folder),
        (folder, _) => {
            parent_of(folder, "data").filter(|export| parent_of(parent(export), EXPORTS).is_some())
        }
    });
    folders.map(str::to_owned).collect_by_insert()
}

async fn find_exports<S: Storage>(
    storage: &S,
    prefix: &str,
    listing: &Listing,
) -> Result<BTreeSet<String>, S::Error> {
    let mut exports = exports_in(listing);
    let Some(above) = parent_of(prefix, "data").or(parent_of(split(prefix).0, "data")) else {
        return Ok(exports);
    };
    if parent_of(above, EXPORTS).is_some() {
        let around = storage.list(above).await?;
        exports.extend(exports_in(&around).into_iter().filter(|export| !has_data(&around, export)));
    }
    for name in [STARTED, SUMMARY, FILES] {
        if !exports.contains(above) && storage.read(&format!("{above}{name}")).await?.is_some() {
            exports.insert(above.to_owned());
        }
    }
    Ok(exports)
}

/// Merging exports would bring deleted items back.
async fn several<S: Storage>(storage: &S, prefix: &str, exports: Vec<String>) -> Result<String, S::Error> {
    const SHOWN_MAX: usize = 100;
    let mut lines = Vec::new();
    for export in exports.iter().take(SHOWN_MAX) {
        let (time, table, is_incremental) =
            manifest::describe(&storage.read(&format!("{export}{SUMMARY}")).await?.unwrap_or_default());
        let kind = if is_incremental { "  incremental" } else { "" };
        lines.push((time.clone(), format!("\n  {}  {table}  {time}{kind}", export.trim_end_matches('/'))));
    }
    lines.sort_indirect();
    let mut lines: String = lines.into_iter().map(|(_, line)| line).collect();
    if exports.len() > SHOWN_MAX {
        lines += &format!("\n  and {} more", exports.len() - SHOWN_MAX);
    }
    Ok(format!(
        "'{prefix}' holds several exports; choose one full export. `evenkeel import` can then apply that table's later \
         incremental exports, in this order:{lines}"
    ))
}

impl Selection {
    fn add(&mut self, (name, bytes): (String, u64), kind: Kind) {
        if bytes > 0 || kind == Kind::Data {
            self.files.push(File { name, bytes, kind, stated: DataFile::default() });
        }
    }

    /// Moves an export's files out of the listing. The export may have been copied to another folder.
    async fn add_export<S: Storage>(
        &mut self,
        storage: &S,
        prefix: &str,
        export: &str,
        manifests: &[Option<Vec<u8>>; 4],
        listing: &mut Listing,
    ) -> Result<(), S::Error> {
        let data = format!("{export}data/");
        let shared = format!("{}data/", parent(export));
        let is_partial = [&data, &shared].iter().any(|data| prefix.starts_with(*data) && prefix != *data);
        self.is_export = !is_partial;
        listing.retain(|name, _| !NAMES.contains(&split(name).1));
        let listed = manifests[0].as_ref().map(|_| manifest::parse(manifests));
        let rest = if let Some(Ok(_)) = listed { Kind::Unlisted } else { Kind::Data };
        match listed {
            None if has_data(listing, export) => self.warnings.push(format!(
                "{export}: no manifest counts the items of this export, so it may be incomplete"
            )),
            None => {
                self.faults.push(format!("{export}: the export has neither {FILES} nor data; copy all of it"))
            }
            Some(Err(error)) => self.faults.push(format!("{export}: {error}")),
            Some(Ok(listed)) => {
                let needs_shared = !(listed.is_empty() || is_partial || has_data(listing, export));
                let mut outside = if needs_shared { storage.list(&shared).await? } else { Listing::new() };
                for stated in listed {
                    let folders = [&data, export, &shared, split(prefix).0];
                    let paths = folders.map(|folder| stated.names().map(|name| format!("{folder}{name}")));
                    let mut take = |path: &String| listing.remove_entry(path).or(outside.remove_entry(path));
                    match paths.as_flattened().iter().find_map(&mut take) {
                        Some((name, bytes)) => self.files.push(File { name, bytes, kind: Kind::Data, stated }),
                        None if stated.item_count == Some(0) || (is_partial && !paths[0][0].starts_with(prefix)) => {}
                        None => self.faults.push(format!(
                            "{export}{FILES} lists {}, which is missing; copy the whole export, with its data",
                            stated.names()[0]
                        )),
                    }
                }
            }
        }
        let mut unlisted: Listing =
            listing.extract_if(.., |name, _| name.starts_with(&data)).collect_by_insert();
        self.add_by_name(&data, &mut unlisted, |kind| match kind {
            Kind::Other(_) | Kind::Hidden if rest == Kind::Unlisted => rest,
            kind => kind,
        });
        for file in unlisted {
            self.add(file, rest);
        }
        Ok(())
    }

    /// Moves the files below `root` whose names are not those of data out of the listing.
    fn add_by_name(&mut self, root: &str, listing: &mut Listing, adjust: impl Fn(Kind) -> Kind) {
        let mut folders: SortedMap<String, Siblings> = SortedMap::new();
        for (folder, name) in listing.keys().map(|name| split(name)) {
            folders.entry(folder.to_owned()).or_default().add(name);
        }
        listing.retain(|path, bytes| {
            let (folder, name) = split(path);
            let parts = folder[root.len()..].split_terminator('/').map(judge_folder);
            let kinds = parts.chain([folders[folder].judge(name)]).map(|verdict| match verdict {
                Verdict::Data => Kind::Data,
                Verdict::Doubtful(reason) => Kind::Other(reason),
                Verdict::Hidden => Kind::Hidden,
                Verdict::Backup => Kind::Backup,
                Verdict::Metadata => Kind::Metadata,
            });
            let kind = kinds.max().expect("a file has a name");
            if kind != Kind::Data {
                self.add((path.clone(), *bytes), adjust(kind));
            }
            kind == Kind::Data
        });
    }

    /// Adds the files below `root` that belong to no export.
    fn add_others(&mut self, root: &str, mut listing: Listing, has_export: bool, dump: Option<&String>) {
        let is_schema = |name: &str| dump.is_some_and(|dump| split(name) == (dump, DUMP_SCHEMA));
        for file in listing.extract_if(.., |name, _| is_schema(name)) {
            self.add(file, Kind::Metadata);
        }
        self.add_by_name(root, &mut listing, |kind| kind);
        let top = dump.map_or_else(|| top_folder(&listing), |dump| format!("{dump}data/"));
        for (name, bytes) in listing {
            let folder = split(&name).0;
            let is_partition = |below: &str| below.split_terminator('/').all(|part| part.contains('='));
            let kind = if folder != root && folder.ends_with(&format!("{EXPORTS}/data/")) {
                Kind::Unlisted
            } else if has_export {
                Kind::Other("it is not part of the export")
            } else if folder.strip_prefix(&top).is_some_and(is_partition) {
                Kind::Data
            } else {
                Kind::Other("it is in a subfolder, which may hold a backup or another table")
            };
            self.add((name, bytes), kind);
        }
    }
}

/// The deepest folder that holds all files, or its `data` folder if it has no files of its own.
fn top_folder(listing: &Listing) -> String {
    let Some((first, last)) = listing.keys().next().zip(listing.keys().next_back()) else {
        return String::new();
    };
    let mut top = split(first).0;
    while !last.starts_with(top) {
        top = parent(top);
    }
    let has_files = listing.keys().any(|name| split(name).0 == top);
    format!("{top}{}", if !has_files && has_data(listing, top) { "data/" } else { "" })
}
