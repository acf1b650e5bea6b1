//! Look-ups: each request for items asks a metadata server once where its partition is, whether the client knows the way or
//! not.
//!
//! All that ask a server before the endpoint's next turn go in one message. Who knows the way does not wait for the answer, which
//! refreshes the cache all the same. So servers have the same to do whatever the caches hold.
//!
//! If the core to which a request goes is a server, the look-up that leaves with the request goes there too. Then both travel
//! in one datagram, as do the answers, and the client is woken once. If the request is a write, or that core is no server, the
//! look-up says that nobody waits. Then the server lets the answer travel with a later one.

use crate::limits::{LOOK_UPS_AT_ONCE_MAX, LOOK_UPS_WAITING_MAX};
use crate::routing::metadata_servers::Servers;
use crate::transport::exchange::{connected, microseconds_until};
use crate::transport::links::{Link, Links};
use crate::transport::pending::{Errand, Unanswered};
use bytes::Bytes;
use evenkeel_caller::{Answered, Counters, Effect, Failure, LookupMode, Outcome, RouteCache, lock, refusal};
use evenkeel_wire::message::{LOOK_UPS_UNAWAITED_US, LookUp, LookUps, LookedUp, Sought};
use evenkeel_wire::{Frame, RefusalCode, decode, encode};
use std::fmt::Display;
use std::pin::pin;
use std::ptr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

/// What was learnt from look-ups, and those that are under way.
pub(crate) struct Lookups {
    pub(crate) cache: Mutex<RouteCache>,
    pub(crate) servers: Servers,
    links: Arc<Links>,
    counters: Arc<Counters>,
    /// The messages that have not left yet, and their questions so far.
    gathering: Mutex<Vec<(Arc<Batch>, Questions)>>,
    /// How many questions wait for answers.
    waiting: AtomicUsize,
}

/// The questions of one message.
struct Questions {
    each: Vec<Question>,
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

/// One message to a server, and what has become of it.
struct Batch {
    lookups: Arc<Lookups>,
    /// The server that is asked, if any is known.
    server: Option<Arc<Link>>,
    is_sure: bool,
    /// From when on no more are added.
    questions: OnceLock<Questions>,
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

    /// Asks a metadata server, together with all others who ask it before the message leaves. Nobody has to wait for the
    /// answer: it refreshes the cache by itself.
    pub(crate) fn ask(
        self: &Arc<Self>,
        mode: LookupMode<&Arc<Link>>,
        look_up: LookUp<'_>,
        deadline: Instant,
    ) -> Asked {
        self.counters.lookups.add(1);
        if self.waiting.load(Ordering::Relaxed) >= LOOK_UPS_WAITING_MAX {
            return self.refused();
        }
        let (server, is_sure) = (self.servers.pick(mode), mode.is_consistent());
        let is_urgent = match mode {
            LookupMode::Piggyback(link, effect) => {
                effect == Effect::Read && server.as_ref().is_some_and(|server| Arc::ptr_eq(server, link))
            }
            LookupMode::Usual | LookupMode::Consistent | LookupMode::OtherThan(_) => true,
        };
        self.waiting.fetch_add(1, Ordering::Relaxed);
        let mut gathering = lock(&self.gathering);
        let open = gathering.iter().rposition(|(batch, questions)| {
            batch.is_for(server.as_ref(), is_sure) && questions.each.len() < LOOK_UPS_AT_ONCE_MAX
        });
        let at = open.unwrap_or_else(|| {
            gathering.push((self.batch(server, is_sure), Questions::new(deadline)));
            gathering.len() - 1
        });
        let (batch, questions) = &mut gathering[at];
        let asked = Asked { batch: batch.clone(), place: questions.add(look_up, deadline) };
        questions.is_urgent |= is_urgent;
        drop(gathering);
        if open.is_none() {
            self.send(asked.batch.clone());
        }
        asked
    }

    fn batch(self: &Arc<Self>, server: Option<Arc<Link>>, is_sure: bool) -> Arc<Batch> {
        let (questions, answers, are_there) = Default::default();
        Arc::new(Batch { lookups: self.clone(), server, is_sure, questions, answers, are_there })
    }

    /// A question that is not sent.
    fn refused(self: &Arc<Self>) -> Asked {
        let message = format!("{LOOK_UPS_WAITING_MAX} metadata lookups are already pending");
        let batch = self.batch(None, false);
        batch.tell(Err(Failure { outcome: Outcome::Refusal(RefusalCode::Overloaded), message }));
        Asked { batch, place: 0 }
    }

    /// Has a message leave with the next turn of the endpoint, or as soon as there is a connection.
    fn send(&self, batch: Arc<Batch>) {
        let Some(server) = &batch.server else {
            self.servers.want();
            return batch.end(Err(unanswered("no metadata server address is known yet")));
        };
        if let Some(connection) = server.up() {
            return connection.run(batch);
        }
        let server = server.clone();
        self.links.spawn(async move {
            // Who asks from now on has a whole wait for the connection, too.
            batch.questions();
            match connected(&server).await {
                Ok(connection) => connection.run(batch),
                Err(reason) => batch.fail(unanswered(reason)),
            }
        });
    }

