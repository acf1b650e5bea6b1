//! PartiQL statements are rejected, or produce plans that pass validation.

#![no_main]

use evenkeel_dynamodb::partiql::{Read, Statement, StatementOptions};
use evenkeel_dynamodb::request::{Capacity, TransactWrite};
use evenkeel_expression::{Condition, ConditionView, UpdateView};
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::compact::{self, Item};
use evenkeel_model::{AttributeValue, Attributes, KeyAttribute, KeySchema, KeyType, Number, TableId};
use libfuzzer_sys::fuzz_target;

const OPTIONS: StatementOptions =
    StatementOptions { consistent: false, return_old_on_failure: false, capacity: Capacity::None };

fn table() -> TableRow {
    let key = |name: &str, key_type| KeyAttribute { name: name.to_owned(), key_type };
    let schema = KeySchema { partition: key("pk", KeyType::S), sort: Some(key("sk", KeyType::N)) };
    TableRow::new(TableId(1), "orders", schema)
}

fn item() -> Vec<u8> {
    compact::encode(&Attributes::from_iter([
        ("pk", AttributeValue::S("a".to_owned())),
        ("sk", AttributeValue::N(Number::from(1u64))),
        ("l", AttributeValue::L(vec![AttributeValue::Null])),
    ]))
}

fn runs(condition: Option<&Condition>) {
    let Some(condition) = condition else { return };
    let program = condition.encode();
    let checked = ConditionView::check(&program).expect("what is planned can be run");
    checked.matches(Some(&Item::check(&item()).expect("encoded above")));
    checked.matches(None);
}

fuzz_target!(|data: &[u8]| {
    let Ok(text) = std::str::from_utf8(data) else { return };
    let parameters = [AttributeValue::S("a".to_owned()), AttributeValue::N(Number::from(1u64))];
    let count = text.matches('?').count().min(parameters.len());
    let Ok(statement) = Statement::parse(text, &parameters[..count]) else { return };
    statement.known_key();
    if statement.is_select() {
        let Ok(selection) = statement.selection(&table(), OPTIONS) else { return };
        for number in 0..selection.reads.len() {
            match selection.read(number) {
                Read::Get(_) => {}
                Read::Query(query) => runs(query.page.filter.as_ref()),
                Read::Scan(scan) => runs(scan.page.filter.as_ref()),
            }
        }
        selection.keep(vec![item()]).expect("encoded above");
        return;
    }
    match statement.write(&table(), OPTIONS) {
        Ok(TransactWrite::Put(put)) => {
            Item::check(&compact::encode(&put.item)).expect("what is inserted can be stored");
        }
        Ok(TransactWrite::Update(update)) => {
            runs(update.write.condition.as_ref());
            let program = update.update.encode();
            let checked = UpdateView::check(&program).expect("what is planned can be run");
            let (before, key) = (item(), compact::encode(&update.key));
            let view = |stored| Item::check(stored).expect("encoded above");
            if let Ok(Some(after)) = checked.updated(Some(&view(&before)), &view(&key)) {
                Item::check(&after).expect("what is made can be stored");
            }
        }
        Ok(TransactWrite::Delete(delete)) => runs(delete.write.condition.as_ref()),
        Ok(TransactWrite::Check(check)) => runs(Some(&check.condition)),
        Err(_) => {}
    }
});
