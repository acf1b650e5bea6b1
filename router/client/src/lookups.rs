//! Look-ups: each request for items asks a metadata server once where its partition is, whether the client knows the way or
//! not.
//!
//! All that ask a server in one turn of the loop go in one message. Who knows the way does not wait for the answer, which
//! refreshes the cache all the same. So servers have the same to do whatever the caches hold.
//!
//! If the core to which a request goes is a server, the look-up that leaves with the request goes there too. Then both travel
//! in one datagram, as do the answers, and the client is woken once. If the request is a write, or that core is no server, the
//! look-up says that nobody waits. Then the server lets the answer travel with a later one.

use crate::ask::{Failure, exchange, microseconds_until, refusal};
use crate::connection::LaneChoice;
use crate::limits::{LOOK_UPS_AT_ONCE_MAX, LOOK_UPS_WAITING_MAX};
use crate::links::{Link, Links};
use crate::pending::lock;
use crate::servers::Servers;
use crate::statistics::Counters;
use evenkeel_caller::{Answered, Effect, Outcome, RouteCache};
use evenkeel_wire::message::{LOOK_UPS_UNAWAITED_US, LookUp, LookUps, LookedUp, Sought};
use evenkeel_wire::{Frame, RefusalCode, decode, encode};
use std::fmt::Display;
use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

/// Which server is asked, and how sure its answer must be.
#[derive(Clone, Copy)]
pub(crate) enum Asking<'a> {
    /// The client's server, by what it knows.
    Usual,
    /// The same one, when it has heard of every table that there is.
    Surely,
    /// The core at the other end of this link, to which a request of this kind goes; the client's server if that core is none.
    Beside(&'a Arc<Link>, Effect),
    /// Another one than this, or than the client's, because what that one has said was of no use.
    Further(Option<&'a Arc<Link>>),
}

impl Asking<'_> {
    /// Whether the server must have heard of every table.
    pub(crate) fn is_sure(self) -> bool {
        matches!(self, Asking::Surely)
    }
}

/// What was learnt from look-ups, and those that are under way.
pub(crate) struct Lookups {
    pub(crate) cache: Mutex<RouteCache>,
    pub(crate) servers: Servers,
    links: Arc<Links>,
    counters: Arc<Counters>,
    /// What is asked in this turn of the loop, a message each.
    gathering: Mutex<Vec<Gathering>>,
    /// How many questions wait for answers.
    waiting: AtomicUsize,
}

/// The questions of one turn of the loop for one server.
struct Gathering {
    batch: Arc<Batch>,
    is_sure: bool,
    questions: Vec<Question>,
    /// The names of all their tables, one after the other.
    tables: String,
    /// All their keys.
    keys: Vec<u8>,
    /// Whether the answer is wanted at once: somebody waits for it, or it comes together with that of a read.
    is_urgent: bool,
    /// When the most patient of those who ask has no time left.
    deadline: Instant,
}

/// The rest of a question, and where its name and its key end.
struct Question {
    sought: Sought,
    table_end: usize,
    key_end: usize,
}

/// What has become of questions that were gathered.
#[derive(Default)]
struct Batch {
    /// The server that is asked, if any is known.
    server: Option<Arc<Link>>,
    answers: OnceLock<Result<Vec<Answered>, Failure>>,
    are_there: Notify,
}

/// A question that was asked.
pub(crate) struct Asked {
    batch: Arc<Batch>,
    place: usize,
}

/// A failure after which another server should be asked.
fn unanswered(reason: impl Display) -> Failure {
    Failure { outcome: Outcome::ConnectionLost { sent: false }, message: reason.to_string() }
}

impl Lookups {
    pub(crate) fn new(links: Arc<Links>, counters: Arc<Counters>, routes_max: usize, random: u64) -> Lookups {
        Lookups {
            cache: Mutex::new(RouteCache::new(routes_max)),
            servers: Servers::new(links.clone(), random),
            links,
            counters,
            gathering: Default::default(),
            waiting: AtomicUsize::new(0),
        }
    }

