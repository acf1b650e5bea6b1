//! Prints a client's latencies by operation, and its counters.
//!
//! ```sh
//! evenkeel dev                                                # in another terminal
//! cargo run --example metrics -- evenkeel-data/client.toml
//! ```

use evenkeel_client::{Client, CreateTable, KeyType};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let file = std::env::args().nth(1).unwrap_or("evenkeel-data/client.toml".to_owned());
    let client = Client::from_file(file).await?;
    let table = CreateTable::with_keys("metrics-example", ("number", KeyType::N), None);
    client.create_table_if_missing(table).await?;
    let items = client.items("metrics-example");
    for number in 0..500 {
        items.update(number).add("looks", 1).await?;
        items.get(number).await?;
    }

    println!("{:<8}{:>8}{:>12}{:>12}{:>12}{:>12}", "", "count", "p50", "p99", "p99.9", "max");
    for told in client.latencies() {
        let times = [told.p50, told.p99, told.p999, told.max];
        let [p50, p99, p999, max] = times.map(|time| format!("{time:?}"));
        println!("{:<8}{:>8}{p50:>12}{p99:>12}{p999:>12}{max:>12}", told.operation, told.count);
    }
    for (name, count) in client.statistics().by_name().filter(|(_, count)| *count > 0) {
        println!("{name}: {count}");
    }
    if let Some(drops) = client.udp_receive_drops() {
        println!("udp_receive_drops: {drops}");
    }
    client.finish().await;
    Ok(())
}
