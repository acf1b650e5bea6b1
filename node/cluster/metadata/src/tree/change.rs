//! Tree updates: node splits and merges that keep all leaves at the same depth.

use super::{Branch, Node, Total, Tree, WIDTH};
use crate::page::{Entry, Hash, Page, Sum};

/// Neighbours with at most this many entries together are merged. Well below capacity, so that the next insert does not
/// split them again.
const JOINED_MAX: usize = WIDTH / 2;

/// The new right node of a split, and its lower bound.
type SplitNode = (Vec<u8>, (Node, Total));

/// An upsert or delete of an entry.
struct Change<'a> {
    key: &'a [u8],
    value: Option<&'a [u8]>,
    hash: Hash,
}

/// The split point of a node that overflowed at index `changed`. Sequential inserts leave full nodes.
fn split_index(len: usize, changed: usize) -> usize {
    if changed + 1 == len { changed } else { len / 2 }
}

impl Tree {
    pub fn put(&mut self, key: &[u8], value: &[u8]) {
        self.change(key, Some(value));
    }

    pub fn remove(&mut self, key: &[u8]) {
        self.change(key, None);
    }

    fn change(&mut self, key: &[u8], value: Option<&[u8]>) {
        let change = Change { key, value, hash: self.hash };
        if let Some((bound, second)) = self.root.change(&mut self.total, &change) {
            let first = (std::mem::take(&mut self.root), self.total);
            (self.root, self.total) = Node::fork(Page::new(&[Entry::new(&bound, &[])]), [first, second]);
        }
        while let Node::Inner(fork) = &mut self.root
            && fork.nodes.len() == 1
            && let Some(only) = fork.nodes.pop().zip(fork.totals.pop())
        {
            (self.root, self.total) = only;
        }
    }
}

impl Node {
    fn page(entries: &[Entry<'_>], sum: Sum) -> (Node, Total) {
        let page = Page::new(entries);
        let total = Total { sum, bytes: page.bytes() };
        (Node::Page(page), total)
    }

    fn fork(bounds: Page, below: impl IntoIterator<Item = (Node, Total)>) -> (Node, Total) {
        let mut parts = (Vec::with_capacity(WIDTH + 1), Vec::with_capacity(WIDTH + 1));
        parts.extend(below);
        let fork = Branch { bounds, nodes: parts.0, totals: parts.1 };
        let total = fork.total();
        (Node::Inner(Box::new(fork)), total)
    }

    /// How much of its width is in use.
    fn len(&self) -> usize {
        match self {
            Node::Page(page) => page.len(),
            Node::Inner(fork) => fork.nodes.len(),
        }
    }

    /// Applies a change. Returns the split-off node on overflow.
    fn change(&mut self, total: &mut Total, change: &Change<'_>) -> Option<SplitNode> {
        match self {
            Node::Page(page) => {
                if let Some(sum) = change.apply_in_place(page, total.sum) {
                    total.sum = sum;
                    return None;
                }
                let (own, parted) = change.apply(page, total.sum);
                (*self, *total) = own;
                parted
            }
            Node::Inner(fork) => {
                let parted = fork.change(change);
                *total = fork.total();
                parted
            }
        }
    }

    /// Merges in the next node, whose lower bound is `bound`.
    fn join(&mut self, total: &mut Total, bound: &[u8], (next, behind): (Node, Total)) {
        match (&mut *self, next) {
            (Node::Page(first), Node::Page(second)) => {
                let entries: Vec<Entry<'_>> = first.entries().chain(second.entries()).collect();
                let joined = Node::page(&entries, total.sum + behind.sum);
                (*self, *total) = joined;
            }
            (Node::Inner(first), Node::Inner(second)) => {
                let between = [Entry::new(bound, &[])];
                let bounds = first.bounds.entries().chain(between).chain(second.bounds.entries());
                first.bounds = Page::new(&bounds.collect::<Vec<_>>());
                first.nodes.extend(second.nodes);
                first.totals.extend(second.totals);
                *total = first.total();
            }
            (Node::Page(_), Node::Inner(_)) | (Node::Inner(_), Node::Page(_)) => {
                unreachable!("all pages are equally deep")
            }
        }
    }
}

impl Change<'_> {
    /// Overwrites the value in place if its length is unchanged, as for most route updates. Returns the new sum.
    fn apply_in_place(&self, page: &mut Page, sum: Sum) -> Option<Sum> {
        let value = self.value?;
        let at = page.seek(self.key).ok()?;
        let former = page.entry(at).filter(|former| former.value.len() == value.len())?;
        let sum = sum - former.sum(self.hash) + Entry::new(self.key, value).sum(self.hash);
        page.overwrite(at, value);
        Some(sum)
    }

