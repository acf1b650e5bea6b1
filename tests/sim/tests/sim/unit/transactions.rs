//! Tests of `transactions`.

use evenkeel_caller::Verdict;
use evenkeel_host::memory::Random;
use evenkeel_sim::transactions::{ClientMode, HistoryEvent, TransactionPlan, Transactions};

#[test]
fn a_transaction_is_retried_until_its_outcome_is_known() {
    let (transactions, mut random) = (Transactions::default(), Random(1));
    let first = transactions.take(6, 1, &mut random).expect("there was none before");
    transactions.record(first.number, Verdict::Unknown);
    transactions.record(first.number, Verdict::InProgress);
    let again = (0..50).filter_map(|_| transactions.take(6, 1, &mut random)).any(|txn| txn == first);
    assert!(again, "its client has heard nothing");
    transactions.record(first.number, Verdict::Committed);
    let ended = HistoryEvent::Ended { number: first.number, is_written: true };
    let notes = transactions.notes();
    assert!(
        notes.contains(&HistoryEvent::Begun(first))
            && notes.contains(&ended)
            && transactions.notes().is_empty()
    );
}

#[test]
fn a_refusal_counts_only_if_no_other_attempt_may_be_in_flight() {
    let (transactions, mut random) = (Transactions::default(), Random(1));
    let taken: Vec<TransactionPlan> = (0..60).filter_map(|_| transactions.take(6, 1, &mut random)).collect();
    for txn in transactions.all() {
        transactions.record(txn.number, Verdict::Refused);
        let is_sure = taken.iter().filter(|taken| **taken == txn).count() == 1;
        let ended = HistoryEvent::Ended { number: txn.number, is_written: false };
        assert_eq!(transactions.notes().contains(&ended), is_sure);
    }
}

#[test]
fn the_last_transactions_have_nothing_in_common() {
    let (transactions, mut random) = (Transactions::default(), Random(1));
    transactions.set_mode(ClientMode::Leaving);
    let last: Vec<Vec<usize>> =
        std::iter::from_fn(|| transactions.take(7, 2, &mut random)).map(|txn| txn.adds).collect();
    assert_eq!(last, [[0, 2], [4, 6], [8, 10]]);
    transactions.set_mode(ClientMode::Resting);
    assert_eq!(transactions.take(7, 2, &mut random), None);
    assert!(transactions.notes().is_empty(), "they belong into no history");
}
