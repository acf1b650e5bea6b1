//! A B-tree of sorted keys with small values, whose leaves are [pages](crate::page).
//!
//! All leaves are at the same depth, so a lookup takes four or five steps at a million entries. Branches store each
//! subtree's entry count and hash sums. A key, a rank or a range digest is thus found in one descent, and two trees
//! locate a difference in a few steps.

mod change;

use crate::page::{Entry, Hash, Page, Sum};
use std::hint::black_box;

/// Maximum entries per page and children per branch. Small in tests, so that small trees are deep.
const WIDTH: usize = if cfg!(test) { 4 } else { 32 };

/// An ordered map with range digests.
#[derive(Debug)]
pub(crate) struct Tree {
    root: Node,
    total: Total,
    hash: Hash,
}

#[derive(Debug)]
enum Node {
    Page(Page),
    Inner(Box<Branch>),
}

/// The totals of a subtree.
#[derive(Clone, Copy, Debug, Default)]
struct Total {
    /// Its entry count and hash sums.
    sum: Sum,
    /// The memory that it has allocated.
    bytes: usize,
}

#[derive(Debug)]
struct Branch {
    /// The lower bound of each child but the first, without values.
    bounds: Page,
    nodes: Vec<Node>,
    /// Each child's totals. Stored separately, so that lookups touch fewer cache lines.
    totals: Vec<Total>,
}

/// The state of one key's descent.
struct Descent<'a, 'k> {
    key: &'k [u8],
    node: &'a Node,
    /// The neighbours of the current node.
    before: Option<&'a Node>,
    after: Option<&'a Node>,
    /// The number of entries before the key in its page, once the descent has reached one.
    place: usize,
}

/// An entry and its successor.
pub(crate) type SearchResult<'a> = (Entry<'a>, Option<Entry<'a>>);

/// Keys that are searched together: about as many cache misses as a core can overlap.
pub(crate) const LOCKSTEP_KEYS: usize = 16;

/// An in-order iterator over entries.
pub(crate) struct Walk<'a> {
    tree: &'a Tree,
    /// The rank of the next entry.
    at: usize,
    /// The current page and the next entry's index in it.
    page: Option<(&'a Page, usize)>,
}

impl Default for Node {
    fn default() -> Node {
        Node::Page(Page::default())
    }
}

impl Node {
    /// Its entries, or the bounds of the nodes below it.
    fn keys(&self) -> &Page {
        match self {
            Node::Page(page) => page,
            Node::Inner(fork) => &fork.bounds,
        }
    }

    /// Prefetches everything the next step may need, which reduces stalls in a single-key descent.
    fn fetch(&self) {
        match self {
            Node::Page(page) => page.fetch(),
            // There are two or three nodes in a cache line.
            Node::Inner(fork) => {
                black_box(fork.nodes.iter().step_by(2).filter(|node| matches!(node, Node::Page(_))).count());
            }
        }
    }

    fn first(&self) -> Option<Entry<'_>> {
        match self {
            Node::Page(page) => page.entry(0),
            Node::Inner(fork) => fork.nodes.first()?.first(),
        }
    }

    fn last(&self) -> Option<Entry<'_>> {
        match self {
            Node::Page(page) => page.entry(page.len().checked_sub(1)?),
            Node::Inner(fork) => fork.nodes.last()?.last(),
        }
    }
}

impl<'a> Descent<'a, '_> {
    /// Descends one level, or finds the key's index in a page. Returns whether another step follows.
    fn descend(&mut self) -> bool {
        match self.node {
            Node::Page(page) => {
                let (Ok(place) | Err(place)) = page.seek(self.key);
                self.place = place;
                false
            }
            Node::Inner(fork) => {
                let at = fork.place(self.key);
                self.before = fork.nodes[..at].last().or(self.before);
                self.after = fork.nodes.get(at + 1).or(self.after);
                self.node = &fork.nodes[at];
                true
            }
        }
    }

    /// The last entry before the key, and its successor.
    fn last_before(&self) -> Option<SearchResult<'a>> {
        let page = self.node.keys();
        let last = match self.place.checked_sub(1) {
            Some(last) => page.entry(last),
            None => self.before.and_then(Node::last),
        };
        let next = page.entry(self.place).or_else(|| self.after?.first());
        Some((last?, next))
    }
}

