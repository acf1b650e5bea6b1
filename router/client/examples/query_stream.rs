//! Writes a day of measurements in one batch, and reads a part of them as a stream, without copying their texts.
//!
//! ```sh
//! evenkeel dev                                                # in another terminal
//! cargo run --example query_stream -- evenkeel-data/client.toml
//! ```

use evenkeel_client::{Client, CreateTable, KeyType, SortCondition, attribute};
use serde::{Deserialize, Serialize};

/// The height of the waves at a buoy. The name is borrowed, from the program or from the item that was read.
#[derive(Serialize, Deserialize)]
struct Waves<'a> {
    buoy: &'a str,
    minute: u32,
    metres: f64,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let file = std::env::args().nth(1).unwrap_or("evenkeel-data/client.toml".to_owned());
    let client = Client::from_file(file).await?;
    let keys = (("buoy", KeyType::S), Some(("minute", KeyType::N)));
    client.create_table_if_missing(CreateTable::with_keys("waves", keys.0, keys.1)).await?;

    let mut batch = client.batch();
    for minute in 0..24 * 60 {
        let metres = f64::from(minute * 37 % 50) / 10.0;
        batch = batch.put("waves", &Waves { buoy: "Dogger", minute, metres });
    }
    batch.await?;

    // High waves before noon, latest first. Pages are fetched on demand.
    let morning = client.items("waves").query("Dogger").sort(SortCondition::less_than(12 * 60)).reverse();
    let mut high = morning.filter(attribute("metres").at_least(4.8)).limit(5).stream();
    while let Some(item) = high.next().await {
        let item = item?;
        let waves: Waves<'_> = item.to()?;
        println!("{} {:02}:{:02} {} m", waves.buoy, waves.minute / 60, waves.minute % 60, waves.metres);
    }
    client.finish().await;
    Ok(())
}
