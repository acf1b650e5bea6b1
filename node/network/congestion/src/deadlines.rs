//! The next deadline of each connection of an endpoint, in an indexed binary heap.

use quinn_proto::ConnectionHandle;

/// At most one deadline per connection. Changes take logarithmic time, and allocate only for a new connection.
#[derive(Debug)]
pub struct Deadlines<T> {
    heap: Vec<(T, ConnectionHandle)>,
    /// Each connection's index in the heap.
    positions: Vec<Option<usize>>,
}

impl<T> Default for Deadlines<T> {
    fn default() -> Self {
        Deadlines { heap: Vec::new(), positions: Vec::new() }
    }
}

impl<T: Copy + PartialOrd> Deadlines<T> {
    pub fn earliest(&self) -> Option<T> {
        self.heap.first().map(|(deadline, _)| *deadline)
    }

    /// Removes the earliest deadline if it is due, and returns its connection.
    pub fn pop_due(&mut self, now: T) -> Option<ConnectionHandle> {
        let &(_, handle) = self.heap.first().filter(|(deadline, _)| *deadline <= now)?;
        self.set(handle, None);
        Some(handle)
    }

    /// Replaces or removes a connection's deadline.
    pub fn set(&mut self, handle: ConnectionHandle, deadline: Option<T>) {
        if self.positions.len() <= handle.0 {
            self.positions.resize(handle.0 + 1, None);
        }
        let at = self.positions[handle.0].take().unwrap_or(self.heap.len());
        match (deadline, self.heap.get_mut(at)) {
            (Some(deadline), Some(entry)) => entry.0 = deadline,
            (Some(deadline), None) => self.heap.push((deadline, handle)),
            (None, Some(_)) => _ = self.heap.swap_remove(at),
            (None, None) => {}
        }
        self.sift(at);
    }

    /// Moves the entry at an index, if there is one, up or down to its place.
    fn sift(&mut self, mut at: usize) {
        let Some(&entry) = self.heap.get(at) else { return };
        while at > 0 && entry.0 < self.heap[(at - 1) / 2].0 {
            self.put(at, self.heap[(at - 1) / 2]);
            at = (at - 1) / 2;
        }
        while let Some(child) = self.earlier_child(at).filter(|&child| self.heap[child].0 < entry.0) {
            self.put(at, self.heap[child]);
            at = child;
        }
        self.put(at, entry);
    }

    fn earlier_child(&self, at: usize) -> Option<usize> {
        let left = self.heap.get(2 * at + 1)?;
        let right = self.heap.get(2 * at + 2);
        Some(2 * at + 1 + usize::from(right.is_some_and(|right| right.0 < left.0)))
    }

    fn put(&mut self, at: usize, (deadline, handle): (T, ConnectionHandle)) {
        self.heap[at] = (deadline, handle);
        self.positions[handle.0] = Some(at);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{cell::Cell, cmp::Ordering};

    #[test]
    fn deadlines_match_a_plain_list() {
        let mut deadlines = Deadlines::default();
        let mut model = [None; 50];
        let mut random = evenkeel_host::random::Random(1);
        let mut below = |end: usize| random.index(end);
        for now in 0..20_000 {
            let handle = below(model.len());
            let deadline = (below(5) > 0).then_some(now + below(200));
            model[handle] = deadline;
            deadlines.set(ConnectionHandle(handle), deadline);
            while let Some(due) = deadlines.pop_due(now) {
                assert_eq!(model[due.0].take(), Some(now));
            }
            assert_eq!(deadlines.earliest(), model.into_iter().flatten().min());
            assert!(deadlines.earliest().is_none_or(|next| next > now));
        }
    }

    /// A time that counts its comparisons.
    #[derive(Clone, Copy, PartialEq)]
    struct Counted<'a>(usize, &'a Cell<u32>);

    impl PartialOrd for Counted<'_> {
        fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
            self.1.set(self.1.get() + 1);
            self.0.partial_cmp(&other.0)
        }
    }

    #[test]
    fn an_expiry_does_not_visit_all_connections() {
        for connections in [2_000_usize, 20_000] {
            let comparisons = Cell::new(0);
            let mut deadlines = Deadlines::default();
            let time = |time| Counted(time, &comparisons);
            for at in 0..connections {
                deadlines.set(ConnectionHandle(at), Some(time(at)));
            }
            comparisons.set(0);
            let due = deadlines.pop_due(time(0)).unwrap();
            deadlines.set(due, Some(time(connections)));
            assert!(comparisons.get() <= 3 * connections.ilog2(), "{comparisons:?}");
        }
    }
}
