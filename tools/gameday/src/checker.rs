//! Runs the simulator's consistency checkers on a history from real processes.

use evenkeel_history::{
    Consistency, History, Limits, Operation, Outcome, Request, Verdict, final_state, lines, reads,
};
use std::path::Path;
use std::{fs, io};

/// Maximum operations shown per key.
const SHOWN_MAX: usize = 40;

/// A consistency violation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Violation {
    /// The description, with the offending operations.
    pub what: String,
    pub key: String,
}

/// All kinds of violations in the history, one of each kind.
pub fn check(history: &History) -> Vec<Violation> {
    let mut found = Vec::new();
    if let Some(unwritten) = reads::unwritten(history).into_iter().next() {
        found.push(Violation { what: unwritten.to_string(), key: unwritten.read.key.to_string() });
    }
    if let Some(back) = reads::non_monotonic(history).into_iter().next() {
        found.push(Violation { what: back.to_string(), key: back.later.key.to_string() });
    }
    let lost = final_state::lost_writes(history, &final_state::last_reads(history));
    if let Some(lost) = lost.into_iter().find(|lost| is_read_after(history, &lost.write)) {
        found.push(Violation { what: lost.to_string(), key: lost.write.key.to_string() });
    }
    match evenkeel_history::check(history, Limits::default()) {
        Verdict::Linearizable { .. } => {}
        Verdict::Violation(explanation) => {
            found.push(Violation { what: explanation.to_string(), key: explanation.key.clone() });
        }
        Verdict::Undecided { keys } => {
            let what = "linearizability is undecided: the search exceeded its step limit".to_owned();
            found.extend(keys.first().map(|key| Violation { what, key: key.to_string() }));
        }
    }
    found
}

/// Whether the key was read after a write. An abandoned run skips some final reads.
fn is_read_after(history: &History, write: &Operation) -> bool {
    let is_read = |operation: &Operation| {
        let is_strong = operation.request == Request::Get { consistency: Consistency::Strong };
        is_strong && matches!(operation.outcome(), Outcome::Ok { returned: Some(_) })
    };
    history.of_key(&write.key).any(|later| write.precedes(later) && is_read(later))
}

/// The last operations on a key, one in each line, in the order they were recorded.
pub fn operations_of(history: &History, key: &str) -> Vec<String> {
    let all: Vec<_> = history.of_key(key).collect();
    let line = |operation: &&Operation| {
        let ended = operation.response.map_or("-".to_owned(), |(at, _)| at.to_string());
        let (id, client, began) = (operation.id, operation.client, operation.invoked);
        format!(
            "operation {id} of client {client}, {began}..{ended} us: {}: {}",
            operation.request,
            operation.outcome()
        )
    };
    all.iter().skip(all.len().saturating_sub(SHOWN_MAX)).map(line).collect()
}

/// Saves a history for inspection.
///
/// # Errors
/// If the file cannot be written.
pub fn save(history: &History, file: &Path) -> io::Result<()> {
    lines::write(history, io::BufWriter::new(fs::File::create(file)?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_history::Image;

    const STRONG: Request = Request::Get { consistency: Consistency::Strong };
    const NEAR: Request = Request::Get { consistency: Consistency::Eventual };
    const OK: Outcome = Outcome::Ok { returned: None };

    fn put(value: i64) -> Request {
        Request::Put { value }
    }

    fn saw(value: i64) -> Outcome {
        Outcome::Ok { returned: Some(Image::Value(value)) }
    }

    /// A history of one key: each operation with when it began and ended.
    fn history(operations: &[(u64, u64, Request, Outcome)]) -> History {
        let mut history = History::new();
        for (client, &(began, ended, request, outcome)) in operations.iter().enumerate() {
            let id = history.invoke(began, client as u64, "0-1", request);
            history.respond(ended, id, outcome).unwrap();
        }
        history
    }

    fn found(operations: &[(u64, u64, Request, Outcome)]) -> Vec<String> {
        check(&history(operations)).into_iter().map(|violation| violation.what).collect()
    }

    #[test]
    fn a_correct_history_has_no_violations() {
        let right = [
            (0, 1, put(10), OK),
            (2, 3, put(20), Outcome::Unknown),
            (4, 5, STRONG, saw(10)),
            (6, 7, NEAR, saw(10)),
            (8, 9, STRONG, saw(20)),
            (10, 11, NEAR, saw(10)),
        ];
        assert_eq!(found(&right), [""; 0]);
    }

    #[test]
    fn a_stale_strong_read_is_refused_with_key_and_operations() {
        let stale =
            [(0, 1, put(10), OK), (2, 3, put(20), OK), (4, 5, STRONG, saw(10)), (6, 7, STRONG, saw(20))];
        let violations = check(&history(&stale));
        assert_eq!(violations.len(), 1, "{violations:?}");
        assert!(violations[0].key == "0-1" && violations[0].what.contains("put 20"), "{violations:?}");
        let lines = operations_of(&history(&stale), "0-1");
        assert_eq!(lines[2], "operation 2 of client 2, 4..5 us: get: ok, 10");
    }

    #[test]
    fn lost_and_phantom_writes_are_violations() {
        let lost = found(&[(0, 1, put(10), OK), (2, 3, put(20), OK), (4, 5, STRONG, saw(10))]);
        assert!(
            lost.iter().any(|what| what.contains("was acknowledged, but the final state is 10")),
            "{lost:?}"
        );
        let nobodys = found(&[(0, 1, put(10), OK), (2, 3, NEAR, saw(11)), (4, 5, STRONG, saw(10))]);
        assert!(nobodys.iter().any(|what| what.contains("saw 11, which was never written")), "{nobodys:?}");
    }

    #[test]
    fn an_unread_write_is_not_lost() {
        let absent = Outcome::Ok { returned: Some(Image::Absent) };
        assert_eq!(found(&[(0, 1, STRONG, absent), (2, 3, put(10), OK)]), [""; 0]);
        assert_eq!(found(&[(0, 1, put(10), OK), (2, 3, STRONG, Outcome::Failed)]), [""; 0]);
    }

    #[test]
    fn a_rejected_write_that_took_effect_is_a_violation() {
        let injected = found(&[(0, 1, put(10), Outcome::Failed), (2, 3, STRONG, saw(10))]);
        assert!(!injected.is_empty());
    }

    #[test]
    fn a_saved_history_round_trips() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("history.jsonl");
        let history = history(&[(0, 1, put(10), OK), (2, 3, STRONG, saw(10))]);
        save(&history, &file).unwrap();
        let again = lines::read(io::BufReader::new(fs::File::open(&file).unwrap())).unwrap();
        assert_eq!(again.operations(), history.operations());
    }
}
