//! Latches on keys. While a write reads the image that it replaces, and until it is proposed, no other write of the
//! same key may be proposed.
//!
//! A latch is held over one read of the engine, never until the write is durable, so writes of one hot
//! key still share a frame of the log. Waiters are served in no particular order.

use std::cell::RefCell;
use std::collections::HashMap;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Poll, Waker};

/// The latched keys and their waiters.
#[derive(Default)]
pub(crate) struct Latches {
    held: RefCell<HashMap<Rc<[u8]>, Vec<Waker>>>,
}

/// A latched key; dropping it releases the latch.
pub(crate) struct Latch<'a> {
    latches: &'a Latches,
    key: Rc<[u8]>,
}

impl Latches {
    #[inline]
    pub fn is_held(&self, key: &[u8]) -> bool {
        self.held.borrow().contains_key(key)
    }

    /// Waits until the key is unlatched. The caller must act before its next await.
    pub async fn wait_free(&self, key: &[u8]) {
        poll_fn(|context| match self.held.borrow_mut().get_mut(key) {
            None => Poll::Ready(()),
            Some(waiting) => {
                waiting.push(context.waker().clone());
                Poll::Pending
            }
        })
        .await;
    }

    pub async fn hold(&self, key: &Rc<[u8]>) -> Latch<'_> {
        self.wait_free(key).await;
        let holder = self.held.borrow_mut().insert(key.clone(), Vec::new());
        assert!(holder.is_none(), "a latch has one holder");
        Latch { latches: self, key: key.clone() }
    }

    /// Acquires several latches in a fixed order, which prevents deadlock.
    pub async fn hold_all(&self, keys: &[Rc<[u8]>]) -> Vec<Latch<'_>> {
        let mut keys: Vec<&Rc<[u8]>> = keys.iter().collect();
        keys.sort();
        keys.dedup();
        let mut held = Vec::with_capacity(keys.len());
        for key in keys {
            held.push(self.hold(key).await);
        }
        held
    }
}

impl Drop for Latch<'_> {
    fn drop(&mut self) {
        let waiting = self.latches.held.borrow_mut().remove(&self.key);
        assert!(waiting.is_some(), "a latch is released once");
        waiting.into_iter().flatten().for_each(Waker::wake);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::pin;
    use std::task::Context;

    #[test]
    fn several_keys_are_held_in_one_order_each_once() {
        let latches = Latches::default();
        let [one, two] = [1u8, 2].map(|key| Rc::<[u8]>::from([key]));
        let mut context = Context::from_waker(Waker::noop());
        let first = pin!(latches.hold_all(&[two.clone(), one.clone(), two.clone()])).poll(&mut context);
        let Poll::Ready(held) = first else { panic!("both are free") };
        assert_eq!(held.len(), 2);
        let others = [one, two];
        let mut second = pin!(latches.hold_all(&others));
        assert!(second.as_mut().poll(&mut context).is_pending());
        drop(held);
        assert!(second.poll(&mut context).is_ready());
    }
}
