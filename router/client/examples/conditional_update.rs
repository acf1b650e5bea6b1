//! Two ships claim the same berth concurrently. A condition lets one succeed, and the other learns which ship won.
//!
//! ```sh
//! evenkeel dev                                                # in another terminal
//! cargo run --example conditional_update -- evenkeel-data/client.toml
//! ```

use evenkeel_client::{Client, CreateTable, Error, Items, KeyType, attribute};
use serde::Deserialize;

/// What this program reads of a berth; it may have more attributes.
#[derive(Deserialize)]
struct Taken {
    ship: String,
    visits: u32,
}

/// Claims a berth if it is free, and returns its occupant.
async fn take(berths: &Items, number: u32, ship: &str) -> Result<Taken, Box<dyn std::error::Error>> {
    let update = berths.update(("Hull", number)).set("ship", ship).add("visits", 1);
    let is_free = attribute("ship").is_missing().or(attribute("ship").equals(ship));
    let item = match update.when(is_free).returning_old().returning_new().await {
        Ok(written) => written.new,
        Err(Error::ConditionFailed { old, .. }) => old,
        Err(error) => return Err(error.into()),
    };
    Ok(item.ok_or("a berth that is taken has an item")?.to()?)
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let file = std::env::args().nth(1).unwrap_or("evenkeel-data/client.toml".to_owned());
    let client = Client::from_file(file).await?;
    let keys = (("port", KeyType::S), Some(("number", KeyType::N)));
    client.create_table_if_missing(CreateTable::with_keys("free-berths", keys.0, keys.1)).await?;

    let berths = client.items("free-berths");
    berths.delete(("Hull", 7)).await?;
    let (meteor, aurora) = tokio::join!(take(&berths, 7, "Meteor"), take(&berths, 7, "Aurora"));
    let meteor = meteor?;
    let aurora = aurora?;
    assert_eq!(meteor.ship, aurora.ship, "both get the same response");
    println!("one ship has the berth, after {} visit", meteor.visits.min(aurora.visits));

    // Release the berth for the next ship.
    berths.update(("Hull", 7)).remove("ship").await?;
    let next = take(&berths, 7, "Evenkeel").await?;
    println!("{} has it now, after {} visits", next.ship, next.visits);
    client.finish().await;
    Ok(())
}
