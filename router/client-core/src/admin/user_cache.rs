//! A cache of all API users, for programs that authenticate requests. Signatures are checked before anything else, so
//! users are not looked up individually.
//!
//! A long poll to a catalogue replica returns changes. A cache miss triggers a refresh and waits until the cache is as
//! new as the catalogue was at that time, so a newly created user is never rejected. Concurrent misses share the next
//! refresh, so any number of requests from unknown users cost one small request at a time.

use crate::admin::users::Users;
use crate::client::{Inner, random};
use crate::limits::{
    CATALOGUE_PAUSE_FIRST, CATALOGUE_PAUSE_MAX, CATALOGUE_READ_INTERVAL, CATALOGUE_READ_TIMEOUT, USERS_PAUSE,
    WATCH_TIMEOUT,
};
use arc_swap::{ArcSwap, Guard};
use evenkeel_caller::{Deadline, Error, LaneChoice, Outcome, Target, Transport, lock, refusal};
use evenkeel_metadata::{Comparison, Map};
use evenkeel_model::Slot;
use evenkeel_model::catalogue::{SecurityRow, SecurityRows, security_prefix, users_prefix};
use evenkeel_model::cold::IndirectSort;
use evenkeel_wire::decode;
use evenkeel_wire::message::{CompareMaps, MapsCompared};
use evenkeel_wire::node_times::is_stale;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

/// The cached users and their refresh state.
pub(crate) struct UserCache {
    cached: Mutex<UserRows>,
    users: ArcSwap<Users>,
    pub(super) security: ArcSwap<SecurityRows>,
    pub(super) security_changes: watch::Sender<Arc<SecurityRows>>,
    requested: Notify,
    begun: AtomicU64,
    ended: watch::Sender<RefreshOutcome>,
}

/// The rows of all users.
#[derive(Default)]
struct UserRows {
    map: Map,
    /// The catalogue slot that they reflect.
    slot: Slot,
    /// Whether the map has changes that are not published.
    has_changed: bool,
}

/// The result of a requested refresh.
#[derive(Clone, Default)]
struct RefreshOutcome {
    number: u64,
    error: Option<Error>,
}

/// Compares the rows of all users and security settings.
fn of_users() -> Comparison {
    Comparison::of_rows(&[security_prefix(), users_prefix()])
}

impl UserCache {
    pub(crate) fn new() -> UserCache {
        UserCache {
            cached: Mutex::default(),
            users: ArcSwap::default(),
            security: ArcSwap::default(),
            security_changes: watch::Sender::default(),
            requested: Notify::new(),
            begun: AtomicU64::new(0),
            ended: watch::Sender::new(RefreshOutcome::default()),
        }
    }

    pub(crate) fn users(&self) -> Guard<Arc<Users>> {
        self.users.load()
    }

    /// Waits for a comparison that begins after this call.
    async fn refresh(&self) -> Result<(), Error> {
        let number = self.begun.load(Ordering::SeqCst).saturating_add(1);
        let mut ended = self.ended.subscribe();
        self.requested.notify_one();
        match ended.wait_for(|ended| ended.number >= number).await {
            Ok(ended) => ended.error.clone().map_or(Ok(()), Err),
            Err(_) => Err(Error::Closed),
        }
    }

    /// Wakes all waiters.
    pub(crate) fn close(&self) {
        self.ended.send_replace(RefreshOutcome { number: u64::MAX, error: Some(Error::Closed) });
    }

    /// The next comparison request, if any, and the cache's slot.
    fn question(&self, comparison: &Comparison, waits: bool) -> Option<(CompareMaps, Slot)> {
        let cached = lock(&self.cached);
        Some((comparison.question(&cached.map, waits)?, cached.slot))
    }

    /// Applies the response to a request sent when the cache was at slot `known`. If the cache has advanced since, the
    /// response is ignored and the request repeated.
    fn take(&self, comparison: &mut Comparison, answer: &MapsCompared, known: Slot) {
        let mut cached = lock(&self.cached);
        if answer.slot < cached.slot && known != cached.slot {
            return;
        }
        cached.slot = answer.slot;
        cached.has_changed |= comparison.take(&mut cached.map, answer) > 0;
    }

    /// Makes the rows visible after a complete comparison. Midway, a deleted user may have a key but no Deny policy.
    fn publish(&self) {
        let mut cached = lock(&self.cached);
        if std::mem::take(&mut cached.has_changed) {
            let security: Arc<SecurityRows> = Arc::new(
                cached
                    .map
                    .rows(&security_prefix())
                    .filter_map(|(_, row)| SecurityRow::from_item(row))
                    .collect(),
            );
            if *self.security.load() != security {
                self.security.store(security.clone());
                self.security_changes.send_replace(security);
            }
            self.users.store(Arc::new(Users::read(cached.map.rows(&users_prefix()))));
        }
    }
}

