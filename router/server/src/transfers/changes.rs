//! Computes item changes between two points in time.

use evenkeel_archive_format::Item;
use evenkeel_model::compact;
use evenkeel_model::system_rows::is_item;
use std::cmp::Ordering;
use std::mem::replace;
use std::ops::ControlFlow;
use std::vec::IntoIter;
use tokio::sync::mpsc;

/// Items as of one time, in the order of their keys.
pub struct Items {
    pages: mpsc::Receiver<Vec<Item>>,
    page: IntoIter<Item>,
}

pub struct Pages(mpsc::Sender<Vec<Item>>);

impl Pages {
    /// Forwards pages until the receiver is dropped.
    pub fn forwarder(self) -> impl AsyncFnMut(Vec<Item>) -> ControlFlow<()> {
        async move |page: Vec<Item>| match self.0.send(page).await {
            Ok(()) => ControlFlow::Continue(()),
            Err(_) => ControlFlow::Break(()),
        }
    }
}

impl Items {
    pub fn channel() -> (Pages, Items) {
        let (sender, pages) = mpsc::channel(1);
        (Pages(sender), Items { pages, page: Vec::new().into_iter() })
    }

    async fn next(&mut self) -> Option<Item> {
        loop {
            if let Some(item) = self.page.find(|item| is_item(&item.key)) {
                return Some(item);
            }
            self.page = self.pages.recv().await?.into_iter();
        }
    }
}

/// Emits the old and new image of each item that differs.
///
/// # Errors
/// Those of `take`.
pub async fn merge<E>(
    mut old: Items,
    mut new: Items,
    mut take: impl AsyncFnMut(Option<Item>, Option<Item>) -> Result<(), E>,
) -> Result<(), E> {
    let mut next_old = old.next().await;
    let mut next_new = new.next().await;
    loop {
        let order = match (&next_old, &next_new) {
            (None, None) => return Ok(()),
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            (Some(old), Some(new)) => old.key.cmp(&new.key),
        };
        let before = if order.is_le() { replace(&mut next_old, old.next().await) } else { None };
        let after = if order.is_ge() { replace(&mut next_new, new.next().await) } else { None };
        let is_same = match (&before, &after) {
            (Some(before), Some(after)) => has_same_attributes(&before.image, &after.image),
            _ => false,
        };
        if !is_same {
            take(before, after).await?;
        }
    }
}

/// Ignores the headers, which hold the write time, and the formats.
fn has_same_attributes(one: &[u8], other: &[u8]) -> bool {
    // Most items were not written in between, and need no conversion.
    one == other
        || matches!([one, other].map(compact::Item::read), [Ok(one), Ok(other)] if one.body() == other.body())
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::key::encode_key;
    use evenkeel_model::system_rows::{SystemRow, behind_item};
    use evenkeel_model::{AttributeValue, KeyValue, encode_item};

    fn item(name: &str, value: &str, time: u8) -> Item {
        let key = encode_key(&KeyValue::S(name.to_owned()), None);
        let mut image = encode_item(&[("value", AttributeValue::S(value.to_owned()))].into_iter().collect());
        image[8] = time;
        Item { key: key.into(), image: image.into() }
    }

    #[test]
    fn another_format_is_no_change() {
        let compact = |value| compact::Format::Compact.convert(&item("a", value, 2).image).into_owned();
        assert!(has_same_attributes(&item("a", "old", 1).image, &compact("old")));
        assert!(!has_same_attributes(&item("a", "old", 1).image, &compact("new")));
    }

    /// The old and new image of each changed item.
    async fn merged(old: Vec<Vec<Item>>, new: Vec<Vec<Item>>) -> Vec<[Option<Item>; 2]> {
        let (old_pages, old_items) = Items::channel();
        let (new_pages, new_items) = Items::channel();
        let send = async |pages: Pages, content: Vec<Vec<Item>>| {
            let mut take = pages.forwarder();
            for page in content {
                assert!(take(page).await.is_continue());
            }
        };
        let mut changes = Vec::new();
        let take = async |old, new| {
            changes.push([old, new]);
            Ok::<(), ()>(())
        };
        let (_, _, done) =
            tokio::join!(send(old_pages, old), send(new_pages, new), merge(old_items, new_items, take));
        done.unwrap();
        changes
    }

    #[tokio::test]
    async fn each_changed_item_is_emitted_once() {
        let mut old: Vec<Item> = ["a", "b", "c", "d"].map(|name| item(name, "old", 1)).into();
        let mut new =
            vec![item("a", "old", 2), item("b", "new", 2), item("d", "old", 1), item("e", "new", 2)];
        // Keys begin with a hash.
        old.sort_by(|a, b| a.key.cmp(&b.key));
        new.sort_by(|a, b| a.key.cmp(&b.key));
        let beside = Item { key: behind_item(&old[0].key, SystemRow::Token, b"x").into(), ..old[0].clone() };
        let pages = vec![vec![old[0].clone(), beside], vec![], old[1..].to_vec()];
        let mut changes = merged(pages, vec![new.clone()]).await;
        assert!(changes.is_sorted_by_key(|[old, new]| old.as_ref().or(new.as_ref()).unwrap().key.clone()));
        changes.sort_by_key(|[old, new]| (old.is_some(), new.is_some()));
        let expected = [
            [None, Some(item("e", "new", 2))],
            [Some(item("c", "old", 1)), None],
            [Some(item("b", "old", 1)), Some(item("b", "new", 2))],
        ];
        assert_eq!(changes, expected);
        assert!(merged(vec![old.clone()], vec![old]).await.is_empty());
    }
}
