//! An in-memory object store with injectable failures, latency and outages.
//!
//! It has its own RNG, so using it does not perturb the rest of a seeded run.

use super::{CERTAIN_PPM, Random};
use crate::objects::{NAMES_MAX, ObjectError, ObjectInfo, ObjectListing, Objects};
use crate::runtime::Runtime;
use bytes::Bytes;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};
use std::rc::Rc;
use std::time::Duration;

/// Maximum delay before an unacknowledged `put` takes effect.
const LATE_NS_MAX: u64 = 1_000_000_000;

/// Object store faults. The default is none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoreFaults {
    /// Failed calls per million. Half have no effect; the rest only lose the response, and such a `put` may take effect
    /// up to a second later.
    pub failed_ppm: u32,
    /// Every call fails, and has no effect.
    pub is_away: bool,
    /// How long each call takes.
    pub latency_ns: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoreCalls {
    pub puts: u64,
    pub gets: u64,
    pub lists: u64,
    pub deletes: u64,
}

struct Object {
    content: Bytes,
    modified_ms: u64,
}

struct Shared<R> {
    /// The store's own clock.
    clock: R,
    objects: RefCell<BTreeMap<String, Object>>,
    faults: Cell<StoreFaults>,
    calls: Cell<StoreCalls>,
    random: RefCell<Random>,
}

/// An object store in memory. Clones share the objects.
#[derive(Clone)]
pub struct MemoryObjects<R: Runtime> {
    shared: Rc<Shared<R>>,
    /// The runtime on which calls sleep.
    runtime: R,
}

enum CallOutcome {
    Answered,
    /// It has no effect.
    Lost,
    /// It takes effect, but the response is lost.
    Unanswered,
}

impl<R: Runtime> Shared<R> {
    fn store(&self, name: &str, content: Bytes) {
        let modified_ms = self.clock.wall_ns() / 1_000_000;
        self.objects.borrow_mut().insert(name.to_owned(), Object { content, modified_ms });
    }
}

impl<R: Runtime> MemoryObjects<R> {
    /// Creates an empty, fault-free store. `runtime` is its clock and runs this handle's calls.
    pub fn new(runtime: R, seed: u64) -> Self {
        let shared = Shared {
            clock: runtime.clone(),
            objects: RefCell::default(),
            faults: Cell::default(),
            calls: Cell::default(),
            random: RefCell::new(Random(seed)),
        };
        MemoryObjects { shared: Rc::new(shared), runtime }
    }

    /// Another handle, whose calls wait on another core.
    pub fn with(&self, runtime: R) -> Self {
        MemoryObjects { shared: Rc::clone(&self.shared), runtime }
    }

    pub fn set_faults(&self, faults: StoreFaults) {
        self.shared.faults.set(faults);
    }

    /// Call counts, including failed calls.
    pub fn calls(&self) -> StoreCalls {
        self.shared.calls.get()
    }

    /// The names of all objects, in order.
    pub fn names(&self) -> Vec<String> {
        self.shared.objects.borrow().keys().cloned().collect()
    }

    /// Loses an object; returns whether there was one.
    pub fn lose(&self, name: &str) -> bool {
        self.shared.objects.borrow_mut().remove(name).is_some()
    }

    /// Flips the bit of an object selected by `random`; returns false if there is none.
    pub fn damage(&self, name: &str, random: u64) -> bool {
        let mut objects = self.shared.objects.borrow_mut();
        let Some(object) = objects.get_mut(name).filter(|object| !object.content.is_empty()) else {
            return false;
        };
        let mut content = object.content.to_vec();
        let at = (random >> 3) as usize % content.len();
        content[at] ^= 1 << (random & 7);
        object.content = content.into();
        true
    }

    /// Counts a call, applies its latency and chooses its outcome.
    async fn call(&self, count: impl Fn(&mut StoreCalls)) -> CallOutcome {
        let mut calls = self.shared.calls.get();
        count(&mut calls);
        self.shared.calls.set(calls);
        let latency_ns = self.shared.faults.get().latency_ns;
        if latency_ns > 0 {
            self.runtime.sleep(Duration::from_nanos(latency_ns)).await;
        }
        let StoreFaults { failed_ppm, is_away, .. } = self.shared.faults.get();
        if is_away {
            return CallOutcome::Lost;
        }
        let mut random = self.shared.random.borrow_mut();
        // Without this fault no number is drawn.
        if failed_ppm == 0 || random.below(u64::from(CERTAIN_PPM)) >= u64::from(failed_ppm) {
            return CallOutcome::Answered;
        }
        if random.once_in(2) { CallOutcome::Lost } else { CallOutcome::Unanswered }
    }

    /// Stores an object within a second.
    fn store_late(&self, name: &str, content: Bytes) {
        let after = Duration::from_nanos(self.shared.random.borrow_mut().below(LATE_NS_MAX));
        let shared = Rc::clone(&self.shared);
        let runtime = self.runtime.clone();
        let name = name.to_owned();
        self.runtime.spawn(async move {
            runtime.sleep(after).await;
            shared.store(&name, content);
        });
    }
}

fn no_response<T>(name: &str) -> Result<T, ObjectError> {
    Err(ObjectError::Transient(format!("no answer about {name}")))
}

impl<R: Runtime> Objects for MemoryObjects<R> {
    async fn put(&self, name: &str, content: Bytes) -> Result<(), ObjectError> {
        match self.call(|calls| calls.puts += 1).await {
            CallOutcome::Answered => {
                self.shared.store(name, content);
                return Ok(());
            }
            CallOutcome::Unanswered => self.store_late(name, content),
            CallOutcome::Lost => {}
        }
        no_response(name)
    }

