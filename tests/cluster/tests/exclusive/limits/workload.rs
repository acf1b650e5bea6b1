//! Writes at the limits of the API. What is acknowledged goes into the model.

use super::api::send;
use super::table::{EXPIRES, Key, Table, index_sort_key, item, key_attributes, with};
use super::values::{Shape, item_json, value_json};
use evenkeel_cluster_tests::http::now_s;
use evenkeel_cluster_tests::{Cluster, Random};
use evenkeel_model::limits::{
    BATCH_WRITE_ITEMS_MAX, EXPRESSION_VALUES_BYTES_MAX, ITEM_BYTES_MAX, TRANSACTION_BYTES_MAX,
    TRANSACTION_ITEMS_MAX,
};
use evenkeel_model::{AttributeValue, Attributes, compact};

/// The partition key of all items that transactions write.
const COLLECTION: u16 = 0;

enum Change {
    Put(Attributes),
    Set((String, AttributeValue)),
    Delete,
}

struct Write {
    table: usize,
    key: Key,
    change: Change,
}

pub struct Workload {
    pub random: Random,
    pub tables: Vec<Table>,
    version: u16,
}

impl Workload {
    pub fn new(random: Random, tables: Vec<Table>) -> Workload {
        Workload { random, tables, version: 0 }
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.random.below(choices.len() as u64) as usize]
    }

    fn next_version(&mut self) -> u16 {
        self.version += 1;
        self.version
    }

    fn result_of(&self, write: &Write) -> Option<Attributes> {
        match &write.change {
            Change::Put(item) => Some(item.clone()),
            Change::Set(attribute) => {
                Some(with(&self.tables[write.table].items[&write.key], attribute.clone()))
            }
            Change::Delete => None,
        }
    }

    /// The kind of a write and its JSON, alone or in a transaction.
    fn action(&self, write: &Write) -> (&'static str, String) {
        let key = format!(r#""Key":{}"#, item_json(&key_attributes(write.key)));
        let (kind, members) = match &write.change {
            Change::Put(item) => ("Put", format!(r#""Item":{}"#, item_json(item))),
            Change::Delete => ("Delete", key),
            Change::Set((name, value)) => {
                let names = format!(r##""ExpressionAttributeNames":{{"#a":"{name}"}}"##);
                let values = format!(r#""ExpressionAttributeValues":{{":v":{}}}"#, value_json(value));
                ("Update", format!(r#"{key},"UpdateExpression":"SET #a = :v",{names},{values}"#))
            }
        };
        (kind, format!(r#"{{"TableName":"{}",{members}}}"#, self.tables[write.table].name))
    }

    /// Sends one write alone, or several as a transaction.
    async fn write(&mut self, cluster: &Cluster, writes: Vec<Write>) {
        let actions: Vec<_> = writes.iter().map(|write| self.action(write)).collect();
        let (operation, body) = match &actions[..] {
            [(kind, body)] => (format!("{kind}Item"), body.clone()),
            several => {
                let each: Vec<_> =
                    several.iter().map(|(kind, body)| format!(r#"{{"{kind}":{body}}}"#)).collect();
                let (token, each) = (self.random.draw(), each.join(","));
                let body = format!(r#"{{"ClientRequestToken":"{token:036}","TransactItems":[{each}]}}"#);
                ("TransactWriteItems".to_owned(), body)
            }
        };
        let answer = send(cluster, &operation, body).await;
        assert!(answer.status.is_success(), "{operation}: {:.1000}", answer.text());
        for write in writes {
            self.tables[write.table].touched.insert(write.key);
            let item = self.result_of(&write);
            self.tables[write.table].apply(write.key, item);
        }
    }

    fn put(&mut self, table: usize, key: Key, shape: Shape, bytes: usize) -> Write {
        Write { table, key, change: Change::Put(item(key, self.next_version(), shape, bytes)) }
    }

    /// A small write to another table, which makes a transaction take two phases.
    fn elsewhere(&mut self, table: usize) -> Write {
        self.put((table + 1) % self.tables.len(), (9, 0), Shape::Binary, 8000)
    }

    /// Items at or near the size limit, which overwrite each other, alone or in transactions.
    pub async fn largest_items(&mut self, cluster: &Cluster, table: usize) {
        let bytes_max = self.tables[table].item_bytes_max();
        let simple = self.pick(&Shape::FEW_ELEMENTS);
        for shape in [simple].into_iter().chain(Shape::MANY_ELEMENTS) {
            // The limits of the layers below lie at different fractions of the API's.
            let percent = if shape == simple { 100 } else { self.pick(&[100, 100, 85, 72, 60, 40, 20]) };
            let key = (self.pick(&[1, 2, 3]), 0);
            let mut writes = vec![self.put(table, key, shape, bytes_max * percent / 100)];
            if self.pick(&[false, true]) {
                writes.push(self.elsewhere(table));
            }
            self.write(cluster, writes).await;
        }
    }

    /// A transactional read of the items with the most elements.
    pub async fn largest_read(&mut self, cluster: &Cluster, table: usize) {
        let keys = [(4, 0), (4, 1)];
        for key in keys {
            let put = self.put(table, key, Shape::Zeros, ITEM_BYTES_MAX);
            self.write(cluster, vec![put]).await;
        }
        let deletes = keys.map(|key| Write { table, key, change: Change::Delete });
        let gets = deletes.each_ref().map(|delete| format!(r#"{{"Get":{}}}"#, self.action(delete).1));
        let answer =
            send(cluster, "TransactGetItems", format!(r#"{{"TransactItems":[{}]}}"#, gets.join(","))).await;
        let zeros = |json: &str| json.matches(r#"{"N":"0"}"#).count();
        let expected: usize = keys.iter().map(|key| zeros(&item_json(&self.tables[table].items[key]))).sum();
        assert_eq!(zeros(&answer.text()), expected, "{:.1000}", answer.text());
        self.write(cluster, deletes.into()).await;
    }

    /// The most items and bytes that a transaction may have, under one partition key.
    pub async fn largest_transaction(&mut self, cluster: &Cluster, table: usize) {
        let bytes = TRANSACTION_BYTES_MAX / TRANSACTION_ITEMS_MAX;
        let mut writes = vec![self.elsewhere(table)];
        for sort in 1..TRANSACTION_ITEMS_MAX as u16 {
            let shape = if sort % 40 == 0 { self.pick(&Shape::MANY_ELEMENTS) } else { Shape::Binary };
            writes.push(self.put(table, (COLLECTION, sort), shape, bytes));
        }
        self.write(cluster, writes).await;
    }

    /// A small request with a large effect: it moves most of those items in every index, and deletes the others.
    pub async fn move_in_indexes(&mut self, cluster: &Cluster, table: usize) {
        let keys: Vec<Key> =
            self.tables[table].items.keys().filter(|key| key.0 == COLLECTION).copied().collect();
        let moved = index_sort_key(self.next_version());
        let write = |key| {
            let change = if self.random.below(4) == 0 { Change::Delete } else { Change::Set(moved.clone()) };
            Write { table, key, change }
        };
        let writes = keys.into_iter().map(write).collect();
        self.write(cluster, writes).await;
    }

    /// The most items that a batch may have, each of `bytes`.
    pub async fn batch(&mut self, cluster: &Cluster, table: usize, bytes: usize) {
        let version = self.next_version();
        let keys = (0..BATCH_WRITE_ITEMS_MAX as u16).map(|number| (10 + number, 0));
        let items: Vec<_> = keys.map(|key| (key, item(key, version, Shape::Binary, bytes))).collect();
        let put =
            |(_, item): &(Key, Attributes)| format!(r#"{{"PutRequest":{{"Item":{}}}}}"#, item_json(item));
        let puts: Vec<String> = items.iter().map(put).collect();
        let mut unprocessed = format!(r#"{{"{}":[{}]}}"#, self.tables[table].name, puts.join(","));
        while unprocessed != "{}" {
            let answer =
                send(cluster, "BatchWriteItem", format!(r#"{{"RequestItems":{unprocessed}}}"#)).await;
            assert!(answer.status.is_success(), "{:.1000}", answer.text());
            unprocessed = answer.json()["UnprocessedItems"].to_string();
        }
        items.into_iter().for_each(|(key, item)| self.tables[table].apply(key, Some(item)));
    }

    /// Gives some items a TTL in the past, in one transaction, and one of the largest too. Returns their keys.
    pub async fn expire(&mut self, cluster: &Cluster, table: usize) -> Vec<Key> {
        let past = (EXPIRES.to_owned(), AttributeValue::N((now_s() as u64 - 900).into()));
        let items = &self.tables[table].items;
        let many: Vec<Key> = items.keys().filter(|key| key.0 >= 25).copied().collect();
        let largest =
            items.iter().filter(|(key, _)| key.0 < 25).max_by_key(|(_, item)| compact::encode(item).len());
        let mut expired = Vec::new();
        for keys in [many, vec![*largest.expect("the table has items").0]] {
            let writes = keys.iter().map(|&key| Write { table, key, change: Change::Set(past.clone()) });
            self.write(cluster, writes.collect()).await;
            expired.extend(keys);
        }
        expired
    }

    /// Conditions with the most values, and with one value used many times. They are false or rejected.
    pub async fn largest_conditions(&self, cluster: &Cluster) {
        let (table, key) = (&self.tables[0].name, item_json(&key_attributes((9, 9))));
        let cases = [(Shape::Binary, 100), (Shape::Zeros, 1), (Shape::Binary, 1)];
        for (shape, uses) in cases {
            let count = if uses == 1 { EXPRESSION_VALUES_BYTES_MAX / ITEM_BYTES_MAX } else { 1 };
            let value = value_json(&shape.value(ITEM_BYTES_MAX * 2 / 3));
            let values: Vec<_> = (0..count).map(|number| format!(r#"":v{number}":{value}"#)).collect();
            let tests: Vec<_> = (0..count * uses).map(|number| format!("v = :v{}", number % count)).collect();
            let (values, tests) = (values.join(","), tests.join(" OR "));
            let condition =
                format!(r#""ConditionExpression":"{tests}","ExpressionAttributeValues":{{{values}}}"#);
            let body = format!(r#"{{"TableName":"{table}","Key":{key},{condition}}}"#);
            let (error, message) = send(cluster, "DeleteItem", body).await.error();
            let expected =
                if (shape, uses) == (Shape::Binary, 1) { "ConditionalCheckFailed" } else { "Validation" };
            assert!(error.contains(expected), "{shape:?}, {uses} uses: {error}: {message}");
        }
    }
}
