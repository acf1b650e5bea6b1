//! The results of `evenkeel bench cost --instructions`, and how they differ from an earlier run.

use super::callgrind::Profile;
use super::{Case, Interface};
use crate::error::{BenchError, InPhase};
use clap::ValueEnum;
use evenkeel_model::cold::{IndirectSort, SortedMap};
use evenkeel_report::figure;
use object::read::elf::ElfFile64;
use object::{Endianness, Object, ObjectSection};
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::{fmt, fs};

/// Functions with fewer instructions per item are not stored.
const FUNCTION_INSTRUCTIONS_MIN: f64 = 1.0;
const CHANGES_SHOWN: usize = 8;

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Label {
    pub case: Case,
    pub interface: Interface,
    pub in_flight: u32,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    Router,
    Client,
    Leader,
    /// The mean of both.
    Follower,
    /// The sum of all three.
    Nodes,
}

/// What changes the counts, apart from the binary.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Setup {
    pub cpus: usize,
    pub partitions: u64,
    pub is_encrypted: bool,
}

#[derive(Serialize, Deserialize)]
pub struct Report {
    #[serde(default)]
    binary: PathBuf,
    /// Counts are comparable only with the same compiler and profile.
    compiler: Option<String>,
    valgrind: String,
    setup: Setup,
    instruction_rows: Vec<Row>,
    #[serde(skip)]
    earlier: Option<Box<Report>>,
}

/// The lowest round of one role, per item. Periodic work only adds to a round.
#[derive(Serialize, Deserialize)]
struct Row {
    #[serde(flatten)]
    label: Label,
    role: Role,
    /// How much higher the next round was, as a share. `None` for a single round.
    spread: Option<f64>,
    #[serde(flatten)]
    profile: Profile,
}

fn read(path: &Path) -> Result<Vec<u8>, BenchError> {
    fs::read(path).map_err(|source| BenchError::File { path: path.to_owned(), source })
}

fn name(choice: &impl ValueEnum) -> String {
    choice.to_possible_value().expect("no value is skipped").get_name().to_owned()
}

/// The version that rustc has left in an executable.
fn compiler(executable: &[u8]) -> Option<String> {
    let file = ElfFile64::<Endianness>::parse(executable).ok()?;
    let comments = String::from_utf8_lossy(file.section_by_name(".comment")?.data().ok()?);
    comments.split('\0').find(|comment| comment.starts_with("rustc")).map(str::to_owned)
}

impl Report {
    /// An empty report, to be compared with the one in the file `since`.
    pub fn new(
        binary: &Path,
        valgrind: String,
        setup: Setup,
        since: Option<&Path>,
    ) -> Result<Report, BenchError> {
        let parse = |path: &Path| {
            let unfit =
                |error| format!("{} is not the JSON of `bench cost --instructions`: {error}", path.display());
            serde_json::from_slice(&read(path)?).map_err(unfit).phase("--since")
        };
        let earlier = since.map(parse).transpose()?;
        let compiler = compiler(&read(binary)?);
        Ok(Report {
            binary: binary.to_owned(),
            compiler,
            valgrind,
            setup,
            instruction_rows: Vec::new(),
            earlier,
        })
    }

    /// The rounds are sorted by their instructions.
    pub fn add(&mut self, label: Label, rounds_by_role: SortedMap<Role, Vec<Profile>>) {
        for (role, mut rounds) in rounds_by_role {
            let second_lowest = rounds.get(1).map(|round| round.events.instructions);
            let mut profile = rounds.swap_remove(0);
            profile.functions.retain(|_, instructions| *instructions >= FUNCTION_INSTRUCTIONS_MIN);
            let spread = second_lowest.map(|instructions| instructions / profile.events.instructions - 1.0);
            self.instruction_rows.push(Row { label, role, spread, profile });
        }
    }

    pub fn is_empty(&self) -> bool {
        self.instruction_rows.is_empty()
    }

    fn earlier_row(&self, row: &Row) -> Option<&Row> {
        let rows = &self.earlier.as_ref()?.instruction_rows;
        rows.iter().find(|earlier| (earlier.label, earlier.role) == (row.label, row.role))
    }
}

impl Row {
    fn role_name(&self) -> String {
        format!("{:?}", self.role).to_lowercase()
    }

    /// The functions whose instructions differ most from the earlier row, with that difference.
    fn changes_since(&self, earlier: &Row) -> Vec<(String, f64)> {
        let mut difference = self.profile.clone();
        difference.add(&earlier.profile, -1.0);
        let mut changes = Vec::from_iter(difference.functions);
        changes.retain(|(_, change)| change.abs() >= FUNCTION_INSTRUCTIONS_MIN);
        changes.sort_indirect_by(|(_, one), (_, other)| other.abs().total_cmp(&one.abs()));
        changes.truncate(CHANGES_SHOWN);
        changes
    }
}

