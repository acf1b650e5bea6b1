//! Stream responses and records.

use super::indexes::{stream_names, write_key_schema};
use super::tables::write_time;
use super::{member, push, write_attributes, write_list, write_model, write_string};
use crate::request::sequence_number;
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::catalogue::features::{Stream, StreamView};
use evenkeel_model::changes::{Cause, Change, FeedPosition};
use evenkeel_model::compact::Item;
use evenkeel_model::item::stored_item_bytes;
use evenkeel_model::key::decode_key;
use evenkeel_model::limits::PAGE_BYTES_MAX;
use evenkeel_model::{Attributes, ItemError, KeySchema, PartitionId, Slot, Timestamp};
use xxhash_rust::xxh3::xxh3_128;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardDescription {
    pub id: String,
    /// The parent shard's ID, if the parent has records.
    pub parent: Option<String>,
    /// Its records start after this slot.
    pub begins: Slot,
    /// The slot that ends it, if it has ended.
    pub ends: Option<Slot>,
}

pub struct StreamRecords<'a, I> {
    /// The region that the request was signed for.
    pub region: &'a str,
    pub table: &'a TableRow,
    pub partition: PartitionId,
    pub records: &'a [(FeedPosition, I)],
    /// The position after these records, unless the shard has ended.
    pub next: Option<FeedPosition>,
}

/// A change as its stream shows it.
struct Record<'a> {
    change: Change<'a>,
    timestamp: Timestamp,
    view: StreamView,
    keys: Attributes,
    new_image: Option<&'a [u8]>,
    old_image: Option<&'a [u8]>,
}

/// A shard ID, from its partition and earliest possible record time. IDs sort by that time.
pub fn shard_id(began_ms: u64, partition: PartitionId) -> String {
    format!("shardId-{began_ms:020}-{:016x}", partition.0)
}

/// The partition of the shard with this id; both may be gone.
pub fn partition_of_shard(id: &str) -> Option<PartitionId> {
    let (_, last) = id.rsplit_once('-')?;
    let partition = PartitionId(u64::from_str_radix(last, 16).ok()?);
    (last == format!("{:016x}", partition.0)).then_some(partition)
}

/// When the shard with this id was opened, in Unix milliseconds.
pub fn time_of_shard(id: &str) -> Option<u64> {
    id.strip_prefix("shardId-")?.split_once('-')?.0.parse().ok()
}

/// Writes the names of a table's stream: its ARN, its label and the table.
fn write_names(out: &mut Vec<u8>, region: &str, table: &TableRow, stream: &Stream) {
    let [label, arn] = stream_names(region, table, stream);
    push(out, format_args!("\"StreamArn\":\"{arn}\",\"StreamLabel\":\"{label}\""));
    member(out, "TableName");
    write_string(out, &table.name);
}

/// Writes the response to ListStreams, from tables that have one.
pub fn write_streams(out: &mut Vec<u8>, region: &str, tables: &[TableRow], more: bool) {
    let mut streams = tables.iter().filter_map(|table| Some((table, table.features.stream?)));
    out.extend_from_slice(b"{\"Streams\":");
    write_list(out, *b"[]", streams.clone(), |out, (table, stream)| {
        out.push(b'{');
        write_names(out, region, table, &stream);
        out.push(b'}');
    });
    if let Some((table, stream)) = streams.next_back().filter(|_| more) {
        let [_, arn] = stream_names(region, table, &stream);
        push(out, format_args!(",\"LastEvaluatedStreamArn\":\"{arn}\""));
    }
    out.push(b'}');
}

pub fn write_stream_description(
    out: &mut Vec<u8>,
    region: &str,
    table: &TableRow,
    stream: &Stream,
    shards: &[ShardDescription],
    more: bool,
) {
    // Other table features may have changed since the stream was enabled.
    let status = match stream.is_on {
        true if table.features.told >= stream.since => "ENABLED",
        true => "ENABLING",
        false if table.features.told >= table.features.version => "DISABLED",
        false => "DISABLING",
    };
    out.extend_from_slice(b"{\"StreamDescription\":{");
    write_names(out, region, table, stream);
    let view = stream.view.name();
    push(out, format_args!(",\"StreamStatus\":\"{status}\",\"StreamViewType\":\"{view}\""));
    member(out, "CreationRequestDateTime");
    write_time(out, stream.made_ms);
    write_key_schema(out, [&table.schema.partition], &table.schema.sort);
    member(out, "Shards");
    write_list(out, *b"[]", shards, write_shard);
    if let Some(last) = shards.last().filter(|_| more) {
        push(out, format_args!(",\"LastEvaluatedShardId\":\"{}\"", last.id));
    }
    out.extend_from_slice(b"}}");
}

