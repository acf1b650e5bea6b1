//! An ordered map that compiles to little machine code.
//!
//! Each type of `BTreeMap` takes 25 to 45 KB of unoptimised machine code, and we have hundreds. Here the entries lie in a
//! vector, in any order, and an [`Order`] that is the same for all types says how they sort. That leaves a fifth of the
//! code. Look-ups are binary searches, and nothing is quadratic. But comparisons go through a function pointer and growth
//! moves the vector, so a map on the request path, or one with an entry for each item or for each partition of the
//! cluster, stays a B-tree.

use super::order::{Indexes, Order, Position};
use super::permute;
use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde::{Serialize, Serializer};
use std::borrow::Borrow;
use std::marker::PhantomData;
use std::ops::{self, Bound, RangeBounds};
use std::{fmt, iter, mem, slice, vec};

/// Like a [`std::collections::BTreeMap`]. A mutable iteration takes linear time even if it ends early.
#[derive(Clone)]
pub struct SortedMap<K, V> {
    entries: Vec<(K, V)>,
    order: Order,
}

/// Yields a `T` for each entry of a map, in the order of the keys.
pub struct Iter<'a, K, V, T> {
    entries: &'a [(K, V)],
    indexes: Indexes<'a>,
    view: fn(&'a (K, V)) -> T,
}

type IterMut<'a, K, V, T> = iter::Map<slice::IterMut<'a, (K, V)>, fn(&'a mut (K, V)) -> T>;

impl<K, V, T> Iterator for Iter<'_, K, V, T> {
    type Item = T;

    fn next(&mut self) -> Option<T> {
        Some((self.view)(&self.entries[self.indexes.pop_front()?]))
    }
}

impl<K, V, T> DoubleEndedIterator for Iter<'_, K, V, T> {
    fn next_back(&mut self) -> Option<T> {
        Some((self.view)(&self.entries[self.indexes.pop_back()?]))
    }
}

impl<K, V, T> Clone for Iter<'_, K, V, T> {
    fn clone(&self) -> Self {
        Iter { indexes: self.indexes.clone(), ..*self }
    }
}

impl<K, V> SortedMap<K, V> {
    pub const fn new() -> Self {
        SortedMap { entries: Vec::new(), order: Order::new() }
    }

    pub fn len(&self) -> usize {
        self.entries.len()
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub fn clear(&mut self) {
        *self = SortedMap::new();
    }

    pub fn iter(&self) -> Iter<'_, K, V, (&K, &V)> {
        Iter { entries: &self.entries, indexes: self.order.all(), view: |(key, value)| (key, value) }
    }

    pub fn first_key_value(&self) -> Option<(&K, &V)> {
        self.iter().next()
    }

    pub fn last_key_value(&self) -> Option<(&K, &V)> {
        self.iter().next_back()
    }

    pub fn keys(&self) -> Iter<'_, K, V, &K> {
        Iter { entries: &self.entries, indexes: self.order.all(), view: |(key, _)| key }
    }

    pub fn values(&self) -> Iter<'_, K, V, &V> {
        Iter { entries: &self.entries, indexes: self.order.all(), view: |(_, value)| value }
    }

    /// Moves the entries into the order of their keys, in which the vector can hand them out.
    fn arrange(&mut self) {
        permute(self.order.to_vec(), &mut |one, other| self.entries.swap(one, other));
        self.order = Order::identity(self.entries.len());
    }

    pub fn iter_mut(&mut self) -> IterMut<'_, K, V, (&K, &mut V)> {
        self.arrange();
        self.entries.iter_mut().map(|(key, value)| (&*key, value))
    }

    pub fn values_mut(&mut self) -> IterMut<'_, K, V, &mut V> {
        self.arrange();
        self.entries.iter_mut().map(|(_, value)| value)
    }

    pub fn into_keys(self) -> impl DoubleEndedIterator<Item = K> {
        self.into_iter().map(|(key, _)| key)
    }

    pub fn into_values(self) -> impl DoubleEndedIterator<Item = V> {
        self.into_iter().map(|(_, value)| value)
    }

    pub fn retain(&mut self, mut keep: impl FnMut(&K, &mut V) -> bool) {
        // Erased, so that the vector's loop is compiled once per type of map.
        self.retain_erased(&mut keep);
    }

    fn retain_erased(&mut self, keep: &mut dyn FnMut(&K, &mut V) -> bool) {
        self.arrange();
        self.entries.retain_mut(|(key, value)| keep(key, value));
        self.order = Order::identity(self.entries.len());
    }
}

impl<K: Ord, V> SortedMap<K, V> {
    fn search<Q: Ord + ?Sized>(&self, key: &Q) -> Result<Position, Position>
    where
        K: Borrow<Q>,
    {
        self.order.search(&|index| self.entries[index].0.borrow().cmp(key))
    }

