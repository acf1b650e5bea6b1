//! Requests by table name. They supply a key hint before the schema is known, so that one look-up finds both the table
//! and the partition.

use crate::api::table_lookup::KeyHint;
use crate::client::Client;
use crate::limits::CONFIRM_TIMEOUT;
use evenkeel_caller::Error;
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::limits::{ITEM_KEY_BYTES_MAX, KEY_ATTRIBUTE_NAME_BYTES_MAX, PARTITION_KEY_BYTES_MAX};
use evenkeel_model::{Attribute, AttributeValue, Attributes, encode_item};
use std::sync::Arc;
use tokio::time::timeout;

/// Maximum attribute bytes in a look-up. Larger items are routed once their table is known.
const ATTRIBUTES_BYTES_MAX: usize = 8 * 1024;
/// This many attributes exceed that size whatever they hold, so further ones need not be copied.
const ATTRIBUTES_MAX: usize = ATTRIBUTES_BYTES_MAX / 16;

/// Runs a request on a named table, with `$hint` as the key hint. If it is rejected because the table was recreated
/// since it was cached, it restarts on the new table. One operation timeout covers everything.
macro_rules! with_table {
    ($client:expr, $name:expr, $hint:expr, |$opened:ident, $table:ident| $work:expr) => {{
        let mut client = $client.for_one_request();
        loop {
            let ($opened, $table) = client.open_table($name, $hint).await?;
            let result = async { $work }.await;
            let is_settled = !$crate::api::named_table::may_be_stale(&result)
                || $opened.are_current(std::slice::from_ref(&$table)).await;
            if is_settled {
                break result;
            }
            client = $opened.surely();
        }
    }};
}
pub(crate) use with_table;

/// Whether the error may be due to a stale table definition.
pub(crate) fn may_be_stale<T>(result: &Result<T, Error>) -> bool {
    matches!(result, Err(Error::TableNotFound { .. } | Error::TableInUse { .. } | Error::Invalid { .. }))
}

#[doc(hidden)]
impl Client {
    /// Whether these tables still own their names and have the same indexes. Call this before rejecting a request for
    /// its keys, since a table may have been recreated. Returns true if there is no prompt response.
    pub async fn are_current(&self, tables: &[Arc<TableRow>]) -> bool {
        let client = self.surely();
        let future = async {
            for table in tables {
                match client.open_table(&table.name, || KeyHint::Nothing).await {
                    Ok((_, newest)) if (newest.id, newest.version) != (table.id, table.version) => {
                        return false;
                    }
                    Err(Error::TableNotFound { .. } | Error::TableInUse { .. }) => return false,
                    _ => {}
                }
            }
            true
        };
        timeout(CONFIRM_TIMEOUT, future).await.unwrap_or(true)
    }
}

impl KeyHint {
    /// A hint from attributes that include the key.
    pub fn among(item: &Attributes) -> KeyHint {
        let keys = item.iter().filter(|attribute| may_be_key(attribute)).take(ATTRIBUTES_MAX).cloned();
        let encoded = encode_item(&Attributes::new(keys.collect()));
        if encoded.len() <= ATTRIBUTES_BYTES_MAX { KeyHint::Item(encoded) } else { KeyHint::Nothing }
    }

    /// A hint from an encoded key or the starting bound of a range.
    pub fn at(key: Vec<u8>) -> KeyHint {
        if key.len() <= ITEM_KEY_BYTES_MAX { KeyHint::Encoded(key) } else { KeyHint::Nothing }
    }
}

fn may_be_key(Attribute { name, value }: &Attribute) -> bool {
    let is_scalar = matches!(value, AttributeValue::S(_) | AttributeValue::N(_) | AttributeValue::B(_));
    is_scalar && value.size_bytes() <= PARTITION_KEY_BYTES_MAX && name.len() <= KEY_ATTRIBUTE_NAME_BYTES_MAX
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::tables::CreateTable;
    use crate::testing::Cluster;
    use evenkeel_model::{ItemView, KeyType, Number};
    use tokio::time::Instant;

    fn text(bytes: usize) -> AttributeValue {
        AttributeValue::S("x".repeat(bytes))
    }

    /// Samples a request's deadline twice, then that of its background work.
    async fn deadlines(client: &Client) -> Result<[Instant; 3], Error> {
        with_table!(client, "berths", || KeyHint::Nothing, |opened, table| {
            Ok([opened.deadline(), opened.surely().deadline(), opened.untraced().deadline()])
        })
    }

    #[tokio::test]
    async fn the_look_up_of_a_table_takes_its_time_from_the_request() {
        let cluster = Cluster::start().await;
        let client = cluster.client().await;
        let table = CreateTable::with_keys("berths", ("port", KeyType::S), None);
        client.create_table_if_missing(table).await.unwrap();
        let [first, second, behind] = deadlines(&client).await.unwrap();
        assert_eq!(first, second);
        assert!(behind > first && client.deadline() > first, "others have time of their own");
    }

    /// The attribute names included in a look-up.
    fn taken(item: &Attributes) -> Option<Vec<String>> {
        let KeyHint::Item(item) = KeyHint::among(item) else { return None };
        let attributes = ItemView::check(&item).unwrap().to_attributes().into_vec();
        Some(attributes.into_iter().map(|attribute| attribute.name).collect())
    }

    #[test]
    fn key_hints_omit_non_key_attributes_and_are_bounded() {
        let long = "n".repeat(KEY_ATTRIBUTE_NAME_BYTES_MAX + 1);
        let item = [
            ("blob", AttributeValue::B(vec![0])),
            ("flag", AttributeValue::Bool(true)),
            ("list", AttributeValue::L(vec![text(1)])),
            ("long", text(PARTITION_KEY_BYTES_MAX + 1)),
            ("number", AttributeValue::N(Number::from(7))),
            ("text", text(PARTITION_KEY_BYTES_MAX)),
            (long.as_str(), text(1)),
        ];
        let expected = ["blob", "number", "text"].map(str::to_owned).to_vec();
        assert_eq!(taken(&Attributes::from_iter(item)), Some(expected));
        let many = (0..5).map(|number| (number.to_string(), text(PARTITION_KEY_BYTES_MAX)));
        assert_eq!(taken(&Attributes::from_iter(many)), None);
    }
}