    /// Takes an answer into the cache.
    fn read(&self, frame: &Frame, asked: &Questions) -> Result<Vec<Answered>, Failure> {
        if let Some((_, message)) = refusal(frame) {
            // It does not know all tables yet, or is no metadata server any more. Others are.
            return Err(unanswered(message));
        }
        let answer = decode::<LookedUp>(frame).map_err(unanswered)?;
        let tables: Vec<&str> = asked.look_ups().map(|look_up| look_up.table).collect();
        if answer.answers.len() != tables.len() {
            return Err(unanswered(format_args!(
                "{} responses for {} lookups",
                answer.answers.len(),
                tables.len()
            )));
        }
        Ok(lock(&self.cache).take(&tables, answer))
    }
}

fn late() -> Failure {
    let message = "the metadata server did not respond".to_owned();
    Failure { outcome: Outcome::Timeout { sent: false }, message }
}

impl Batch {
    /// Whether questions for this server, to be answered as surely, belong to it.
    fn is_for(&self, server: Option<&Arc<Link>>, is_sure: bool) -> bool {
        self.is_sure == is_sure && self.server.as_ref().map(Arc::as_ptr) == server.map(Arc::as_ptr)
    }

    /// Its questions. From now on others go into another message.
    fn questions(&self) -> &Questions {
        self.questions.get_or_init(|| {
            let mut gathering = lock(&self.lookups.gathering);
            let at = gathering.iter().position(|(batch, _)| ptr::eq(&**batch, self));
            gathering.swap_remove(at.expect("it is there until this takes it")).1
        })
    }

    /// The server is of no use.
    fn fail(&self, failure: Failure) {
        if let Some(server) = &self.server {
            self.lookups.servers.leave(server);
        }
        self.end(Err(failure));
    }

    fn end(&self, answers: Result<Vec<Answered>, Failure>) {
        self.lookups.waiting.fetch_sub(self.questions().each.len(), Ordering::Relaxed);
        self.tell(answers);
    }

    fn tell(&self, answers: Result<Vec<Answered>, Failure>) {
        assert!(self.answers.set(answers).is_ok(), "a message ends once");
        self.are_there.notify_waiters();
    }
}

impl Errand for Batch {
    fn frame(&self, id: u64) -> Bytes {
        let questions = self.questions();
        encode(
            &LookUps { is_sure: self.is_sure, asked: questions.look_ups().collect() },
            id,
            questions.left_us(),
        )
    }

    fn deadline(&self) -> Instant {
        self.questions().deadline
    }

    fn settle(&self, outcome: Result<Frame, Unanswered>) {
        match outcome.map(|frame| self.lookups.read(&frame, self.questions())) {
            Ok(Ok(answers)) => self.end(Ok(answers)),
            Ok(Err(failure)) => self.fail(failure),
            Err(Unanswered::Lost(lost)) => self.fail(unanswered(lost)),
            // A server that is silent has its connection ended by others. Nothing is sent twice because of time.
            Err(Unanswered::Late) => self.end(Err(late())),
        }
    }
}

impl Questions {
    fn new(deadline: Instant) -> Questions {
        Questions { each: Vec::new(), tables: String::new(), keys: Vec::new(), is_urgent: false, deadline }
    }

    /// The time left that is told to the server.
    fn left_us(&self) -> u64 {
        if self.is_urgent { microseconds_until(self.deadline) } else { LOOK_UPS_UNAWAITED_US }
    }

    /// Returns the question's place among all.
    fn add(&mut self, LookUp { table, sought, key }: LookUp<'_>, deadline: Instant) -> usize {
        self.tables.push_str(table);
        self.keys.extend_from_slice(key);
        self.each.push(Question { sought, table_end: self.tables.len(), key_end: self.keys.len() });
        self.deadline = self.deadline.max(deadline);
        self.each.len() - 1
    }

    fn look_ups(&self) -> impl Iterator<Item = LookUp<'_>> {
        let (mut table_at, mut key_at) = (0, 0);
        let look_up = move |&Question { sought, table_end, key_end }: &Question| {
            let (table, key) = (&self.tables[table_at..table_end], &self.keys[key_at..key_end]);
            (table_at, key_at) = (table_end, key_end);
            LookUp { table, sought, key }
        };
        self.each.iter().map(look_up)
    }
}

impl Asked {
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
        let mut gathered = Questions::new(now);
        let places = [3, 9, 5]
            .into_iter()
            .zip(asked)
            .map(|(seconds, look_up)| gathered.add(look_up, now + Duration::from_secs(seconds)));
        assert_eq!(places.collect::<Vec<_>>(), [0, 1, 2]);
        assert_eq!(gathered.deadline, now + Duration::from_secs(9));
        assert_eq!(gathered.left_us(), LOOK_UPS_UNAWAITED_US);
        gathered.is_urgent = true;
        assert!(gathered.left_us() <= 9_000_000);
        let parts = |look_up: &LookUp<'_>| (look_up.table.to_owned(), look_up.sought, look_up.key.to_vec());
        let found: Vec<_> = gathered.look_ups().map(|look_up| parts(&look_up)).collect();
        assert_eq!(found, asked.iter().map(parts).collect::<Vec<_>>());
    }
}