    pub fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.search(key).is_ok()
    }

    pub fn get_key_value<Q: Ord + ?Sized>(&self, key: &Q) -> Option<(&K, &V)>
    where
        K: Borrow<Q>,
    {
        let (key, value) = &self.entries[self.order.get(self.search(key).ok()?)];
        Some((key, value))
    }

    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        Some(&self.entries[self.order.get(self.search(key).ok()?)].1)
    }

    pub fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        let index = self.order.get(self.search(key).ok()?);
        Some(&mut self.entries[index].1)
    }

    pub fn range(&self, bounds: impl RangeBounds<K>) -> Iter<'_, K, V, (&K, &V)> {
        self.between(bounds.start_bound(), bounds.end_bound(), |(key, value)| (key, value))
    }

    pub(super) fn between<'a, T>(
        &'a self,
        start: Bound<&K>,
        end: Bound<&K>,
        view: fn(&'a (K, V)) -> T,
    ) -> Iter<'a, K, V, T> {
        let front = match start {
            Bound::Included(key) => self.boundary(key, false),
            Bound::Excluded(key) => self.boundary(key, true),
            Bound::Unbounded => Position::default(),
        };
        let back = match end {
            Bound::Included(key) => self.boundary(key, true),
            Bound::Excluded(key) => self.boundary(key, false),
            Bound::Unbounded => self.order.end(),
        };
        Iter { entries: &self.entries, indexes: self.order.between(front, back), view }
    }

    /// The position of the first key from this one on, or after it.
    fn boundary(&self, key: &K, is_after: bool) -> Position {
        match self.search(key) {
            Ok(position) if is_after => self.order.after(position),
            Ok(position) | Err(position) => position,
        }
    }

    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        match self.search(&key) {
            Ok(position) => Some(mem::replace(&mut self.entries[self.order.get(position)].1, value)),
            Err(position) => {
                self.insert_at(position, (key, value));
                None
            }
        }
    }

    /// Returns the entry's index.
    fn insert_at(&mut self, position: Position, entry: (K, V)) -> usize {
        let index = self.entries.len();
        self.entries.push(entry);
        self.order.insert(position, index);
        index
    }

    pub fn entry(&mut self, key: K) -> Entry<'_, K, V> {
        Entry { found: self.search(&key), map: self, key }
    }

    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let position = self.search(key).ok()?;
        Some(self.remove_at(position).1)
    }

    pub fn pop_first(&mut self) -> Option<(K, V)> {
        if self.is_empty() { None } else { Some(self.remove_at(Position::default())) }
    }

    pub fn pop_last(&mut self) -> Option<(K, V)> {
        if self.is_empty() { None } else { Some(self.remove_at(self.order.before(self.order.end()))) }
    }

    fn remove_at(&mut self, position: Position) -> (K, V) {
        let index = self.order.remove(position);
        // The vector's last entry fills the gap. It is searched first, while all indexes are still valid.
        if let Ok(moved) = self.search(&self.entries[self.entries.len() - 1].0) {
            self.order.set(moved, index);
        }
        self.entries.swap_remove(index)
    }
}

/// The place of a key, which may be vacant.
pub struct Entry<'a, K, V> {
    map: &'a mut SortedMap<K, V>,
    found: Result<Position, Position>,
    key: K,
}

impl<'a, K: Ord, V> Entry<'a, K, V> {
    pub fn and_modify(self, modify: impl FnOnce(&mut V)) -> Self {
        if let Ok(position) = self.found {
            modify(&mut self.map.entries[self.map.order.get(position)].1);
        }
        self
    }

    pub fn or_insert_with(self, value: impl FnOnce() -> V) -> &'a mut V {
        let index = match self.found {
            Ok(position) => self.map.order.get(position),
            Err(position) => self.map.insert_at(position, (self.key, value())),
        };
        &mut self.map.entries[index].1
    }

    pub fn or_insert(self, value: V) -> &'a mut V {
        self.or_insert_with(|| value)
    }

    pub fn or_default(self) -> &'a mut V
    where
        V: Default,
    {
        self.or_insert_with(V::default)
    }
}

impl<K, V> Default for SortedMap<K, V> {
    fn default() -> Self {
        SortedMap::new()
    }
}

impl<K: PartialEq, V: PartialEq> PartialEq for SortedMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.len() == other.len() && self.iter().eq(other)
    }
}

impl<K: Eq, V: Eq> Eq for SortedMap<K, V> {}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for SortedMap<K, V> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_map().entries(self).finish()
    }
}

impl<K: Ord + Borrow<Q>, V, Q: Ord + ?Sized> ops::Index<&Q> for SortedMap<K, V> {
    type Output = V;

    fn index(&self, key: &Q) -> &V {
        self.get(key).expect("the map has the key")
    }
}

impl<K: Ord, V> Extend<(K, V)> for SortedMap<K, V> {
    fn extend<I: IntoIterator<Item = (K, V)>>(&mut self, entries: I) {
        for (key, value) in entries {
            self.insert(key, value);
        }
    }
}

impl<K: Ord, V> FromIterator<(K, V)> for SortedMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = SortedMap::new();
        map.extend(entries);
        map
    }
}

impl<K: Ord, V, const N: usize> From<[(K, V); N]> for SortedMap<K, V> {
    fn from(entries: [(K, V); N]) -> Self {
        SortedMap::from_iter(entries)
    }
}