impl fmt::Display for Label {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, {}, {} in flight", name(&self.case), name(&self.interface), self.in_flight)
    }
}

impl fmt::Display for Setup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let disks = if self.is_encrypted { "encrypted" } else { "not encrypted" };
        write!(f, "CPUs {}, partitions {}, {disks}", self.cpus, self.partitions)
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let compiler = self.compiler.as_deref().unwrap_or("an unknown compiler");
        writeln!(f, "per item, without the kernel: {}, {compiler}, {}", self.binary.display(), self.setup)?;
        let change_heading = if self.earlier.is_some() { "    change" } else { "" };
        writeln!(
            f,
            "case         interface  in flight  process   instructions  spread  ciphers, copies  L1 misses  LL misses{change_heading}"
        )?;
        for row in &self.instruction_rows {
            let Label { case, interface, in_flight } = &row.label;
            let events = row.profile.events;
            let spread = row.spread.map_or("-".to_owned(), |share| format!("{:.1} %", 100.0 * share));
            write!(f, "{:<11}  {:<9}  {in_flight:>9}  {:<8}", name(case), name(interface), row.role_name())?;
            write!(f, "  {:>12.0}  {spread:>6}  {:>15.0}", events.instructions, events.bulk_instructions)?;
            write!(f, "  {:>9}  {:>9}", figure(events.first_level_misses), figure(events.last_level_misses))?;
            if let Some(earlier) = self.earlier_row(row) {
                let ratio = events.instructions / earlier.profile.events.instructions;
                write!(f, "  {:>+6.1} %", 100.0 * (ratio - 1.0))?;
            }
            writeln!(f)?;
        }
        let Some(earlier) = &self.earlier else { return Ok(()) };
        if earlier.compiler != self.compiler {
            writeln!(f, "\nThe earlier run had another compiler, which changes the counts too.")?;
        }
        if earlier.setup != self.setup {
            writeln!(
                f,
                "\nThe earlier run had another setup, which changes the counts too: {}.",
                earlier.setup
            )?;
        }
        for row in &self.instruction_rows {
            let Some(earlier) = self.earlier_row(row) else {
                writeln!(f, "\nThe earlier run has no count for {}, {}.", row.label, row.role_name())?;
                continue;
            };
            // The accepted counts have only totals.
            if earlier.profile.functions.is_empty() {
                continue;
            }
            writeln!(f, "\nlargest changes of instructions: {}, {}", row.label, row.role_name())?;
            for (function, change) in row.changes_since(earlier) {
                writeln!(f, "{change:>+8.0}  {function}")?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::callgrind::Events;
    use super::*;

    /// A report of one row, whose rounds have these functions.
    fn report_of(rounds: &[&[(&str, f64)]], since: Option<&Path>) -> Report {
        let round = |functions: &&[(&str, f64)]| Profile {
            events: Events {
                instructions: functions.iter().map(|(_, count)| count).sum(),
                ..Events::default()
            },
            functions: functions.iter().map(|&(name, count)| (name.to_owned(), count)).collect(),
        };
        let mut report =
            Report::new(&std::env::current_exe().unwrap(), String::new(), Setup::default(), since).unwrap();
        let label = Label { case: Case::ColdGet, interface: Interface::Http, in_flight: 1 };
        report.add(label, [(Role::Leader, rounds.iter().map(round).collect())].into());
        report
    }

    #[test]
    fn the_lowest_round_is_compared_with_an_earlier_run() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let earlier = report_of(&[&[("parse", 600.0), ("hash", 300.0), ("send", 100.0)]], None);
        fs::write(file.path(), serde_json::to_vec(&earlier).unwrap()).unwrap();
        let lowest = [("parse", 600.0), ("send", 160.0), ("probe", 40.0)];
        let report = report_of(&[&lowest, &[("parse", 824.0)], &[("timer", 9000.0)]], Some(file.path()));
        let text = report.to_string().split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(text.contains("rustc") && text.contains("cold-get http 1 leader 800 3.0 %"), "{text}");
        assert!(text.contains("-20.0 %") && text.ends_with("leader -300 hash +60 send +40 probe"), "{text}");

        let mut other = report_of(&[&lowest], Some(file.path()));
        other.setup.partitions = 3;
        other.instruction_rows[0].label.in_flight = 32;
        let text = other.to_string();
        assert!(text.contains("another setup") && text.contains("no count for cold-get, http, 32"), "{text}");

        fs::write(file.path(), "{}").unwrap();
        let error =
            Report::new(file.path(), String::new(), Setup::default(), Some(file.path())).err().unwrap();
        assert!(error.to_string().contains("is not the JSON of"), "{error}");
    }
}