impl Branch {
    /// The index of the child that covers a key.
    fn place(&self, key: &[u8]) -> usize {
        self.bounds.seek(key).map_or_else(|before| before, |bound| bound + 1)
    }
}

impl Tree {
    pub fn new(hash: Hash) -> Tree {
        Tree { root: Node::default(), total: Total::default(), hash }
    }

    pub fn len(&self) -> usize {
        self.total.sum.entries
    }

    /// The memory that they have allocated.
    pub fn bytes(&self) -> usize {
        self.total.bytes
    }

    pub fn get(&self, key: &[u8]) -> Option<&[u8]> {
        let mut node = &self.root;
        while let Node::Inner(fork) = node {
            node = &fork.nodes[fork.place(key)];
        }
        let page = node.keys();
        Some(page.entry(page.seek(key).ok()?)?.value)
    }

    /// Sums the entries before a key. `of_page` does so within the key's page.
    fn before(&self, key: &[u8], of_page: impl Fn(&Page, usize) -> Sum) -> Sum {
        let mut node = &self.root;
        let mut sum = Sum::default();
        loop {
            match node {
                Node::Page(page) => {
                    let (Ok(before) | Err(before)) = page.seek(key);
                    return sum + of_page(page, before);
                }
                Node::Inner(fork) => {
                    let at = fork.place(key);
                    sum = fork.totals[..at].iter().fold(sum, |sum, total| sum + total.sum);
                    node = &fork.nodes[at];
                }
            }
        }
    }

    /// The number of entries before a key.
    pub fn rank(&self, key: &[u8]) -> usize {
        self.before(key, |_, entries| Sum { entries, ..Sum::default() }).entries
    }

    /// Sums the entries of a range.
    pub fn sum(&self, lower: &[u8], upper: Option<&[u8]>) -> Sum {
        let of_page = |page: &Page, before| {
            page.entries().take(before).fold(Sum::default(), |sum, entry| sum + entry.sum(self.hash))
        };
        let until = |key: &[u8]| self.before(key, of_page);
        let begin = until(lower);
        let end = upper.map_or_else(|| self.total.sum, until);
        if begin.entries < end.entries { end - begin } else { Sum::default() }
    }

    /// Starts a key's descent at the root.
    fn descent<'k>(&self, key: &'k [u8]) -> Descent<'_, 'k> {
        Descent { key, node: &self.root, before: None, after: None, place: 0 }
    }

    /// The last entry before a key, and its successor.
    pub fn last_before(&self, key: &[u8]) -> Option<SearchResult<'_>> {
        let mut descent = self.descent(key);
        while descent.descend() {
            descent.node.fetch();
        }
        descent.last_before()
    }

    /// The same for up to [`LOCKSTEP_KEYS`] keys, whose indexes and results go to `found`. They descend in lockstep, so
    /// each step's memory is prefetched for all at once.
    pub fn last_before_each<'a>(
        &'a self,
        keys: &[Vec<u8>],
        mut found: impl FnMut(usize, Option<SearchResult<'a>>),
    ) {
        let descents = &mut [const { None }; LOCKSTEP_KEYS][..keys.len()];
        for (descent, key) in descents.iter_mut().zip(keys) {
            // Nothing precedes the empty key.
            *descent = (!key.is_empty()).then(|| self.descent(key));
        }
        let mut continues = true;
        while continues {
            descents.iter().flatten().for_each(|descent| descent.node.keys().fetch_slots());
            // All pages are equally deep, so all keys arrive in the same step.
            continues = descents.iter_mut().flatten().fold(false, |_, descent| descent.descend());
        }
        descents.iter().flatten().for_each(|descent| descent.node.keys().fetch_around(descent.place));
        for (index, descent) in descents.iter().enumerate() {
            found(index, descent.as_ref().and_then(Descent::last_before));
        }
    }

    /// Iterates over the entries from a rank.
    pub fn from(&self, at: usize) -> Walk<'_> {
        Walk { tree: self, at, page: None }
    }

    /// The page that holds a rank, and the entry's index in it.
    fn page_at(&self, mut at: usize) -> Option<(&Page, usize)> {
        let mut node = &self.root;
        loop {
            match node {
                Node::Page(page) => return (at < page.len()).then_some((page, at)),
                Node::Inner(fork) => {
                    let mut below = fork.nodes.iter().zip(&fork.totals);
                    let mut part = below.next()?;
                    while at >= part.1.sum.entries {
                        at -= part.1.sum.entries;
                        part = below.next()?;
                    }
                    node = part.0;
                }
            }
        }
    }
}

