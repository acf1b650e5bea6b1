//! `evenkeel table hot`: a table's hottest partitions and keys, and their mitigation.

use super::display;
use crate::error::CommandError;
use crate::output::columns;
use evenkeel_client_core::{Heat, HotKey, PartitionHeat, Remedy};
use evenkeel_model::catalogue::{Rates, TableRow};
use evenkeel_model::cold::IndirectSort;
use evenkeel_model::compact;
use evenkeel_model::hex::Hex;
use evenkeel_model::key::decode_beginning;
use evenkeel_model::units::Usage;
use evenkeel_model::{Attributes, KeySchema, KeyValue, Units};
use serde_json::{Value, json};

/// Maximum keys in text output.
const KEYS_MAX: usize = 10;
/// Weight of reads against the partition limit: DynamoDB allows three times as many reads as writes.
const READS_PER_WRITE: f64 = 3.0;
/// Utilization from which a table may be throttled. Below 1, because the rates are fluctuating averages.
const NEAR_LIMIT: f64 = 0.8;

/// A partition's weighted load; 0 if unreported.
fn load(partition: &PartitionHeat) -> f64 {
    let used = partition.heat.as_ref().map(|heat| heat.used).unwrap_or_default();
    used.writes.as_f64() + used.reads.as_f64() / READS_PER_WRITE
}

/// Sorts partitions by descending load.
pub fn by_load(mut partitions: Vec<PartitionHeat>) -> Vec<PartitionHeat> {
    partitions.sort_indirect_by(|one, other| load(other).total_cmp(&load(one)));
    partitions
}

/// Text output: one line per partition, hot key and reached table limit.
pub fn text(partitions: &[PartitionHeat], table: &TableRow) -> String {
    let row = |partition: &PartitionHeat| {
        let (number, from) = (partition.partition.to_string(), bound(&partition.lower));
        match &partition.heat {
            Err(reason) => [number, from, "?".into(), "?".into(), "?".into(), format!("unknown: {reason}")],
            Ok(heat) => {
                let figure = |units: Units| format!("{:.1}", units.as_f64());
                let [reads, writes] = [heat.used.reads, heat.used.writes].map(figure);
                [number, from, reads, writes, percent(heat.refused_permille), remedy(heat)]
            }
        }
    };
    let head = ["PARTITION", "KEYS FROM", "READ UNITS/S", "WRITE UNITS/S", "THROTTLED", "ACTION"];
    let mut text = columns(head, &partitions.iter().map(row).collect::<Vec<_>>());
    let keys = keys(partitions);
    if !keys.is_empty() {
        text += &format!("\n{}", columns(["PARTITION", "SHARE", "KEY"], &keys));
    }
    match limits(partitions, table) {
        limits if limits.is_empty() => text,
        limits => format!("{text}\n{limits}"),
    }
}

/// The table-level limits that are reached. Partitions never see requests throttled by these.
fn limits(partitions: &[PartitionHeat], table: &TableRow) -> String {
    let set = match table.throughput {
        Some(units) => Rates { read_units: Some(units.read_units), write_units: Some(units.write_units) },
        None => table.settings.on_demand_max,
    };
    let mut used = Usage::default();
    let known = partitions.iter().filter_map(|partition| partition.heat.as_ref().ok());
    known.for_each(|heat| used += heat.used);
    let line = |(way, used, limit): (&str, Units, Option<u64>)| {
        let (used, limit) = (used.as_f64(), limit?);
        let text = format!(
            "The table's limit is {limit} {way} units per second, and {used:.1} are used. If requests are \
             throttled, raise the limit or reduce the load.\n"
        );
        (used >= limit as f64 * NEAR_LIMIT).then_some(text)
    };
    let ways = [("read", used.reads, set.read_units), ("write", used.writes, set.write_units)];
    ways.into_iter().filter_map(line).collect()
}

/// The table's hottest keys.
fn keys(partitions: &[PartitionHeat]) -> Vec<[String; 3]> {
    let mut keys: Vec<_> = partitions.iter().flat_map(keys_of).collect();
    keys.sort_indirect_by(|one, other| other.0.total_cmp(&one.0));
    keys.into_iter().take(KEYS_MAX).map(|(_, row)| row).collect()
}