fn write_shard(out: &mut Vec<u8>, ShardDescription { id, parent, begins, ends }: &ShardDescription) {
    let number = |slot: Slot| sequence_number(FeedPosition::first_of(slot));
    push(out, format_args!("{{\"ShardId\":\"{id}\",\"SequenceNumberRange\":{{"));
    push(out, format_args!("\"StartingSequenceNumber\":\"{}\"", number(begins.next())));
    if let Some(ends) = ends {
        push(out, format_args!(",\"EndingSequenceNumber\":\"{}\"", number(*ends)));
    }
    out.push(b'}');
    if let Some(parent) = parent {
        push(out, format_args!(",\"ParentShardId\":\"{parent}\""));
    }
    out.push(b'}');
}

/// Writes the response to GetRecords. `iterator_at` encodes the iterator of a position.
///
/// The page ends before the record that would take it above 1 MB. Nodes limit their pages by stored bytes, which can be
/// a fraction of DynamoDB's sizes.
///
/// # Errors
/// A stored record that is malformed.
pub fn write_records<I: AsRef<[u8]>>(
    out: &mut Vec<u8>,
    page: &StreamRecords<'_, I>,
    iterator_at: impl FnOnce(FeedPosition) -> String,
) -> Result<(), ItemError> {
    out.extend_from_slice(b"{\"Records\":[");
    let mut next = page.next;
    let mut page_bytes = 0;
    for (number, (position, image)) in page.records.iter().enumerate() {
        let record = Record::parse(page.table, image.as_ref())?;
        page_bytes += record.size_bytes();
        if number > 0 {
            if page_bytes > PAGE_BYTES_MAX as u64 {
                next = Some(*position);
                break;
            }
            out.push(b',');
        }
        write_record(out, page, *position, &record)?;
    }
    out.push(b']');
    if let Some(next) = next.map(iterator_at) {
        push(out, format_args!(",\"NextShardIterator\":\"{next}\""));
    }
    out.push(b'}');
    Ok(())
}