impl<'a> Iterator for Walk<'a> {
    type Item = Entry<'a>;

    fn next(&mut self) -> Option<Entry<'a>> {
        let (page, at) = match self.page {
            Some((page, at)) if at < page.len() => (page, at),
            _ => self.tree.page_at(self.at)?,
        };
        self.page = Some((page, at + 1));
        self.at += 1;
        page.entry(at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;
    use xxhash_rust::xxh3::xxh3_64_with_seed;

    type Model = BTreeMap<Vec<u8>, u8>;

    fn hash(key: &[u8], value: &[u8]) -> [u64; 2] {
        [1, 2].map(|which| xxh3_64_with_seed(key, which * u64::from(value[0])))
    }

    /// A small alphabet, so that many keys are prefixes of each other.
    fn key() -> impl Strategy<Value = Vec<u8>> {
        prop::collection::vec(prop::sample::select(vec![0u8, 1, 7, 128, 255]), 0..6)
    }

    fn check(tree: &Tree, model: &Model, keys: &[Vec<u8>]) {
        let entries = tree.from(0).map(|entry| (entry.key_suffix(0), entry.value[0]));
        assert!(entries.eq(model.iter().map(|(key, value)| (key.clone(), *value))));
        assert_eq!(tree.len(), model.len());
        for (lower, upper) in keys.iter().zip(&keys[1..]) {
            assert_eq!(tree.get(lower).map(|value| value[0]), model.get(lower).copied());
            let before = model.keys().filter(|key| *key < lower).count();
            assert_eq!(tree.rank(lower), before);
            let last = tree
                .last_before(lower)
                .map(|(last, next)| (last.key_suffix(0), next.map(|next| next.key_suffix(0))));
            let at = |at: usize| model.keys().nth(at).cloned();
            assert_eq!(last, before.checked_sub(1).map(|last| (at(last).unwrap(), at(before))));
            let in_range = model.iter().filter(|(key, _)| (lower..upper).contains(key));
            let sum = in_range.fold(Sum::default(), |sum, (key, value)| {
                sum + Sum { entries: 1, hashes: hash(key, &[*value]) }
            });
            assert_eq!(tree.sum(lower, Some(upper)), sum);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn a_tree_is_an_ordered_map_that_counts_and_adds_up(
            changes in prop::collection::vec((key(), 0u8..5), 1..800),
            keys in prop::collection::vec(key(), 2..50),
        ) {
            let mut tree = Tree::new(hash);
            let mut model = Model::new();
            for (key, value) in changes {
                if value == 0 {
                    tree.remove(&key);
                    model.remove(&key);
                } else {
                    tree.put(&key, &[value]);
                    model.insert(key, value);
                }
            }
            check(&tree, &model, &keys);
            for rest in [3, 2, 1] {
                let gone: Vec<Vec<u8>> = model.keys().filter(|key| key.len() % rest == 0).cloned().collect();
                for key in gone {
                    tree.remove(&key);
                    model.remove(&key);
                }
                check(&tree, &model, &keys);
            }
            prop_assert_eq!((tree.len(), tree.bytes()), (0, 0));
        }
    }
}