impl<K, V> IntoIterator for SortedMap<K, V> {
    type Item = (K, V);
    type IntoIter = vec::IntoIter<(K, V)>;

    fn into_iter(mut self) -> Self::IntoIter {
        self.arrange();
        self.entries.into_iter()
    }
}

impl<'a, K, V> IntoIterator for &'a SortedMap<K, V> {
    type Item = (&'a K, &'a V);
    type IntoIter = Iter<'a, K, V, Self::Item>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl<'a, K, V> IntoIterator for &'a mut SortedMap<K, V> {
    type Item = (&'a K, &'a mut V);
    type IntoIter = IterMut<'a, K, V, Self::Item>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter_mut()
    }
}

impl<K: Serialize, V: Serialize> Serialize for SortedMap<K, V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self)
    }
}

impl<'de, K: Deserialize<'de> + Ord, V: Deserialize<'de>> Deserialize<'de> for SortedMap<K, V> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(MapVisitor(PhantomData))
    }
}

struct MapVisitor<K, V>(PhantomData<(K, V)>);

impl<'de, K: Deserialize<'de> + Ord, V: Deserialize<'de>> Visitor<'de> for MapVisitor<K, V> {
    type Value = SortedMap<K, V>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a map")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Self::Value, A::Error> {
        let mut map = SortedMap::new();
        while let Some((key, value)) = entries.next_entry()? {
            map.insert(key, value);
        }
        Ok(map)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    /// Applies an operation to both, and compares what they return.
    fn apply(
        map: &mut SortedMap<u32, u32>,
        tree: &mut BTreeMap<u32, u32>,
        operation: u32,
        key: u32,
        value: u32,
    ) {
        match operation {
            0 => assert_eq!(map.insert(key, value), tree.insert(key, value)),
            1 => assert_eq!(map.remove(&key), tree.remove(&key)),
            2 => assert_eq!(
                map.entry(key).and_modify(|old| *old += 1).or_insert(value),
                tree.entry(key).and_modify(|old| *old += 1).or_insert(value)
            ),
            3 => assert_eq!(map.pop_first(), tree.pop_first()),
            4 => assert_eq!(map.pop_last(), tree.pop_last()),
            5 => assert!(map.iter_mut().eq(tree.iter_mut())),
            _ => {
                map.retain(|other, _| other % 7 != key % 7);
                tree.retain(|other, _| other % 7 != key % 7);
            }
        }
    }

    fn compare(map: &SortedMap<u32, u32>, tree: &BTreeMap<u32, u32>, key: u32) {
        assert!(map.iter().eq(tree) && map.values().rev().eq(tree.values().rev()));
        assert_eq!(map.get(&key), tree.get(&key));
        let bounds = |key| [Bound::Included(key), Bound::Excluded(key), Bound::Unbounded];
        for range in bounds(key).into_iter().flat_map(|start| bounds(key + 1).map(|end| (start, end))) {
            assert!(map.range(range).eq(tree.range(range)), "{range:?}");
            assert_eq!(map.range(range).next_back(), tree.range(range).next_back(), "{range:?}");
        }
    }

    #[test]
    fn every_short_history_gives_what_a_b_tree_does() {
        const KEYS: u32 = 3;
        const CHOICES: u32 = 7 * KEYS;
        const STEPS: u32 = 3;
        for number in 0..CHOICES.pow(STEPS) {
            let mut map = SortedMap::from([(1, 0)]);
            let mut tree = BTreeMap::from([(1, 0)]);
            for step in 0..STEPS {
                let choice = number / CHOICES.pow(step) % CHOICES;
                apply(&mut map, &mut tree, choice / KEYS, choice % KEYS, step);
            }
            for key in 0..KEYS {
                compare(&map, &tree, key);
            }
        }
    }

    #[test]
    fn so_does_a_map_whose_chunks_split_and_vanish() {
        const KEYS: u32 = 1009;
        let mut map = SortedMap::new();
        let mut tree = BTreeMap::new();
        // Each phase visits all keys, in an order of its own.
        for (stride, operations) in [(1, [0, 0]), (3, [1, 3]), (389, [0, 2]), (7, [4, 2]), (601, [1, 1])] {
            for step in 0..KEYS {
                let key = step * stride % KEYS;
                apply(&mut map, &mut tree, operations[step as usize % 2], key, step);
                if step % 64 == 0 {
                    compare(&map, &tree, key);
                }
            }
            assert!(map.clone().into_iter().eq(tree.clone()));
            apply(&mut map, &mut tree, 6, stride, 0);
        }
        assert!(map.is_empty());
    }

    #[test]
    fn a_map_is_serialized_as_a_map() {
        let map = SortedMap::from([("b".to_owned(), 1), ("a".to_owned(), 2), ("b".to_owned(), 3)]);
        assert_eq!(toml::to_string(&map).unwrap(), "a = 2\nb = 3\n");
        assert_eq!(toml::from_str("b = 3\na = 2"), Ok(map));
    }
}