impl Inner {
    /// If users are followed, waits until the cache is current or the deadline passes.
    pub(crate) async fn refresh_users(&self, deadline: Instant) -> Result<(), Error> {
        if !self.config.follow_users {
            return Ok(());
        }
        self.state.isolation.check()?;
        let late = |_| Error::Expired { message: "timed out loading the user list".to_owned() };
        timeout_at(deadline, self.user_cache.refresh()).await.map_err(late)?
    }

    /// Loads all users initially. Catalogue replicas may still be loading their maps.
    pub(crate) async fn load_users(&self) -> Result<(), Error> {
        if self.state.isolation.is_isolated() {
            // The region's replica has the users that its running routers have.
            return self.sync_once(false).await.map(drop);
        }
        let deadline = Instant::now() + CATALOGUE_READ_TIMEOUT;
        loop {
            match self.sync_users(false).await {
                Err(Error::Unavailable { .. }) if Instant::now() < deadline => {
                    sleep(CATALOGUE_PAUSE_FIRST).await
                }
                settled => return settled,
            }
        }
    }

    /// Synchronizes the cache with the catalogue. With `waits`, long-polls for a change; otherwise returns once the
    /// cache is current.
    async fn sync_users(&self, waits: bool) -> Result<(), Error> {
        if waits {
            return self.sync_once(true).await.map(drop);
        }
        let deadline = Instant::now() + CATALOGUE_READ_TIMEOUT;
        let latest = self.find_leader(deadline).await?;
        // Metadata maps lag slightly behind the catalogue.
        while self.sync_once(false).await? < latest {
            if Instant::now() >= deadline {
                let message = "no catalogue node has caught up with the catalogue leader".to_owned();
                return Err(Error::unavailable(message));
            }
            sleep(USERS_PAUSE).await;
        }
        Ok(())
    }

    /// Compares all users and returns the catalogue slot that the cache now reflects.
    async fn sync_once(&self, mut waits: bool) -> Result<Slot, Error> {
        let mut comparison = of_users();
        let mut as_of = Slot(u64::MAX);
        while let Some((question, known)) = self.user_cache.question(&comparison, waits) {
            let answer = self.sync_from_replicas(&question, known).await?;
            as_of = as_of.min(answer.slot);
            self.user_cache.take(&mut comparison, &answer, known);
            waits = false;
        }
        self.user_cache.publish();
        Ok(as_of)
    }

    /// Tries the catalogue replicas, leader first, until one is fresh and at least as current as this client. Otherwise
    /// uses the most current one.
    async fn sync_from_replicas(&self, question: &CompareMaps, known: Slot) -> Result<MapsCompared, Error> {
        let route = self.catalogue(None).await?;
        let first = route.replicas.first();
        let others = route.replicas.targets().iter().filter(|holder| holder.place != first.place);
        let mut holders: Vec<&Target> = [first].into_iter().chain(others).collect();
        holders.sort_indirect_by_key(|holder| !self.is_usable(holder));
        let mut newest = None::<MapsCompared>;
        let mut reason = String::new();
        let at_once = CompareMaps { waits: false, ..question.clone() };
        for holder in holders {
            // A stale response that can be used must not wait for an unreachable replica, or for a second long poll.
            let has_fallback = newest.as_ref().is_some_and(|answer| answer.slot >= known);
            if has_fallback && !self.is_usable(holder) {
                continue;
            }
            match self.sync_from(holder, if has_fallback { &at_once } else { question }).await {
                Ok((answer, is_stale)) if !is_stale && answer.slot >= known => return Ok(answer),
                Ok((answer, _)) => {
                    newest = newest.into_iter().chain([answer]).max_by_key(|answer| answer.slot)
                }
                Err(message) => reason = message,
            }
        }
        if let Some(answer) = newest {
            return Ok(answer);
        }
        // The catalogue may have moved. Learn its members from the leader for the next attempt.
        self.find_leader(Instant::now() + CATALOGUE_READ_TIMEOUT).await?;
        let message = format!("cannot load the user list from any catalogue node: {reason}");
        Err(Error::unavailable(message))
    }