    /// The page with the change, as a node, and another one if one does not hold all entries.
    fn apply(&self, page: &Page, mut sum: Sum) -> ((Node, Total), Option<SplitNode>) {
        let place = page.seek(self.key);
        let mut entries = Vec::with_capacity(WIDTH + 1);
        entries.extend(page.entries());
        let (Ok(at) | Err(at)) = place;
        if place.is_ok() {
            sum = sum - entries.remove(at).sum(self.hash);
        }
        if let Some(value) = self.value {
            let entry = Entry::new(self.key, value);
            sum = sum + entry.sum(self.hash);
            entries.insert(at, entry);
        }
        if entries.len() <= WIDTH {
            return (Node::page(&entries, sum), None);
        }
        let (first, second) = entries.split_at(split_index(entries.len(), at));
        let behind = second.iter().fold(Sum::default(), |sum, entry| sum + entry.sum(self.hash));
        let parted = (second[0].key_suffix(0), Node::page(second, behind));
        (Node::page(first, sum - behind), Some(parted))
    }
}

impl Branch {
    fn total(&self) -> Total {
        let nodes = self.nodes.capacity() * size_of::<Node>() + self.totals.capacity() * size_of::<Total>();
        let own = Total { sum: Sum::default(), bytes: size_of::<Branch>() + nodes + self.bounds.bytes() };
        self.totals
            .iter()
            .fold(own, |all, total| Total { sum: all.sum + total.sum, bytes: all.bytes + total.bytes })
    }

    fn change(&mut self, change: &Change<'_>) -> Option<SplitNode> {
        let at = self.place(change.key);
        let Some((bound, (node, total))) = self.nodes[at].change(&mut self.totals[at], change) else {
            if change.value.is_none() {
                self.collect_garbage(at);
            }
            return None;
        };
        self.nodes.insert(at + 1, node);
        self.totals.insert(at + 1, total);
        let mut bounds: Vec<Entry<'_>> = self.bounds.entries().collect();
        bounds.insert(at, Entry::new(&bound, &[]));
        if self.nodes.len() <= WIDTH {
            self.bounds = Page::new(&bounds);
            return None;
        }
        let split_index = split_index(self.nodes.len(), at + 1);
        let (first, second) = bounds.split_at(split_index - 1);
        let behind = self.nodes.drain(split_index..).zip(self.totals.drain(split_index..));
        let parted = (second[0].key_suffix(0), Node::fork(Page::new(&second[1..]), behind));
        self.bounds = Page::new(first);
        Some(parted)
    }

    /// Removes an empty node, or merges it with a neighbour if both are small.
    fn collect_garbage(&mut self, at: usize) {
        let before = at.saturating_sub(1);
        if self.totals[at].sum.entries == 0 {
            self.nodes.remove(at);
            self.totals.remove(at);
            // The first node has no bound. If it goes, the next one needs none any more.
            self.take_bound(before);
            return;
        }
        let are_few = |pair: &[Node]| pair[0].len() + pair[1].len() <= JOINED_MAX;
        let mut pairs = (before..).zip(self.nodes[before..].windows(2).take(2));
        if let Some((first, _)) = pairs.find(|(_, pair)| are_few(pair)) {
            let next = (self.nodes.remove(first + 1), self.totals.remove(first + 1));
            let bound = self.take_bound(first);
            self.nodes[first].join(&mut self.totals[first], &bound, next);
        }
    }

    /// Removes a bound. If only one node was there, there is none.
    fn take_bound(&mut self, at: usize) -> Vec<u8> {
        let mut bounds: Vec<Entry<'_>> = self.bounds.entries().collect();
        let bound = if bounds.is_empty() { Vec::new() } else { bounds.remove(at).key_suffix(0) };
        self.bounds = Page::new(&bounds);
        bound
    }
}
