//! The one rule by which a file's name decides whether it is loaded from a folder.
//!
//! Loading a backup brings deleted items back, and skipping data loses items. So only known forms of data are loaded,
//! only known forms of other files are skipped, and the rest is [`Verdict::Doubtful`].

use std::collections::HashSet;

const FORMATS: [&str; 6] = ["json", "jsonl", "ndjson", "csv", "tsv", "ion"];
/// What compression or an editor's save dialog appends.
const WRAPPERS: [&str; 6] = ["gz", "gzip", "bz2", "zst", "zstd", "txt"];
const BACKUPS: [&str; 4] = ["bak", "orig", "swp", "swo"];
/// What people, file managers and sync tools add to the name of a copy.
const COPY_WORDS: &str = "autorecovered autosave autosaved backup bak conflict conflicted copia copie copy kopie old \
    orig original prev previous recovered save saved temp tmp";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Data,
    /// A marker, checksum or note.
    Metadata,
    /// An editor's backup, swap or lock file.
    Backup,
    /// Its name begins with a dot.
    Hidden,
    /// Neither loading nor skipping it is safe, for this reason.
    Doubtful(&'static str),
}

/// The names of the files in one folder.
#[derive(Default)]
pub struct Siblings(HashSet<String>);

impl Siblings {
    pub fn add(&mut self, name: &str) {
        self.0.insert(stem(name).to_owned());
    }

    pub fn judge(&self, name: &str) -> Verdict {
        if is_backup(name) {
            return Verdict::Backup;
        }
        match judge_folder(name) {
            Verdict::Metadata => Verdict::Metadata,
            _ if is_note(name) => Verdict::Metadata,
            Verdict::Data if !has_data_form(name) => Verdict::Doubtful(
                "this may be a backup: its name does not end with a format such as .json or .csv",
            ),
            Verdict::Data if self.has_original_of(name) => {
                Verdict::Doubtful("this may be a backup: it is named like a copy of a file beside it")
            }
            verdict => verdict,
        }
    }

    /// Whether the name is that of a sibling with an addition, as in `orders (1).csv` or `Copy of orders.csv`.
    fn has_original_of(&self, name: &str) -> bool {
        let stem = stem(name);
        stem.match_indices(|letter: char| !letter.is_alphanumeric()).any(|(at, separator)| {
            let head = &stem[..at];
            let tail = &stem[at + separator.len()..];
            (self.0.contains(head) && marks_copy(&stem[at..])) || (self.0.contains(tail) && marks_copy(head))
        })
    }
}

/// [`Verdict::Data`] if the files in a folder of this name count.
pub fn judge_folder(name: &str) -> Verdict {
    const NAMES: [&str; 8] = [
        "_SUCCESS",
        "_temporary",
        "_spark_metadata",
        ".DS_Store",
        "__MACOSX",
        "Thumbs.db",
        "desktop.ini",
        "lost+found",
    ];
    const PREFIXES: [&str; 4] = ["._", "_committed_", "_started_", ".spark-staging"];
    // Hadoop, Spark, file managers and file systems write these.
    if NAMES.contains(&name) || PREFIXES.iter().any(|prefix| name.starts_with(prefix)) {
        Verdict::Metadata
    } else if name.starts_with('.') {
        Verdict::Hidden
    } else if name.starts_with('_') && !name.contains('=') {
        Verdict::Doubtful("a name that begins with _ usually marks what is not to be loaded")
    } else {
        Verdict::Data
    }
}

/// A name without the extensions of its format and compression.
pub fn stem(name: &str) -> &str {
    let unwrapped = unwrapped(name);
    strip_extension(unwrapped, &FORMATS).unwrap_or(unwrapped)
}

pub(super) fn is_backup(name: &str) -> bool {
    name.ends_with('~')
        || name.starts_with("~$")
        || (name.starts_with(['#', '.']) && name.ends_with('#'))
        || name.starts_with(".#")
        || strip_extension(unwrapped(name), &BACKUPS).is_some()
}