    async fn get(&self, name: &str) -> Result<Bytes, ObjectError> {
        let CallOutcome::Answered = self.call(|calls| calls.gets += 1).await else {
            return no_response(name);
        };
        let objects = self.shared.objects.borrow();
        let found = objects.get(name).map(|object| object.content.clone());
        found.ok_or_else(|| ObjectError::Absent(name.to_owned()))
    }

    async fn list(&self, folder: &str, after: &str) -> Result<ObjectListing, ObjectError> {
        let CallOutcome::Answered = self.call(|calls| calls.lists += 1).await else {
            return no_response(folder);
        };
        let objects = self.shared.objects.borrow();
        let behind = objects.range::<str, _>((Excluded(after.max(folder)), Unbounded));
        let inside = behind.take_while(|(name, _)| name.starts_with(folder));
        let stored = |(name, object): (&String, &Object)| ObjectInfo {
            name: name.clone(),
            bytes: object.content.len() as u64,
            modified_ms: object.modified_ms,
        };
        let mut listed: Vec<ObjectInfo> = inside.take(NAMES_MAX + 1).map(stored).collect();
        let more = listed.len() > NAMES_MAX;
        listed.truncate(NAMES_MAX);
        Ok(ObjectListing { objects: listed, more })
    }

    async fn delete(&self, name: &str) -> Result<(), ObjectError> {
        let outcome = self.call(|calls| calls.deletes += 1).await;
        if !matches!(outcome, CallOutcome::Lost) {
            self.lose(name);
        }
        if matches!(outcome, CallOutcome::Answered) { Ok(()) } else { no_response(name) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::{MemoryDisk, TestRuntime};

    fn setup(seed: u64) -> (TestRuntime, MemoryDisk, MemoryObjects<TestRuntime>) {
        let runtime = TestRuntime::new(seed);
        (runtime.clone(), MemoryDisk::automatic(), MemoryObjects::new(runtime, seed))
    }

    #[test]
    fn a_folder_is_listed_in_the_order_of_names_and_from_any_name_on() {
        let (runtime, disk, store) = setup(1);
        runtime.block_on(&disk, async {
            for number in (0..NAMES_MAX + 3).rev() {
                store.put(&format!("a/{number:04}"), Bytes::from_static(b"abc")).await.unwrap();
            }
            for name in ["a", "a-1", "b/1"] {
                store.put(name, Bytes::new()).await.unwrap();
            }
            let first = store.list("a/", "").await.unwrap();
            assert_eq!((first.objects.len(), first.more), (NAMES_MAX, true));
            assert!(first.objects.is_sorted_by(|one, next| one.name < next.name));
            assert_eq!((first.objects[0].name.as_str(), first.objects[0].bytes), ("a/0000", 3));
            let rest = store.list("a/", &first.objects[NAMES_MAX - 1].name).await.unwrap();
            let names: Vec<&str> = rest.objects.iter().map(|object| object.name.as_str()).collect();
            assert_eq!((names, rest.more), (vec!["a/1000", "a/1001", "a/1002"], false));
            assert_eq!(store.list("b/", "b/1").await, Ok(ObjectListing::default()));
            store.delete("b/1").await.unwrap();
            store.delete("b/1").await.unwrap();
            assert_eq!(store.get("b/1").await, Err(ObjectError::Absent("b/1".to_owned())));
        });
    }

    #[test]
    fn an_unacknowledged_put_applies_later_or_never() {
        let mut never = 0;
        let mut late = 0;
        for seed in 0..50 {
            let (runtime, disk, store) = setup(seed);
            store.set_faults(StoreFaults { failed_ppm: CERTAIN_PPM, ..StoreFaults::default() });
            let put = runtime.block_on(&disk, store.put("a", Bytes::from_static(b"abc")));
            assert!(matches!(put, Err(ObjectError::Transient(_))), "seed={seed}: {put:?}");
            assert!(store.names().is_empty(), "seed={seed}");
            runtime.pass(&disk, Duration::from_nanos(LATE_NS_MAX));
            if store.names().is_empty() { never += 1 } else { late += 1 }
        }
        assert!(never > 10 && late > 10, "{never} never, {late} late");
    }

    #[test]
    fn an_unavailable_store_fails_and_a_slow_one_delays() {
        let (runtime, disk, store) = setup(1);
        store.set_faults(StoreFaults { is_away: true, ..StoreFaults::default() });
        let other = store.with(runtime.begin_incarnation());
        assert!(runtime.block_on(&disk, other.put("a", Bytes::new())).is_err());
        store.set_faults(StoreFaults { latency_ns: 7, ..StoreFaults::default() });
        assert_eq!((store.names().len(), runtime.now_ns()), (0, 0));
        runtime.block_on(&disk, other.put("a", Bytes::from_static(b"abc"))).unwrap();
        assert_eq!((store.names(), runtime.now_ns()), (vec!["a".to_owned()], 7));
        assert!(store.damage("a", 9) && !store.damage("b", 9));
        let damaged = runtime.block_on(&disk, store.get("a")).unwrap();
        assert_eq!(damaged[..], [b'a', b'b' ^ 2, b'c']);
        assert_eq!(store.calls(), StoreCalls { puts: 2, gets: 1, ..StoreCalls::default() });
    }
}