/// The load and display row of each hot key in a partition.
fn keys_of(partition: &PartitionHeat) -> Vec<(f64, [String; 3])> {
    let Ok(heat) = &partition.heat else { return Vec::new() };
    let row = |key: &HotKey| {
        let part = format!("{} of it", percent(key.permille));
        (load(partition) * f64::from(key.permille), [partition.partition.to_string(), part, key_text(key)])
    };
    heat.keys.iter().map(row).collect()
}

fn percent(permille: u16) -> String {
    format!("{} %", f64::from(permille) / 10.0)
}

fn remedy(heat: &Heat) -> String {
    let text = match heat.remedy {
        Remedy::NotNeeded => "none: within its limit",
        Remedy::Watched => "none yet: hot only briefly",
        Remedy::Split => "will be split as soon as a split is possible and helps",
        Remedy::OneKey => {
            let part = heat.keys.first().map_or("most".to_owned(), |key| percent(key.permille));
            return format!(
                "one key takes {part} of the load, and a key cannot be split: spread the load over several keys"
            );
        }
        Remedy::Moves => "the load moves through the keys in order, so a split would not help",
    };
    text.to_owned()
}

/// Formats the values of an encoded key or prefix; `None` if it contains none.
fn values(key: &[u8]) -> Option<String> {
    let (partition, sort) = decode_beginning(key)?;
    let text = |value: KeyValue| display::cell(Some(&value.to_attribute()));
    Some([partition].into_iter().chain(sort).map(text).collect::<Vec<_>>().join(" "))
}

fn key_text(key: &HotKey) -> String {
    match values(&key.key) {
        Some(text) if key.is_whole || text.ends_with('…') => text,
        Some(text) => text + "…",
        None => Hex(&key.key).to_string(),
    }
}

/// Where a partition begins: at a key if it was split, otherwise at a hash.
fn bound(lower: &[u8]) -> String {
    if lower.is_empty() { "-".to_owned() } else { values(lower).unwrap_or_else(|| Hex(lower).to_string()) }
}

/// JSON output.
///
/// # Errors
/// A key cannot be read.
pub fn as_json(partitions: &[PartitionHeat], schema: &KeySchema) -> Result<Value, CommandError> {
    let row = |partition: &PartitionHeat| -> Result<Value, CommandError> {
        let mut row = json!({
            "partition": partition.partition.0,
            "lower": Hex(&partition.lower).to_string(),
            "upper": partition.upper.as_deref().map(|upper| Hex(upper).to_string()),
        });
        match &partition.heat {
            Err(reason) => row["unknown"] = json!(reason),
            Ok(heat) => {
                row["read_units"] = json!(heat.used.reads.as_f64());
                row["write_units"] = json!(heat.used.writes.as_f64());
                row["refused"] = json!(f64::from(heat.refused_permille) / 1000.0);
                row["remedy"] = json!(evenkeel_console::json_view::remedy(heat.remedy));
                let keys: Result<Vec<Value>, CommandError> =
                    heat.keys.iter().map(|key| key_as_json(key, schema)).collect();
                row["keys"] = Value::Array(keys?);
            }
        }
        Ok(row)
    };
    Ok(Value::Array(partitions.iter().map(row).collect::<Result<_, _>>()?))
}

/// The key as item attributes. A truncated key lacks all or part of its last value.
fn key_as_json(key: &HotKey, schema: &KeySchema) -> Result<Value, CommandError> {
    let (partition, sort) = decode_beginning(&key.key).unzip();
    let names = [Some(&schema.partition), schema.sort.as_ref()].into_iter().flatten();
    let values = [partition, sort.flatten()].into_iter().flatten();
    let attributes: Attributes =
        names.zip(values).map(|(of, value)| (of.name.clone(), value.to_attribute())).collect();
    let json = display::json(&compact::encode(&attributes))?;
    let item: Value = evenkeel_json::with_items(json.as_ref()).expect("it was written as JSON");
    Ok(json!({ "key": item, "is_whole": key.is_whole, "part": f64::from(key.permille) / 1000.0 }))
}

#[cfg(test)]
mod tests {
    use super::super::keys::tests::table;
    use super::*;
    use evenkeel_model::catalogue::Throughput;
    use evenkeel_model::key::encode_key;
    use evenkeel_model::{Number, PartitionId};

