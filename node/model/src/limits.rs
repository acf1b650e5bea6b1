//! Every limit of the data model, with its unit; relations between them are proved at compile time.
//!
//! Source: "Quotas and limits in Amazon DynamoDB" in its developer guide. The log, the wire and the front have limits
//! of their own, in `limits.rs` of their crates. Where those depend on these, assertions say so.

/// Largest item: names and values by DynamoDB's size rules.
pub const ITEM_BYTES_MAX: usize = 400 * 1024;
/// Largest partition key value.
pub const PARTITION_KEY_BYTES_MAX: usize = 2048;
/// Largest sort key value.
pub const SORT_KEY_BYTES_MAX: usize = 1024;
/// Deepest nesting of lists and maps in an attribute that is written. The guide speaks of 32 levels, of which the
/// attribute itself is the first.
pub const NESTING_LEVELS_MAX: usize = 31;
/// Deepest nesting of lists and maps that is read. Older stored items may have one level more than is written now, and
/// so may the values that an expression compares with.
pub const NESTING_LEVELS_READ_MAX: usize = 32;
/// Longest attribute name.
pub const ATTRIBUTE_NAME_BYTES_MAX: usize = 65_535;
/// Longest name of a key attribute.
pub const KEY_ATTRIBUTE_NAME_BYTES_MAX: usize = 255;
/// Shortest and longest table name.
pub const TABLE_NAME_BYTES_MIN: usize = 3;
/// See [`TABLE_NAME_BYTES_MIN`].
pub const TABLE_NAME_BYTES_MAX: usize = 255;
/// Tags of one table.
pub const TAGS_MAX: usize = 50;
/// Characters of a tag's key, at most.
pub const TAG_KEY_CHARACTERS_MAX: usize = 128;
/// Characters of a tag's value, at most.
pub const TAG_VALUE_CHARACTERS_MAX: usize = 256;
/// Maximum data read per Query or Scan page, before any filter.
pub const PAGE_BYTES_MAX: usize = 1024 * 1024;
/// Maximum writes per BatchWriteItem.
pub const BATCH_WRITE_ITEMS_MAX: usize = 25;
/// Maximum segments of a parallel scan.
pub const SCAN_SEGMENTS_MAX: u32 = 1_000_000;
/// Maximum keys per BatchGetItem.
pub const BATCH_GET_KEYS_MAX: usize = 100;
/// Maximum total item size in a BatchGetItem response.
pub const BATCH_GET_BYTES_MAX: u64 = 16 * 1024 * 1024;
/// Largest HTTP request body, and largest sum of a batch.
pub const REQUEST_BODY_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Longest expression text.
pub const EXPRESSION_BYTES_MAX: usize = 4096;
/// Bytes of all values that the expressions of one request refer to.
pub const EXPRESSION_VALUES_BYTES_MAX: usize = 2 * 1024 * 1024;

/// Local secondary indexes per table. Their ids are encoded in keys.
pub const LOCAL_INDEXES_MAX: usize = 5;
/// Global secondary indexes of one table.
pub const GLOBAL_INDEXES_MAX: usize = 20;
/// Vector indexes of one table. They do not count as global secondary indexes.
pub const VECTOR_INDEXES_MAX: usize = 5;
/// Dimensions of a vector index.
pub const VECTOR_DIMENSIONS_MAX: usize = 4096;
/// Inline filter attributes of a vector index.
pub const VECTOR_FILTERS_MAX: usize = 18;
/// Largest value of an inline filter attribute.
pub const VECTOR_FILTER_BYTES_MAX: usize = 10 * 1024;
/// Results of one vector search.
pub const VECTOR_TOP_K_MAX: usize = 100;
/// The least that a vector search, or a write to a vector index, is charged.
pub const VECTOR_REQUEST_BYTES_MIN: u64 = 1024;
/// Attributes of a global index's partition key, and of its sort key.
pub const INDEX_KEY_ATTRIBUTES_MAX: usize = 4;
/// Attributes that all indexes of a table together name in their projections.
pub const PROJECTED_ATTRIBUTES_MAX: usize = 100;
/// Maximum item collection size in a table with local indexes, including index rows.
pub const COLLECTION_BYTES_MAX: u64 = 10 * 1024 * 1024 * 1024;
/// Items of one transaction.
pub const TRANSACTION_ITEMS_MAX: usize = 100;
/// Data of one transaction, by item sizes.
pub const TRANSACTION_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Data of the actions that one partition gets in one message.
pub const TRANSACTION_ALONE_BYTES_MAX: usize = 1024 * 1024;
/// Stream record retention, in milliseconds.
pub const STREAM_KEPT_MS: u64 = 24 * 3600 * 1000;
/// Retention of a transaction's idempotency token, in milliseconds.
pub const TOKENS_KEPT_MS: u64 = 10 * 60 * 1000;
/// Maximum encoded size of a table's features.
pub const FEATURES_BYTES_MAX: usize = 128 * 1024;

/// Largest encoded key of an item: hash, two type tags, every byte of both keys escaped, two terminators, index id.
pub const ITEM_KEY_BYTES_MAX: usize =
    8 + 1 + 2 * PARTITION_KEY_BYTES_MAX + 2 + 1 + 1 + 2 * SORT_KEY_BYTES_MAX + 2;
/// Largest encoded key of a row of a global index: its own attributes with a tag and a terminator each, and the item's
/// key in the table without hash and index id.
pub const INDEX_KEY_BYTES_MAX: usize =
    ITEM_KEY_BYTES_MAX - 6 + 2 * 3 * INDEX_KEY_ATTRIBUTES_MAX + (ITEM_KEY_BYTES_MAX - 8 - 1);
/// Largest encoded key in a partition. System rows have the longest (`aside`).
pub const ENCODED_KEY_BYTES_MAX: usize = 12_416;
/// Largest encoded item: header and archive. The worst case is a list of sets that hold one empty string each.
pub const ENCODED_ITEM_BYTES_MAX: usize = 17 * ITEM_BYTES_MAX + 4096;
/// Largest stored row. Only items of version 1 can exceed it; earlier releases packed those.
pub const STORED_ITEM_BYTES_MAX: usize = 10 * ITEM_BYTES_MAX;

/// What a system row appends to its item's key: marker, kind and token.
const KEY_SUFFIX_BYTES_MAX: usize = 4 + size_of::<u128>();

const _: () = assert!(INDEX_KEY_BYTES_MAX == 12_327, "partitions hold such keys");
const _: () = assert!(INDEX_KEY_BYTES_MAX + 2 * KEY_SUFFIX_BYTES_MAX <= ENCODED_KEY_BYTES_MAX);
const _: () = assert!(
    2 * (ITEM_KEY_BYTES_MAX + KEY_SUFFIX_BYTES_MAX) + size_of::<u64>() <= ENCODED_KEY_BYTES_MAX,
    "a row says behind the lower bound of its partition when something else is due"
);
const _: () = assert!(TRANSACTION_ALONE_BYTES_MAX > 2 * ITEM_BYTES_MAX, "an item at the limit fits in");
const _: () = assert!(PAGE_BYTES_MAX > 2 * ITEM_BYTES_MAX, "a page holds an item at the limit");
const _: () = assert!(NESTING_LEVELS_READ_MAX >= NESTING_LEVELS_MAX, "what is written can be read");
const _: () = assert!(REQUEST_BODY_BYTES_MAX > BATCH_WRITE_ITEMS_MAX * ITEM_BYTES_MAX);