    /// Asks a metadata server, together with all others who ask it before the loop comes round. Nobody has to wait for the
    /// answer: it refreshes the cache by itself.
    pub(crate) fn ask(self: &Arc<Self>, asking: Asking<'_>, look_up: LookUp<'_>, deadline: Instant) -> Asked {
        self.counters.lookups.add(1);
        if self.waiting.load(Ordering::Relaxed) >= LOOK_UPS_WAITING_MAX {
            return Asked::refused();
        }
        let (server, is_sure) = (self.servers.pick(asking), asking.is_sure());
        let is_urgent = match asking {
            Asking::Beside(link, effect) => {
                effect == Effect::Read && server.as_ref().is_some_and(|server| Arc::ptr_eq(server, link))
            }
            Asking::Usual | Asking::Surely | Asking::Further(_) => true,
        };
        let mut gathering = lock(&self.gathering);
        let open = gathering.iter().position(|open| open.is_for(server.as_ref(), is_sure));
        let at = open.unwrap_or_else(|| {
            let new = Gathering::new(server, is_sure, deadline);
            // Its turn comes after that of all tasks that are ready now.
            self.links.spawn(self.clone().send_gathered(new.batch.clone()));
            gathering.push(new);
            gathering.len() - 1
        });
        let asked = gathering[at].add(look_up, deadline);
        gathering[at].is_urgent |= is_urgent;
        if gathering[at].questions.len() == LOOK_UPS_AT_ONCE_MAX {
            let full = gathering.swap_remove(at);
            self.links.spawn(self.clone().send(full));
        }
        asked
    }

    async fn send_gathered(self: Arc<Self>, batch: Arc<Batch>) {
        // It has left before if it was full.
        if let Some(gathered) = self.take_gathered(&batch) {
            self.send(gathered).await;
        }
    }

    fn take_gathered(&self, batch: &Arc<Batch>) -> Option<Gathering> {
        let mut gathering = lock(&self.gathering);
        let at = gathering.iter().position(|open| Arc::ptr_eq(&open.batch, batch))?;
        Some(gathering.swap_remove(at))
    }

    async fn send(self: Arc<Self>, gathered: Gathering) {
        let count = gathered.questions.len();
        self.waiting.fetch_add(count, Ordering::Relaxed);
        let answers = self.answers(&gathered).await;
        self.waiting.fetch_sub(count, Ordering::Relaxed);
        // Nobody else sets them.
        let _ = gathered.batch.answers.set(answers);
        gathered.batch.are_there.notify_waiters();
    }

    /// Asks the server, and takes its answers into the cache.
    async fn answers(&self, gathered: &Gathering) -> Result<Vec<Answered>, Failure> {
        let Some(server) = &gathered.batch.server else {
            self.servers.want();
            return Err(unanswered("no node has said where they are"));
        };
        let look_ups = LookUps { is_sure: gathered.is_sure, asked: gathered.look_ups() };
        let encode = |id| encode(&look_ups, id, gathered.left_us());
        let mut sent = false;
        let asking = exchange(server, LaneChoice::BySize, encode, &mut sent);
        let failure = match timeout_at(gathered.deadline, asking).await {
            Ok(Ok(frame)) => match self.read(&frame, &look_ups.asked) {
                Ok(answers) => return Ok(answers),
                Err(failure) => failure,
            },
            Ok(Err(reason)) => unanswered(reason),
            // A server that is silent has its connection ended by others. Nothing is sent twice because of time.
            Err(_) => return Err(late()),
        };
        self.servers.leave(server);
        Err(failure)
    }

    fn read(&self, frame: &Frame, asked: &[LookUp<'_>]) -> Result<Vec<Answered>, Failure> {
        if let Some((_, message)) = refusal(frame) {
            // It does not know all tables yet, or is no metadata server any more. Others are.
            return Err(unanswered(message));
        }
        let answer = decode::<LookedUp>(frame).map_err(unanswered)?;
        if answer.answers.len() != asked.len() {
            return Err(unanswered(format_args!("{} answers to {}", answer.answers.len(), asked.len())));
        }
        let tables: Vec<&str> = asked.iter().map(|look_up| look_up.table).collect();
        Ok(lock(&self.cache).take(&tables, answer))
    }
}

fn late() -> Failure {
    let message = "the metadata server has not answered".to_owned();
    Failure { outcome: Outcome::Timeout { sent: false }, message }
}

impl Gathering {
    fn new(server: Option<Arc<Link>>, is_sure: bool, deadline: Instant) -> Gathering {
        let batch = Arc::new(Batch { server, ..Batch::default() });
        let (questions, tables, keys) = (Vec::new(), String::new(), Vec::new());
        Gathering { batch, is_sure, questions, tables, keys, is_urgent: false, deadline }
    }

