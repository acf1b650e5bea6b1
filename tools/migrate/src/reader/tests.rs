//! The reader against scripted streams.

use super::*;
use crate::mock;

#[derive(Default)]
struct Collector(RefCell<Vec<String>>);

impl Consumer for Collector {
    async fn consume(&self, records: Vec<Value>) -> Result {
        self.0.borrow_mut().extend(records.iter().map(|record| sequence_number(record).to_owned()));
        Ok(())
    }

    async fn save(&self, shard: &str, position: Option<&Position>) -> Result {
        if position.is_some_and(|position| position.cursor == Cursor::Finished) {
            self.0.borrow_mut().push(format!("end of {shard}"));
        }
        Ok(())
    }
}

/// A disabled stream that lists a child before its parent. The parent has an empty page and an expiring iterator.
fn stream() -> Api {
    let page = |number: u64, next: Option<&str>| {
        let record = json!({"SequenceNumber": number.to_string(), "ApproximateCreationDateTime": number});
        Ok(json!({"Records": [{"dynamodb": record}], "NextShardIterator": next}))
    };
    let listing = |shard: Value, last: Option<&str>| {
        Ok(
            json!({"StreamDescription": {"StreamStatus": "DISABLED", "Shards": [shard], "LastEvaluatedShardId": last}}),
        )
    };
    mock::api(move |operation, request| match (operation, text(&request["ShardIterator"])) {
        ("DescribeStream", _) if request["ExclusiveStartShardId"].is_null() => {
            listing(json!({"ShardId": "child", "ParentShardId": "parent"}), Some("child"))
        }
        ("DescribeStream", _) => listing(json!({"ShardId": "parent"}), None),
        ("GetShardIterator", _) => {
            Ok(json!({"ShardIterator": request.get("SequenceNumber").unwrap_or(&request["ShardId"])}))
        }
        (_, "parent") => Ok(json!({"Records": [], "NextShardIterator": "second"})),
        (_, "second") => page(1, Some("expired")),
        (_, "expired") => Err("ExpiredIteratorException"),
        (_, "1") => page(2, None),
        (_, "child" | "3") => page(3, None),
        (_, "trimmed") => Err("TrimmedDataAccessException"),
        _ => Err("ResourceNotFoundException"),
    })
}

#[tokio::test]
async fn a_parent_is_finished_and_saved_before_its_child_is_read() {
    let (api, pages) = (stream(), Semaphore::new(4));
    let collector = Collector::default();
    Reader::start(&api, "arn", &pages, Start::Oldest).await.unwrap().run(&collector, 10).await.unwrap();
    assert_eq!(collector.0.take(), ["1", "2", "end of parent", "3", "end of child"]);
}

#[tokio::test]
async fn expired_positions_are_reported_and_never_skipped() {
    let (api, pages) = (stream(), Semaphore::new(4));
    let (trimmed, now_ms) = (|| Cursor::After("trimmed".to_owned()), api.now_ms());
    for (cursor, read_ms, record_ms) in [
        (trimmed(), now_ms, None),
        (trimmed(), now_ms, Some(now_ms - 1000)),
        (trimmed(), 2000, Some(1000)),
        (Cursor::At("trimmed".to_owned()), now_ms, Some(0)),
        (Cursor::After("deleted".to_owned()), now_ms, None),
        (Cursor::Since(0), 0, None),
        (Cursor::Finished, 0, None),
    ] {
        let positions =
            Positions::from([("parent".to_owned(), Position { cursor, parent: None, read_ms, record_ms })]);
        let collector = Collector::default();
        let result = Reader::resume(&api, "arn", &pages, positions).run(&collector, 10).await;
        assert!(matches!(result, Err(Error::Gap(_))) && collector.0.take().is_empty(), "{result:?}");
    }
}

#[tokio::test]
async fn an_idle_shard_resumes_after_its_last_record_has_expired() {
    let (api, pages, collector) = (stream(), Semaphore::new(4), Collector::default());
    let stored =
        json!({"parent": {"cursor": {"after": "trimmed"}, "saved_ms": api.now_ms(), "record_ms": 0}});
    let positions = serde_json::from_value(stored).unwrap();
    Reader::resume(&api, "arn", &pages, positions).run(&collector, 10).await.unwrap();
    assert_eq!(collector.0.take(), ["1", "2", "end of parent", "3", "end of child"]);
}

#[tokio::test]
async fn first_records_are_saved_while_the_consumer_is_blocked() {
    let (api, pages, collector) = (stream(), Semaphore::new(0), Collector::default());
    let reader = Reader::start(&api, "arn", &pages, Start::Oldest).await.unwrap();
    let saved = async {
        while !reader.shards_where(|position| matches!(position.cursor, Cursor::Since(_))).is_empty() {
            sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::select! {
        result = reader.run(&collector, 10) => panic!("{result:?}"),
        () = saved => {}
    }
    let cursors: Vec<Cursor> = reader.positions().into_values().map(|position| position.cursor).collect();
    assert_eq!(cursors, ["3", "1"].map(|number| Cursor::At(number.to_owned())));
}