/// The attributes in the folders of a relative path such as `day=1/part-0.csv`. Hive and Spark leave them out of the files.
pub(super) fn partition_values(path: &str) -> Vec<(String, String)> {
    let decode = |text| percent_encoding::percent_decode_str(text).decode_utf8_lossy().into_owned();
    let pairs = path.rsplit('/').skip(1).filter_map(|folder| folder.split_once('='));
    let present =
        pairs.filter(|(name, value)| !name.is_empty() && !["", "__HIVE_DEFAULT_PARTITION__"].contains(value));
    present.map(|(name, value)| (decode(name), decode(value))).collect()
}

fn strip_extension<'a>(name: &'a str, known: &[&str]) -> Option<&'a str> {
    let (rest, extension) = name.rsplit_once('.')?;
    known.iter().any(|known| extension.eq_ignore_ascii_case(known)).then_some(rest)
}

fn unwrapped(mut name: &str) -> &str {
    while let Some(rest) = strip_extension(name, &WRAPPERS) {
        name = rest;
    }
    name
}

fn is_note(name: &str) -> bool {
    let title = strip_extension(name, &["txt"]).unwrap_or(name);
    ["README", "LICENSE"].contains(&title) || strip_extension(name, &["md", "md5", "crc"]).is_some()
}

/// `orders.json`, `orders.csv.gz`, `part-0` and `2027.01.05.gz`, but not `orders.json.1` or `orders.json.1.gz`.
fn has_data_form(name: &str) -> bool {
    let inner = unwrapped(name);
    let is_format = |part: &str| FORMATS.iter().any(|format| part.eq_ignore_ascii_case(format));
    let Some((rest, last)) = inner.rsplit_once('.') else { return true };
    is_format(last) || (inner != name && !rest.split('.').skip(1).any(is_format) && !marks_copy(last))
}

/// Whether this addition to a name has a word for a copy, or the number that a browser or Finder gives one.
fn marks_copy(addition: &str) -> bool {
    let is_copy_word = |word: &str| COPY_WORDS.split(' ').any(|known| word.eq_ignore_ascii_case(known));
    let number = addition.trim_matches([' ', '(', ')']);
    let is_numbered = addition.starts_with([' ', '(']) && number.parse::<u8>().is_ok();
    is_numbered
        || addition.contains('~')
        || addition.split(|letter: char| !letter.is_alphabetic()).any(is_copy_word)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assert_all(names: &str, is_expected: fn(Verdict) -> bool) {
        let mut siblings = Siblings::default();
        siblings.add("orders.json");
        for name in names.split('|') {
            assert!(is_expected(siblings.judge(name)), "{name}: {:?}", siblings.judge(name));
        }
    }

    #[test]
    fn only_known_forms_of_data_are_loaded() {
        let data = "orders.json|orders.2.csv|orders-2.JSONL.gz|orders.csv.txt|part-0|part-0.c000.gz|backup-1.ion|users (1).csv";
        assert_all(data, |verdict| verdict == Verdict::Data);
        let backups = "orders.json.bak|orders.BAK|orders.json.bak.gz|orders.json~|orders.json.~1~|#orders.json#|\
            .#orders.json|.orders.json.swp|~$orders.csv|.~lock.orders.csv#|orders.json.orig";
        assert_all(backups, |verdict| verdict == Verdict::Backup);
        assert_all("README|notes.md|_SUCCESS|.a.csv.crc|._orders.json", |verdict| {
            verdict == Verdict::Metadata
        });
        let doubtful = "orders.json.old|orders.json.1|orders.json.1.gz|orders.json.save|orders.json.part|orders.old.gz|\
            orders.json___jb_old___|orders.xlsx|orders.bak.json|orders.json.bak.json|orders copy 2.json|orders - Copy.csv|\
            Copy of orders.json|orders (1).json|orders(2).json|orders 2.json|orders_old|orders~.json|_old.csv|\
            orders.sync-conflict-20270105.json";
        assert_all(doubtful, |verdict| matches!(verdict, Verdict::Doubtful(_)));
    }
}