impl<'a> Record<'a> {
    fn parse(table: &TableRow, image: &'a [u8]) -> Result<Record<'a>, ItemError> {
        let malformed = || ItemError::Malformed("a record of a stream".to_owned());
        let (header, change) = Change::parse(image).ok_or_else(malformed)?;
        let keys = keys_in(&table.schema, change.key).ok_or_else(malformed)?;
        let view = table.features.stream.map_or(StreamView::KeysOnly, |stream| stream.view);
        let (shows_new, shows_old) = match view {
            StreamView::KeysOnly => (false, false),
            StreamView::NewImage => (true, false),
            StreamView::OldImage => (false, true),
            StreamView::NewAndOldImages => (true, true),
        };
        // A replicated write may have had no room for its images.
        let new_image = change.new.filter(|_| shows_new && change.new_is_whole);
        let old_image = change.old.filter(|_| shows_old && change.old_is_whole);
        Ok(Record { change, timestamp: header.timestamp, view, keys, new_image, old_image })
    }

    /// Its keys and images, by DynamoDB's size rules.
    fn size_bytes(&self) -> u64 {
        let images = self.new_image.into_iter().chain(self.old_image);
        self.keys.size_bytes() as u64 + images.map(stored_item_bytes).sum::<u64>()
    }
}

fn write_record<I>(
    out: &mut Vec<u8>,
    page: &StreamRecords<'_, I>,
    turn: FeedPosition,
    record: &Record<'_>,
) -> Result<(), ItemError> {
    let Record { change, view, .. } = *record;
    let name = match (change.old, change.new) {
        (None, _) => "INSERT",
        (Some(_), Some(_)) => "MODIFY",
        (Some(_), None) => "REMOVE",
    };
    let id = xxh3_128(&[&page.partition.0.to_le_bytes()[..], &turn.to_bytes()].concat());
    push(out, format_args!("{{\"eventID\":\"{id:032x}\",\"eventName\":\"{name}\",\"eventVersion\":\"1.1\""));
    push(out, format_args!(",\"eventSource\":\"aws:dynamodb\",\"awsRegion\":\"{}\"", page.region));
    if change.cause == Cause::Expiry {
        let identity = r#","userIdentity":{"PrincipalId":"dynamodb.amazonaws.com","Type":"Service"}"#;
        out.extend_from_slice(identity.as_bytes());
    }
    let seconds = record.timestamp.0 / 1_000_000_000;
    push(out, format_args!(",\"dynamodb\":{{\"ApproximateCreationDateTime\":{seconds},\"Keys\":"));
    write_model(out, &record.keys);
    for (name, image) in [("NewImage", record.new_image), ("OldImage", record.old_image)] {
        let Some(image) = image else { continue };
        member(out, name);
        write_attributes(out, Item::read(image)?.attributes());
    }
    let bytes = record.size_bytes();
    push(out, format_args!(",\"SequenceNumber\":\"{}\"", sequence_number(turn)));
    push(out, format_args!(",\"SizeBytes\":{bytes},\"StreamViewType\":\"{}\"}}}}", view.name()));
    Ok(())
}

fn keys_in(schema: &KeySchema, key: &[u8]) -> Option<Attributes> {
    let (partition, sort) = decode_key(key)?;
    let keys = [&schema.partition].into_iter().chain(&schema.sort);
    let values = [partition].into_iter().chain(sort);
    Some(keys.zip(values).map(|(key, value)| (key.name.as_str(), value.to_attribute())).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::{attributes, indexed_table};
    use evenkeel_model::item::StoredHeader;
    use evenkeel_model::key::encode_item_key;
    use evenkeel_model::{AttributeValue, TableId, compact, encode_item, stamp_item};
    use serde_json::{Value, json};

    const CREATED_MS: u64 = 1_767_323_045_678;

    fn table(view: StreamView) -> TableRow {
        let mut table = indexed_table();
        table.features.stream = Some(Stream { view, since: 1, made_ms: CREATED_MS, is_on: true });
        table
    }

    fn written(write: impl FnOnce(&mut Vec<u8>)) -> Value {
        let mut out = Vec::new();
        write(&mut out);
        serde_json::from_slice(&out).unwrap()
    }

    /// The record of a change from one item to another.
    fn record(view: StreamView, cause: Cause, old: Option<&str>, new: Option<&str>) -> Value {
        let table = table(view);
        let item = |more: &str| attributes(&format!(r#"{{"pk":{{"S":"a"}},"sk":{{"N":"1"}}{more}}}"#));
        let key = encode_item_key(&table.schema, &item("")).unwrap();
        let old = old.map(|more| encode_item(&item(more)));
        let new = new.map(|more| encode_item(&item(more)));
        let change = Change {
            cause,
            stream: 1,
            index: TableId::default(),
            key: &key,
            old: old.as_deref(),
            old_is_whole: true,
            new: new.as_deref(),
            new_is_whole: true,
        };
        let mut image = change.encode();
        let timestamp = Timestamp(CREATED_MS * 1_000_000);
        stamp_item(&mut image, StoredHeader { item_bytes: 0, timestamp, slot: Slot(7) });
        let turn = FeedPosition { slot: Slot(7), ordinal: 1 };
        let region = "eu-west-1";
        let partition = PartitionId(3);
        let page = StreamRecords { region, table: &table, partition, records: &[(turn, image)], next: None };
        written(|out| write_records(out, &page, |_| String::new()).unwrap())["Records"][0].take()
    }

    /// The sizes of the records in the first page of a closed shard, and the ordinal at which the next page starts. The
    /// shard has one transaction, which inserts this many items with this value.
    fn first_page(view: StreamView, value: &AttributeValue, count: u16) -> (Vec<u64>, Option<String>) {
        let table = table(view);
        let item = Attributes::from_iter([
            ("pk", AttributeValue::S("a".to_owned())),
            ("sk", AttributeValue::N(1u64.into())),
            ("v", value.clone()),
        ]);
        let key = encode_item_key(&table.schema, &item).unwrap();
        let new = compact::encode(&item);
        let change = Change {
            cause: Cause::Request,
            stream: 1,
            index: TableId::default(),
            key: &key,
            old: None,
            old_is_whole: true,
            new: Some(new.as_slice()),
            new_is_whole: true,
        };
        let records: Vec<_> =
            (0..count).map(|ordinal| (FeedPosition { slot: Slot(7), ordinal }, change.encode())).collect();
        let region = "eu-west-1";
        let partition = PartitionId(3);
        let page = StreamRecords { region, table: &table, partition, records: &records, next: None };
        let found = written(|out| write_records(out, &page, |next| next.ordinal.to_string()).unwrap());
        let size = |record: &Value| record["dynamodb"]["SizeBytes"].as_u64().unwrap();
        let sizes = found["Records"].as_array().unwrap().iter().map(size).collect();
        (sizes, found["NextShardIterator"].as_str().map(str::to_owned))
    }

    #[test]
    fn a_page_ends_before_the_record_that_exceeds_one_megabyte() {
        // DynamoDB counts four bytes for each of these lists.
        let lists = AttributeValue::L(vec![AttributeValue::L(Vec::new()); 20_000]);
        let (sizes, next) = first_page(StreamView::NewImage, &lists, 20);
        assert_eq!((sizes.len(), next.as_deref()), (13, Some("13")));
        let (sizes, next) = first_page(StreamView::KeysOnly, &lists, 20);
        assert_eq!((sizes.len(), next), (20, None), "images that are not shown do not count");

        // The keys take 7 bytes in the record and again in its image, and the value's name takes one.
        let quarter = AttributeValue::S("x".repeat(PAGE_BYTES_MAX / 4 - 15));
        let full = vec![PAGE_BYTES_MAX as u64 / 4; 4];
        assert_eq!(first_page(StreamView::NewImage, &quarter, 4), (full.clone(), None));
        assert_eq!(first_page(StreamView::NewImage, &quarter, 5), (full, Some("4".to_owned())));
    }

    #[test]
    fn records_follow_the_stream_view_type() {
        let note = r#","note":{"S":"new"}"#;
        let found = record(StreamView::NewAndOldImages, Cause::Request, Some(""), Some(note));
        let keys = json!({"pk": {"S": "a"}, "sk": {"N": "1"}});
        let expected = json!({
            "eventID": found["eventID"],
            "eventName": "MODIFY",
            "eventVersion": "1.1",
            "eventSource": "aws:dynamodb",
            "awsRegion": "eu-west-1",
            "dynamodb": {
                "ApproximateCreationDateTime": 1_767_323_045,
                "Keys": keys,
                "NewImage": {"pk": {"S": "a"}, "sk": {"N": "1"}, "note": {"S": "new"}},
                "OldImage": keys,
                "SequenceNumber": "100000000000000000000000458753",
                "SizeBytes": 28,
                "StreamViewType": "NEW_AND_OLD_IMAGES",
            },
        });
        assert_eq!(found, expected);
        assert_eq!(found["eventID"].as_str().unwrap().len(), 32);
        let cases = [
            (StreamView::KeysOnly, None, Some(""), "INSERT", [false, false]),
            (StreamView::NewImage, Some(""), Some(note), "MODIFY", [true, false]),
            (StreamView::OldImage, Some(""), Some(note), "MODIFY", [false, true]),
            (StreamView::NewAndOldImages, Some(""), None, "REMOVE", [false, true]),
        ];
        for (view, old, new, name, images) in cases {
            let found = record(view, Cause::Expiry, old, new);
            assert_eq!(
                (&found["eventName"], &found["userIdentity"]["Type"]),
                (&json!(name), &json!("Service"))
            );
            let shown = ["NewImage", "OldImage"].map(|image| found["dynamodb"].get(image).is_some());
            assert_eq!(shown, images, "{view:?}");
        }
    }

    #[test]
    fn a_stream_is_described_with_its_shards() {
        let table = table(StreamView::KeysOnly);
        let stream = table.features.stream.unwrap();
        assert_eq!(time_of_shard(&shard_id(5, PartitionId(10))), Some(5));
        let shard = |partition, parent: Option<u64>, begins, ends: Option<u64>| ShardDescription {
            id: shard_id(5, PartitionId(partition)),
            parent: parent.map(|parent| shard_id(5, PartitionId(parent))),
            begins: Slot(begins),
            ends: ends.map(Slot),
        };
        let shards = [shard(10, None, 0, Some(2)), shard(11, Some(10), 2, None)];
        assert_eq!(partition_of_shard(&shards[0].id), Some(PartitionId(10)));
        assert_eq!(["shardId-5-a", "shardId", ""].map(partition_of_shard), [None; 3]);
        let found = written(|out| write_stream_description(out, "eu-west-1", &table, &stream, &shards, true));
        let found = &found["StreamDescription"];
        let arn = "arn:aws:dynamodb:eu-west-1:000000000000:table/abc/stream/2026-01-02T03:04:05.678";
        assert_eq!((&found["StreamArn"], &found["StreamStatus"]), (&json!(arn), &json!("ENABLED")));
        assert_eq!(found["KeySchema"][1]["AttributeName"], "sk");
        let first = "shardId-00000000000000000005-000000000000000a";
        let second = "shardId-00000000000000000005-000000000000000b";
        let [one, two, three] = [
            "100000000000000000000000065536",
            "100000000000000000000000131072",
            "100000000000000000000000196608",
        ];
        let expected = json!([
            {
                "ShardId": first,
                "SequenceNumberRange": {"StartingSequenceNumber": one, "EndingSequenceNumber": two},
            },
            {
                "ShardId": second,
                "SequenceNumberRange": {"StartingSequenceNumber": three},
                "ParentShardId": first,
            },
        ]);
        assert_eq!((&found["Shards"], &found["LastEvaluatedShardId"]), (&expected, &json!(second)));
        let listed = written(|out| write_streams(out, "eu-west-1", std::slice::from_ref(&table), true));
        assert_eq!(
            (&listed["Streams"][0]["StreamArn"], &listed["LastEvaluatedStreamArn"]),
            (&json!(arn), &json!(arn))
        );
    }
}
