//! A table's load per partition, hot keys and replica placement.

use crate::json_view;
use evenkeel_client_core::{
    Client, Error, Heat, HotKey, PartitionDescription, PartitionHeat, ReplicaDescription,
};
use evenkeel_model::hex::Hex;
use evenkeel_model::key::decode_beginning;
use evenkeel_model::{KeyValue, MemberKind};
use serde_json::{Value, json};

/// Longer keys are truncated.
const KEY_CHARACTERS_MAX: usize = 80;

/// The load on a table's partitions, in key order.
///
/// # Errors
/// Those of [`Client::heat`].
pub async fn heat(client: &Client, table: &str) -> Result<Value, Error> {
    Ok(client.heat(table).await?.iter().map(partition).collect())
}

/// A table's replicas and leaders.
///
/// # Errors
/// Those of [`Admin::table_partitions`].
pub async fn copies(client: &Client, table: &str) -> Result<Value, Error> {
    let partitions = client.admin().table_partitions(table).await?;
    let row = |partition: &PartitionDescription| {
        let copies: Vec<Value> = partition.replicas.iter().map(|replica| copy(partition, replica)).collect();
        json!({ "partition": partition.partition.0, "copies": copies })
    };
    Ok(partitions.iter().map(row).collect())
}

fn partition(partition: &PartitionHeat) -> Value {
    let PartitionHeat { partition, lower, upper, heat } = partition;
    let mut row = json!({
        "partition": partition.0,
        "from": position(lower),
        "until": upper.as_deref().map_or(1.0, position),
        "begins": text(lower),
    });
    match heat {
        Err(reason) => row["unknown"] = json!(reason),
        Ok(Heat { used, refused_permille, remedy, keys }) => {
            row["reads"] = json!(used.reads.as_f64());
            row["writes"] = json!(used.writes.as_f64());
            row["refused"] = json!(f64::from(*refused_permille) / 1000.0);
            row["remedy"] = json!(json_view::remedy(*remedy));
            row["keys"] = keys.iter().map(hot_key).collect();
        }
    }
    row
}

fn hot_key(HotKey { key, is_whole, permille }: &HotKey) -> Value {
    let mut shown = text(key).unwrap_or_else(|| Hex(key).to_string());
    if !is_whole && !shown.ends_with('…') {
        shown.push('…');
    }
    json!({ "key": shown, "part": f64::from(*permille) / 1000.0 })
}

fn copy(partition: &PartitionDescription, replica: &ReplicaDescription) -> Value {
    let mut copy = json!({ "node": replica.node.0, "zone": replica.zone });
    match &replica.state {
        Err(reason) => copy["away"] = json!(reason),
        Ok(report) => {
            copy["leads"] = json!(report.leads);
            copy["log_only"] = json!(replica.kind == MemberKind::Log);
            copy["lag"] = json!(partition.lag(report));
        }
    }
    copy
}

/// An encoded key's position in the key space, from 0 to 1, by its hash prefix.
fn position(key: &[u8]) -> f64 {
    let mut hash = [0; 8];
    let known = key.len().min(hash.len());
    hash[..known].copy_from_slice(&key[..known]);
    u64::from_be_bytes(hash) as f64 / u64::MAX as f64
}

/// Formats the values in an encoded key or prefix; `None` if it has none.
fn text(key: &[u8]) -> Option<String> {
    let (partition, sort) = decode_beginning(key)?;
    let value = |value: KeyValue| match value {
        KeyValue::S(text) => text,
        KeyValue::N(number) => number.to_string(),
        KeyValue::B(bytes) => Hex(&bytes).to_string(),
    };
    let text = [partition].into_iter().chain(sort).map(value).collect::<Vec<_>>().join(" ");
    Some(match text.char_indices().nth(KEY_CHARACTERS_MAX) {
        Some((end, _)) => text[..end].to_owned() + "…",
        None => text,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_client_core::Remedy;
    use evenkeel_model::key::{encode_key, even_bounds};
    use evenkeel_model::units::Usage;
    use evenkeel_model::{Number, PartitionId, Units};

    #[test]
    fn partition_positions_follow_their_keys() {
        let bounds: Vec<f64> = even_bounds(4).iter().map(|bound| position(bound)).collect();
        let is_near = |(found, expected): (&f64, f64)| (found - expected).abs() < 1e-9;
        assert!(bounds.iter().zip([0.0, 0.25, 0.5, 0.75]).all(is_near), "{bounds:?}");
    }

    #[test]
    fn keys_are_formatted_readably() {
        let key = encode_key(&KeyValue::S("Aurora".to_owned()), Some(&KeyValue::N(Number::from(7))));
        let keys = vec![
            HotKey { key: key.clone(), is_whole: true, permille: 820 },
            HotKey { key: key[..12].to_vec(), is_whole: false, permille: 20 },
        ];
        let used = Usage { reads: Units::whole(3), writes: Units::whole(5) };
        let heat = Heat { used, refused_permille: 125, remedy: Remedy::OneKey, keys };
        let shown =
            partition(&PartitionHeat { partition: PartitionId(7), lower: key, upper: None, heat: Ok(heat) });
        assert_eq!((&shown["begins"], &shown["until"]), (&json!("Aurora 7"), &json!(1.0)));
        assert_eq!((&shown["writes"], &shown["refused"]), (&json!(5.0), &json!(0.125)));
        assert_eq!(shown["keys"][0], json!({ "key": "Aurora 7", "part": 0.82 }));
        assert_eq!(shown["keys"][1]["key"], json!("Aur…"), "{shown}");
    }
}
