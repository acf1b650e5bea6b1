//! Keeps benchmarks from writing to an application's table.
//!
//! A benchmark tags the tables that it creates. Any other table must hold nothing but a benchmark's items, as an empty
//! one does. That also admits the tables of earlier releases, and of endpoints and users without tags.

use super::items::{self, PARTITION, SORT, VERSION};
use evenkeel_load::{Fault, FaultKind};
use std::time::Duration;
use tokio::time::timeout;

/// The key and the value of the tag.
pub const TAG: (&str, &str) = ("created-by", "evenkeel-bench");
/// The items of a scan's first page. It is small, because an application's table fails on it.
const FIRST_PAGE_ITEMS: u32 = 10;
/// Half of the time that a load allows for preparing its target.
const SCAN_TIMEOUT: Duration = Duration::from_secs(30);

/// What a page of a scan has shown.
pub enum Page {
    /// An item that no benchmark wrote.
    Foreign,
    /// Only a benchmark's items, and another page follows.
    More,
    /// Only a benchmark's items, up to the end of the table.
    Last,
}

impl Page {
    pub fn new(are_own: bool, has_more: bool) -> Page {
        match (are_own, has_more) {
            (false, _) => Page::Foreign,
            (true, true) => Page::More,
            (true, false) => Page::Last,
        }
    }
}

/// Whether an item has the layout of [`items`]. `text` returns a string attribute by name.
pub fn is_own<'a>(text: impl Fn(&str) -> Option<&'a str>) -> bool {
    let is_number = |text: &str| text.parse().is_ok_and(|number| items::digits(number) == text);
    [PARTITION, SORT, VERSION].into_iter().all(|name| text(name).is_some_and(is_number))
}

/// Checks the items of a table without the tag. `next_page` continues a consistent scan, with an optional item limit.
///
/// # Errors
/// The table holds other items, or that could not be ruled out.
pub async fn check_items(
    table: &str,
    mut next_page: impl AsyncFnMut(Option<u32>) -> Result<Page, Fault>,
) -> Result<(), Fault> {
    let scan = async {
        let mut limit = Some(FIRST_PAGE_ITEMS);
        loop {
            match next_page(limit.take()).await {
                Ok(Page::Foreign) => return Err("it holds other items".to_owned()),
                Ok(Page::More) => {}
                Ok(Page::Last) => return Ok(()),
                Err(fault) => return Err(format!("its items cannot be checked ({fault})")),
            }
        }
    };
    let too_large = |_| Err(format!("its items cannot be checked in {SCAN_TIMEOUT:?}"));
    timeout(SCAN_TIMEOUT, scan).await.unwrap_or_else(too_large).map_err(|reason| {
        let message = format!(
            "table {table} was not created by `evenkeel bench`, and {reason}; use another table, or give --overwrite \
             to let the benchmark replace and add items"
        );
        Fault { kind: FaultKind::Final, code: "foreign table".to_owned(), message }
    })
}
