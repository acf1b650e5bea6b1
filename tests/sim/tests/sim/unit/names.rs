//! Tests of `names`.

use evenkeel_model::catalogue::features::LEDGER;
use evenkeel_sim::names::{is_hidden, table_number};

#[test]
fn hidden_tables_have_numbers_of_their_own() {
    let names = ["table-0", "table-1", LEDGER, "table-0:byGroup", "table-0:byValue", "table-1:byGroup"];
    let numbers = names.map(table_number);
    assert_eq!(numbers, [0, 1, 1_000, 1_001, 1_002, 1_003]);
    assert_eq!(numbers.map(is_hidden), [false, false, true, true, true, true]);
}