    /// A replica's response, and whether that is stale.
    async fn sync_from(
        &self,
        holder: &Target,
        question: &CompareMaps,
    ) -> Result<(MapsCompared, bool), String> {
        let max_wait = if question.waits { WATCH_TIMEOUT } else { CATALOGUE_READ_TIMEOUT };
        let link = self.links.link(holder);
        let deadline = Instant::now() + max_wait;
        let deadline = Deadline { at: deadline, left_us: max_wait.as_micros() as u64 };
        let reply = self.exchange(&link, LaneChoice::Bulk, |out| out.write(question), deadline).await;
        let frame = reply.map_err(|failure| {
            if let Outcome::ConnectionLost { .. } = failure.outcome {
                link.suspect();
            }
            failure.message
        })?;
        if let Some((_, message)) = refusal(&frame) {
            return Err(message);
        }
        let answer = decode::<MapsCompared>(&frame).map_err(|error| error.to_string())?;
        Ok((answer.into(), is_stale(&frame.header)))
    }
}

/// Refreshes the cache on misses.
pub(crate) async fn run_refresher(inner: Arc<Inner>) {
    let user_cache = &inner.user_cache;
    loop {
        user_cache.requested.notified().await;
        let number = user_cache.begun.fetch_add(1, Ordering::SeqCst) + 1;
        let error = inner.sync_users(false).await.err();
        user_cache.ended.send_modify(|ended| {
            if ended.number != u64::MAX {
                *ended = RefreshOutcome { number, error };
            }
        });
    }
}

/// Long-polls for changes to users.
pub(crate) async fn run_watcher(inner: Arc<Inner>) {
    let mut failures = 0u32;
    loop {
        let begun = Instant::now();
        match inner.sync_users(true).await {
            Ok(()) => {
                failures = 0;
                sleep_until(begun + CATALOGUE_READ_INTERVAL).await;
            }
            Err(error) => {
                failures += 1;
                let pause = pause(failures, random());
                tracing::warn!(%error, pause_ms = pause.as_millis(), "cannot refresh the user list");
                sleep(pause).await;
            }
        }
    }
}

/// The pause after this many failures in a row: it doubles up to a limit, and half of it is jitter.
fn pause(failures: u32, random: u64) -> Duration {
    let doubled = CATALOGUE_PAUSE_FIRST.saturating_mul(1 << failures.saturating_sub(1).min(16));
    let half_us = doubled.min(CATALOGUE_PAUSE_MAX).as_micros() as u64 / 2;
    Duration::from_micros(half_us + random % (half_us + 1))
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::catalogue::{AccessKeyRow, UserRow, user_key};
    use evenkeel_model::encode_item;
    use evenkeel_model::key::successor;
    use evenkeel_wire::message::{MapRange, MapRow};

    /// A response with these users at this slot.
    fn users_at(slot: u64, names: &[&str]) -> MapsCompared {
        let row = |name: &&str| {
            let key = AccessKeyRow { id: format!("key of {name}"), sealed_secret: vec![1], created_ms: 0 };
            let row = encode_item(&UserRow::new(name, key).to_attributes());
            MapRow { key: user_key(name), row }
        };
        let lower = users_prefix();
        let rows = names.iter().map(row).collect();
        let range = MapRange { upper: successor(&lower), lower, rows, routes: Vec::new() };
        MapsCompared { slot: Slot(slot), differing: Vec::new(), told: vec![range] }
    }

    #[test]
    fn an_unfinished_comparison_is_not_visible() {
        let cache = UserCache::new();
        let before = cache.users.load_full();
        cache.take(&mut of_users(), &users_at(9, &["ann"]), Slot(0));
        assert!(Arc::ptr_eq(&before, &cache.users()));
        cache.publish();
        assert!(!Arc::ptr_eq(&before, &cache.users()));
    }

    #[test]
    fn an_older_response_counts_only_if_nothing_newer_arrived_since_the_request() {
        let user_cache = UserCache::new();
        let count = || lock(&user_cache.cached).map.rows(&users_prefix()).count();
        let mut one = of_users();
        let mut other = of_users();
        let (_, known) = user_cache.question(&one, false).unwrap();
        user_cache.take(&mut one, &users_at(9, &["ann", "bob"]), known);
        assert_eq!((count(), user_cache.question(&one, false).is_none()), (2, true));
        user_cache.take(&mut other, &users_at(5, &["ann"]), known);
        assert_eq!(count(), 2);
        let (_, known) = user_cache.question(&other, false).expect("it is asked again");
        // All others are gone.
        user_cache.take(&mut other, &users_at(5, &["ann"]), known);
        assert_eq!(count(), 1);
    }

    #[test]
    fn backoff_doubles_up_to_its_limit_and_half_is_jitter() {
        let cases = [(1, 0, 10), (1, 10_000, 20), (3, 0, 40), (9, 0, 500), (99, 500_000, 1000)];
        for (failures, random, expected_ms) in cases {
            assert_eq!(pause(failures, random), Duration::from_millis(expected_ms), "{failures} {random}");
        }
    }
}