    fn key(ship: &str, leg: u64) -> Vec<u8> {
        encode_key(&KeyValue::S(ship.to_owned()), Some(&KeyValue::N(Number::from(leg))))
    }

    fn hot(key: &[u8], is_whole: bool, permille: u16) -> HotKey {
        HotKey { key: key.to_vec(), is_whole, permille }
    }

    /// One partition for each of these.
    fn partitions(heats: Vec<(u64, Remedy, Vec<HotKey>)>) -> Vec<PartitionHeat> {
        let partition = |(number, (writes, remedy, keys)): (u64, (u64, Remedy, Vec<HotKey>))| PartitionHeat {
            partition: PartitionId(number),
            lower: if number == 1 { Vec::new() } else { key("Aurora", number) },
            upper: None,
            heat: Ok(Heat {
                used: Usage { reads: Units::whole(3), writes: Units::whole(writes) },
                refused_permille: 125,
                remedy,
                keys,
            }),
        };
        (1..).zip(heats).map(partition).collect()
    }

    #[test]
    fn the_hottest_partition_comes_first_with_advice() {
        let (whole, long) = (key("Evenkeel", 7), key(&"é".repeat(60), 1));
        let mut found = partitions(vec![
            (10, Remedy::Watched, vec![hot(&long[..100], false, 900)]),
            (990, Remedy::OneKey, vec![hot(&whole, true, 820), hot(&key("Aurora", 9), true, 20)]),
        ]);
        found.push(PartitionHeat { heat: Err("no answer".to_owned()), ..found[0].clone() });
        let text = text(&by_load(found), &table("ship:S", Some("leg:N")));
        let lines: Vec<&str> = text.lines().collect();
        let one_key =
            "one key takes 82 % of the load, and a key cannot be split: spread the load over several keys";
        assert!(lines[1].starts_with("2          Aurora 2") && lines[1].ends_with(one_key), "{text}");
        assert!(lines[2].contains(" 12.5 % ") && lines[2].ends_with("hot only briefly"), "{text}");
        assert!(lines[3].ends_with("unknown: no answer"), "{text}");
        assert_eq!(lines[6], "2          82 % of it  Evenkeel 7");
        assert_eq!(lines[7], "2          2 % of it   Aurora 9", "20 of 990 are more than all of 10");
        assert!(lines[8].starts_with("1          90 % of it  éé") && lines[8].ends_with("é…"), "{text}");
    }

    #[test]
    fn limits_of_the_table_are_named_once_they_are_reached() {
        let found = partitions(vec![(10, Remedy::NotNeeded, vec![]), (30, Remedy::NotNeeded, vec![])]);
        let mut table = table("ship:S", None);
        assert_eq!(limits(&found, &table), "");
        table.settings.on_demand_max = Rates { read_units: Some(100), write_units: Some(45) };
        let output = "The table's limit is 45 write units per second, and 40.0 are used. ";
        let text = text(&found, &table);
        assert!(text.lines().last().is_some_and(|line| line.starts_with(output)), "{text}");
        table.throughput = Some(Throughput { read_units: 5, write_units: 100 });
        assert!(
            limits(&found, &table).starts_with("The table's limit is 5 read units per second, and 6.0 are")
        );
    }

    #[test]
    fn json_keys_use_the_item_format() {
        let whole = key("Evenkeel", 7);
        // The second key lacks its number.
        let keys = vec![hot(&whole, true, 500), hot(&whole[..20], false, 250)];
        let table = table("ship:S", Some("leg:N"));
        let output = as_json(&partitions(vec![(5, Remedy::Split, keys)]), &table.schema).unwrap();
        assert_eq!((&output[0]["remedy"], &output[0]["refused"]), (&json!("split"), &json!(0.125)));
        let expected = json!([
            { "key": { "ship": { "S": "Evenkeel" }, "leg": { "N": "7" } }, "is_whole": true, "part": 0.5 },
            { "key": { "ship": { "S": "Evenkeel" } }, "is_whole": false, "part": 0.25 },
        ]);
        assert_eq!(output[0]["keys"], expected);
        let away = PartitionHeat {
            heat: Err("gone".to_owned()),
            ..partitions(vec![(1, Remedy::Moves, vec![])]).remove(0)
        };
        assert_eq!(as_json(&[away], &table.schema).unwrap()[0]["unknown"], json!("gone"));
    }
}
