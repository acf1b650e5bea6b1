//! The shop's tables and requests.

use evenkeel_client::KeyType::{N, S};
use evenkeel_client::{
    ChangeKind, Checkpoint, Client, Error, PageKey, Projection, Set, StoredItem, StreamStart, StreamView,
    TableDefinition, TransactionFailure, attribute,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

const ORDERS: &str = "shop-orders";
const STOCK: &str = "shop-stock";
const SALES: &str = "shop-sales";
const CONSUMERS: &str = "shop-consumers";

const ORDERS_PER_PAGE: u64 = 10;

#[derive(PartialEq, Serialize, Deserialize)]
pub struct Order {
    customer: String,
    /// Chosen by the caller, so that a repeated request places one order.
    id: u64,
    product: String,
    quantity: u32,
    coupons: Set<BTreeSet<String>>,
}

pub enum Placement {
    Placed,
    IdTaken,
    OutOfStock,
}

#[derive(Serialize)]
pub struct OrderPage {
    orders: Vec<OrderSummary>,
    cursor: Option<PageKey>,
}

#[derive(Serialize, Deserialize)]
struct OrderSummary {
    id: u64,
    product: String,
}

#[derive(Serialize)]
pub struct Product {
    stock: u64,
    sold: u64,
    orders: u64,
}

#[derive(Deserialize)]
struct Counter {
    units: u64,
}

#[derive(Deserialize)]
struct Consumer {
    checkpoint: Checkpoint,
}

pub async fn create_tables(client: &Client) -> Result<(), Error> {
    let client = client.within(Duration::from_secs(60));
    let orders = TableDefinition::new(ORDERS, ("customer", S), Some(("id", N)))
        .global_index("byProduct", &[("product", S)], &[], Projection::KeysOnly)
        .stream(StreamView::NewImage);
    client.ensure_table(orders).await?;
    for table in [STOCK, SALES, CONSUMERS] {
        client.ensure_table(TableDefinition::new(table, ("name", S), None)).await?;
    }
    Ok(())
}

pub async fn set_stock(client: &Client, product: &str, units: u64) -> Result<(), Error> {
    client.items(STOCK).update(product).set("units", units).await.map(drop)
}

pub async fn product(client: &Client, name: &str) -> Result<Option<Product>, Error> {
    let units = |item: StoredItem| item.to::<Counter>().map(|counter| counter.units);
    let Some(stock) = client.items(STOCK).get(name).await? else { return Ok(None) };
    let sold = client.items(SALES).get(name).await?.map_or(Ok(0), units)?;
    let orders = client.items(ORDERS).index("byProduct").query(name).count().await?;
    Ok(Some(Product { stock: units(stock)?, sold, orders }))
}

/// Stores an order and takes its quantity from the stock, or does neither.
pub async fn place(client: &Client, order: &Order) -> Result<Placement, Error> {
    let transaction = client
        .transaction()
        .put(ORDERS, order)
        .when(attribute("id").is_missing())
        .update(STOCK, &order.product, |stock| stock.add("units", -i64::from(order.quantity)))
        .when(attribute("units").at_least(order.quantity));
    let Err(failure) = transaction.returning_old().await else { return Ok(Placement::Placed) };
    let TransactionFailure::Refused(actions) = &failure else { return Err(failure.into()) };
    // The first rejected action decides: if the order is in conflict, an earlier request may have taken the last unit.
    match &actions[0] {
        (0, Error::ConditionFailed { old: Some(old), .. }) if old.to::<Order>()? == *order => {
            Ok(Placement::Placed)
        }
        (0, Error::ConditionFailed { .. }) => Ok(Placement::IdTaken),
        (_, Error::ConditionFailed { .. }) => Ok(Placement::OutOfStock),
        (_, error) => Err(error.clone()),
    }
}

/// A page of a customer's orders, highest id first. No cursor can reach the orders of another customer.
pub async fn orders(client: &Client, customer: &str, cursor: Option<PageKey>) -> Result<OrderPage, Error> {
    let query = client.items(ORDERS).query(customer).reverse().select(["id", "product"]);
    let (items, cursor) = query.limit(ORDERS_PER_PAGE).resume(cursor).page().await?;
    Ok(OrderPage { orders: items.iter().map(StoredItem::to).collect::<Result<_, _>>()?, cursor })
}

/// Adds each order to its product's sales exactly once, even across restarts or with several instances.
pub async fn count_sales(client: &Client) -> Result<(), Error> {
    while let Err(error) = consume(client).await {
        // In these two cases, the stored checkpoint shows whether the order was counted.
        if !matches!(error, Error::OutcomeUnknown { .. } | Error::ConditionFailed { .. })
            && !error.is_retry_safe()
        {
            return Err(error);
        }
        eprintln!("resuming from the stored checkpoint: {error}");
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    Ok(())
}

async fn consume(client: &Client) -> Result<(), Error> {
    let mut stored = match client.items(CONSUMERS).get(SALES).await? {
        Some(item) => Some(item.to::<Consumer>()?.checkpoint),
        None => None,
    };
    let start = stored.clone().map_or(StreamStart::Oldest, StreamStart::After);
    let mut changes = client.items(ORDERS).changes(start).await?;
    while let Some(record) = changes.next().await {
        let record = record?;
        let checkpoint = changes.checkpoint();
        // The checkpoint commits together with the record's effect, and only if no other instance has moved it.
        let mut transaction = client
            .transaction()
            .update(CONSUMERS, SALES, |consumer| consumer.set("checkpoint", &checkpoint))
            .when(match &stored {
                Some(stored) => attribute("checkpoint").equals(stored),
                None => attribute("checkpoint").is_missing(),
            });
        if let (ChangeKind::Insert, Some(order)) = (record.kind, record.new_item::<Order>()?) {
            transaction =
                transaction.update(SALES, &order.product, |sales| sales.add("units", order.quantity));
        }
        transaction.await?;
        stored = Some(checkpoint);
    }
    Ok(())
}