    /// The time left that is told to the server.
    fn left_us(&self) -> u64 {
        if self.is_urgent { microseconds_until(self.deadline) } else { LOOK_UPS_UNAWAITED_US }
    }

    /// Whether questions for this server, to be answered as surely, belong to it.
    fn is_for(&self, server: Option<&Arc<Link>>, is_sure: bool) -> bool {
        let own = self.batch.server.as_ref();
        self.is_sure == is_sure && own.map(Arc::as_ptr) == server.map(Arc::as_ptr)
    }

    fn add(&mut self, LookUp { table, sought, key }: LookUp<'_>, deadline: Instant) -> Asked {
        let asked = Asked { batch: self.batch.clone(), place: self.questions.len() };
        self.tables.push_str(table);
        self.keys.extend_from_slice(key);
        self.questions.push(Question { sought, table_end: self.tables.len(), key_end: self.keys.len() });
        self.deadline = self.deadline.max(deadline);
        asked
    }

    fn look_ups(&self) -> Vec<LookUp<'_>> {
        let (mut table_at, mut key_at) = (0, 0);
        let look_up = |&Question { sought, table_end, key_end }: &Question| {
            let (table, key) = (&self.tables[table_at..table_end], &self.keys[key_at..key_end]);
            (table_at, key_at) = (table_end, key_end);
            LookUp { table, sought, key }
        };
        self.questions.iter().map(look_up).collect()
    }
}

impl Asked {
    /// A question that was not sent.
    fn refused() -> Asked {
        let message = format!("{LOOK_UPS_WAITING_MAX} look-ups wait for answers of metadata servers already");
        let refused = Failure { outcome: Outcome::Refusal(RefusalCode::Overloaded), message };
        let batch = Batch { answers: OnceLock::from(Err(refused)), ..Batch::default() };
        Asked { batch: Arc::new(batch), place: 0 }
    }

    /// The server that was asked, if any was known.
    pub(crate) fn server(&self) -> Option<&Arc<Link>> {
        self.batch.server.as_ref()
    }

    /// The answer, or why there is none until the deadline.
    pub(crate) async fn answer(&self, deadline: Instant) -> Result<Answered, Failure> {
        timeout_at(deadline, self.settled()).await.unwrap_or_else(|_| Err(late()))
    }

    async fn settled(&self) -> Result<Answered, Failure> {
        loop {
            let mut are_there = pin!(self.batch.are_there.notified());
            are_there.as_mut().enable();
            if let Some(answers) = self.batch.answers.get() {
                return answers.as_ref().map(|all| all[self.place].clone()).map_err(Failure::clone);
            }
            are_there.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn questions_are_gathered_in_one_piece_and_wait_for_the_most_patient() {
        let now = Instant::now();
        let asked: [LookUp<'_>; 3] = [
            LookUp { table: "berths", sought: Sought::Owner, key: b"Hull" },
            LookUp { table: "ships", sought: Sought::Nothing, key: b"" },
            LookUp { table: "berths", sought: Sought::Below, key: b"z" },
        ];
        let mut gathered = Gathering::new(None, false, now);
        let places = [3, 9, 5]
            .into_iter()
            .zip(asked)
            .map(|(seconds, look_up)| gathered.add(look_up, now + Duration::from_secs(seconds)).place);
        assert_eq!(places.collect::<Vec<_>>(), [0, 1, 2]);
        assert_eq!(gathered.deadline, now + Duration::from_secs(9));
        assert_eq!(gathered.left_us(), LOOK_UPS_UNAWAITED_US);
        gathered.is_urgent = true;
        assert!(gathered.left_us() <= 9_000_000);
        let parts = |look_up: &LookUp<'_>| (look_up.table.to_owned(), look_up.sought, look_up.key.to_vec());
        let found: Vec<_> = gathered.look_ups().iter().map(parts).collect();
        assert_eq!(found, asked.iter().map(parts).collect::<Vec<_>>());
    }
}
