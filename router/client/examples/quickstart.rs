//! Puts an item, updates it conditionally, and queries a partition key.
//!
//! ```sh
//! evenkeel dev                                                # in another terminal
//! cargo run --example quickstart -- evenkeel-data/client.toml
//! ```

use evenkeel_client::{Client, CreateTable, KeyType, attribute};
use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize)]
struct Berth {
    port: String,
    number: u32,
    ship: String,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let file = std::env::args().nth(1).unwrap_or("evenkeel-data/client.toml".to_owned());
    let client = Client::from_file(file).await?;
    let keys = (("port", KeyType::S), Some(("number", KeyType::N)));
    client.create_table_if_missing(CreateTable::with_keys("berths", keys.0, keys.1)).await?;

    let berths = client.items("berths");
    berths.put(&Berth { port: "Hull".into(), number: 1, ship: "Meteor".into() }).await?;
    berths.update(("Hull", 1)).set("ship", "Aurora").when(attribute("ship").equals("Meteor")).await?;
    let mut found = berths.query("Hull").stream();
    while let Some(item) = found.next().await {
        println!("{:?}", item?.to::<Berth>()?);
    }
    client.finish().await;
    Ok(())
}
