//! The sending side of a snapshot transfer.
//!
//! The sender pins its state, and the receiver (`snapshot/receiver.rs`) requests it piece by piece. A request for piece `n`
//! acknowledges all earlier pieces. If the receiver has announced a window, the sender reads ahead and keeps that many
//! bytes in flight. Entries applied after the snapshot go into a [backlog](crate::replication::backlog).

use crate::Activity;
use crate::format::metadata::Metadata;
use crate::message::{Body, PieceDelta, SnapshotEnd, SnapshotPiece};
use crate::mutants;
use crate::partition::{Partition, component};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::Slot;
use evenkeel_paxos::{Anchor, MemberId, MemberKind};
use evenkeel_storage::{Operation, Pinned};
use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Weak;
use std::time::Duration;

/// A request with this base announces the receiver's window: its `number` is a size in bytes. Senders that do not read
/// ahead ignore it, as a request for an unknown snapshot.
pub(crate) const WINDOW_ANNOUNCEMENT: Slot = Slot(u64::MAX);
/// Maximum pieces in flight per transfer.
pub(crate) const WINDOW_PIECES_MAX: usize = 64;
/// A piece must fit into a 16 MiB message. Only the largest state beside a huge item exceeds this.
const PIECE_BYTES_MAX: u64 = 15 * 1024 * 1024;
/// A piece of an incremental snapshot covers at most this many times the data of a full one.
const DELTA_PAGES_MAX: usize = 8;
/// A snapshot stays pinned this long after the last request.
const PIN_TIMEOUT_NS: u64 = 30_000_000_000;
/// After this long without a request, a pin gives way to another receiver's.
const PIN_IDLE_NS: u64 = 5_000_000_000;
/// Interval between checks of the timeout.
const PIN_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A request for a new snapshot counts as a duplicate while the current one is younger than this.
const PIN_FRESH_NS: u64 = 2_000_000_000;
/// Maximum pinned snapshots per partition.
const PINS_MAX: usize = 2;
/// Minimum time before a piece is sent again. It doubles with each retransmission, because the link may just be slow.
const RESEND_NS: u64 = 200_000_000;

/// The snapshots that a replica is sending.
pub(crate) type Pins<D, R> = RefCell<Vec<Pin<D, R>>>;

/// One outgoing snapshot.
pub(crate) struct Pin<D: Disk, R: Runtime> {
    to: MemberId,
    base: Anchor,
    /// The slot of the receiver's data, if the snapshot is incremental.
    since: Option<Slot>,
    /// `None` once the last piece has been read.
    pinned: Option<Pinned<D, R>>,
    end: SnapshotEnd,
    /// With `to`, this identifies the pin to its tasks.
    created_ns: u64,
    requested_ns: u64,
    /// The piece that the receiver needs next.
    requested: u64,
    /// The pieces from `requested` on that have been sent.
    in_flight: VecDeque<UnackedPiece>,
    window_bytes: u64,
    /// The key at which the next piece starts.
    lower: Vec<u8>,
    is_reading: bool,
    /// The size of the last piece, until it is charged to the rate limit.
    unpaid_bytes: u64,
}

/// The items read for a piece.
struct PieceContent {
    items: Vec<Operation>,
    delta: Option<PieceDelta>,
    covered_bytes: u64,
    /// The key at which the next piece starts; `None` after the last item.
    next: Option<Vec<u8>>,
}

struct UnackedPiece {
    piece: SnapshotPiece,
    bytes: u64,
    /// The size of its items, including unchanged ones.
    covered_bytes: u64,
    sent_ns: u64,
    resend_after_ns: u64,
}

impl<D: Disk, R: Runtime> Pin<D, R> {
    fn in_flight_bytes(&self) -> u64 {
        self.in_flight.iter().map(|sent| sent.bytes).sum()
    }

    fn may_read(&self) -> bool {
        let is_open = self.in_flight_bytes() < self.window_bytes && self.in_flight.len() < WINDOW_PIECES_MAX;
        self.pinned.is_some() && (self.in_flight.is_empty() || is_open)
    }

    /// Releases the pieces before `number` and returns the size of the data that they cover.
    fn acknowledge(&mut self, number: u64) -> u64 {
        let mut bytes = 0;
        while let Some(sent) = self.in_flight.pop_front_if(|sent| sent.piece.number < number) {
            assert_eq!(sent.piece.number, self.requested, "pieces in flight are consecutive");
            self.requested += 1;
            bytes += sent.covered_bytes;
        }
        bytes
    }

    /// The oldest unacknowledged piece, if it is overdue.
    fn retransmission(&mut self, now_ns: u64, round_trip_ns: u64) -> Option<SnapshotPiece> {
        let sent = self
            .in_flight
            .front_mut()
            .filter(|sent| now_ns >= sent.sent_ns + sent.resend_after_ns + 2 * round_trip_ns)?;
        sent.sent_ns = now_ns;
        sent.resend_after_ns *= 2;
        Some(sent.piece.clone())
    }

    fn next_piece(&mut self, content: PieceContent, now_ns: u64) -> SnapshotPiece {
        let PieceContent { items, delta, covered_bytes, next } = content;
        let last = self.pinned.take_if(|_| next.is_none()).map(|_| self.end.clone());
        let number = self.requested + self.in_flight.len() as u64;
        let mut piece = SnapshotPiece { base: self.base, number, items, delta, last };
        let excess_bytes = piece.bytes().saturating_sub(PIECE_BYTES_MAX) as usize;
        if let Some(end) = &mut piece.last
            && excess_bytes > 0
        {
            end.state = Metadata::shorten(&end.state, excess_bytes);
        }
        self.lower = next.unwrap_or_default();
        self.unpaid_bytes = piece.bytes();
        self.in_flight.push_back(UnackedPiece {
            piece: piece.clone(),
            bytes: self.unpaid_bytes,
            covered_bytes,
            sent_ns: now_ns,
            resend_after_ns: RESEND_NS,
        });
        piece
    }
}

component! {
    pub(crate) struct SnapshotSender { pins: Pins<D, R> }
}

impl<D: Disk, R: Runtime> SnapshotSender<'_, D, R> {
    /// Handles a request for a new snapshot, which is incremental if the receiver names the slot of its data.
    pub(crate) fn start(self, to: MemberId, since: Option<Slot>) {
        self.pin_for(to, since, self.hub().runtime.now_ns());
        self.send_piece(to, None, 0);
    }

    /// Handles a request for a piece, or a window announcement.
    pub(crate) fn send_piece(self, to: MemberId, base: Option<Slot>, number: u64) {
        let now_ns = self.hub().runtime.now_ns();
        let mut pins = self.pins.borrow_mut();
        let Some(pin) = pins.iter_mut().find(|pin| pin.to == to) else { return };
        if base == Some(WINDOW_ANNOUNCEMENT) {
            pin.window_bytes = number;
        } else if base.is_some_and(|slot| slot != pin.base.slot) || number < pin.requested {
            return;
        } else if number > pin.requested {
            let bytes = pin.acknowledge(number);
            self.partition
                .catch_up()
                .with_backlog(to, |backlog| backlog.acknowledge_pieces(pin.base, bytes, now_ns));
        } else if let Some(piece) = pin.retransmission(now_ns, self.hub().peers.round_trip_ns()) {
            self.transmit(pin, piece);
        }
        pin.requested_ns = now_ns;
        self.read_ahead(pin);
    }

    fn transmit(self, pin: &Pin<D, R>, piece: SnapshotPiece) {
        self.hub().transfers.count(|counts| {
            counts.snapshot_bytes += piece.bytes();
            counts.in_flight_bytes_max = counts.in_flight_bytes_max.max(pin.in_flight_bytes());
        });
        self.partition.replication().send_body(&self.partition.group.borrow(), pin.to, Body::Piece(piece));
    }

    /// Whether a snapshot is being sent to a member.
    pub(crate) fn is_pinned_for(self, to: MemberId) -> bool {
        self.pins.borrow().iter().any(|pin| pin.to == to)
    }

    /// Starts reading the next piece if the window is open.
    fn read_ahead(self, pin: &mut Pin<D, R>) {
        if !pin.may_read() || pin.is_reading {
            return;
        }
        pin.is_reading = true;
        let this = self.partition.weak();
        let hub = self.hub().clone();
        let id = (pin.to, pin.created_ns);
        let bytes = std::mem::take(&mut pin.unpaid_bytes);
        self.partition.spawn_as(Activity::Snapshots, async move {
            hub.pacer.rate.charge(&hub.runtime, bytes, || (hub.config.snapshot_bytes_per_second)()).await;
            // A task that still waits when its core ends is never dropped, and would keep the shard's files open.
            if let Some(this) = this.upgrade() {
                this.sender().read_piece(id).await;
            }
        });
    }

    /// Reads the next piece of a snapshot and sends it.
    async fn read_piece(self, id: (MemberId, u64)) -> Option<()> {
        let (pinned, lower, since) = {
            let pins = self.pins.borrow();
            let pin = pins.iter().find(|pin| (pin.to, pin.created_ns) == id)?;
            (pin.pinned.clone()?, pin.lower.clone(), pin.since)
        };
        let content = self.read_content(&pinned, lower, since).await;
        let mut pins = self.pins.borrow_mut();
        let pin = pins.iter_mut().find(|pin| (pin.to, pin.created_ns) == id)?;
        pin.is_reading = false;
        // The receiver's next request retries a failed read.
        let piece = pin.next_piece(content?, self.hub().runtime.now_ns());
        if piece.last.is_some() {
            self.partition.catch_up().with_backlog(pin.to, |backlog| backlog.finish_snapshot());
        }
        self.transmit(pin, piece);
        self.read_ahead(pin);
        Some(())
    }

    /// Reads the items of the piece that starts at a key. The result depends only on the data, not on its layout.
    async fn read_content(
        self,
        pinned: &Pinned<D, R>,
        lower: Vec<u8>,
        since: Option<Slot>,
    ) -> Option<PieceContent> {
        let piece_bytes = self.hub().config.piece_bytes;
        let mut bytes = 0;
        let skipped_slots = if self.mutant_enabled(mutants::DELTA_STARTS_LATE) { 8 } else { 0 };
        let delta = since.map(PieceDelta::new);
        let mut content = PieceContent { items: Vec::new(), delta, covered_bytes: 0, next: Some(lower) };
        for _ in 0..DELTA_PAGES_MAX {
            if bytes >= piece_bytes {
                break;
            }
            let Some(lower) = &content.next else { break };
            let page = pinned.items_from(lower, piece_bytes).await.ok()?;
            content.next = match page.items.last() {
                Some((key, _)) if page.more => Some([key, &[0][..]].concat()),
                _ => None,
            };
            for item in page.items {
                let size = item.0.len() + item.1.len();
                content.covered_bytes += size as u64;
                let is_changed =
                    |delta: &mut PieceDelta| delta.add(&item, Slot(delta.since.0 + skipped_slots));
                if content.delta.as_mut().is_none_or(is_changed) {
                    content.items.push(Operation::Put { key: item.0, image: item.1 });
                    bytes += size;
                }
            }
        }
        Some(content)
    }

    /// Pins the current state for a receiver that starts a transfer, unless its request is a duplicate.
    fn pin_for(self, to: MemberId, since: Option<Slot>, now_ns: u64) {
        let is_fresh = |pin: &Pin<D, R>| {
            let is_starting = pin.is_reading && pin.requested == 0;
            is_starting || pin.pinned.is_some() && now_ns < pin.created_ns + PIN_FRESH_NS
        };
        let mut pins = self.pins.borrow_mut();
        let group = self.partition.group.borrow();
        // The tasks of a replaced pin must not mistake the new one for theirs.
        let created_ns = pins.iter().map(|pin| pin.created_ns + 1).fold(now_ns, u64::max);
        pins.retain(|pin| pin.to != to || pin.since == since && is_fresh(pin));
        if pins.len() >= PINS_MAX {
            pins.retain(|pin| now_ns < pin.requested_ns + PIN_IDLE_NS);
        }
        let base = group.replica.chosen();
        // A replica that is under repair itself applies nothing, so its state may be older than `base`.
        let has_state =
            group.replica.member().kind == MemberKind::Storage && self.partition.applied() == base.slot;
        if !has_state || pins.len() >= PINS_MAX || pins.iter().any(|pin| pin.to == to) {
            return;
        }
        let Ok(pinned) = self.engine().reader().pin(self.id()) else { return };
        let state = group.state(!self.mutant_enabled(mutants::TOKENS_LOST_IN_SNAPSHOT));
        pins.push(Pin {
            to,
            base,
            since,
            pinned: Some(pinned),
            end: SnapshotEnd { timestamp: self.partition.last_timestamp(), state },
            created_ns,
            requested_ns: now_ns,
            requested: 0,
            in_flight: VecDeque::new(),
            window_bytes: 0,
            lower: Vec::new(),
            is_reading: false,
            unpaid_bytes: 0,
        });
        let this = self.partition.weak();
        let runtime = self.hub().runtime.clone();
        self.hub().runtime.spawn(expire_pin(this, runtime, (to, created_ns)));
        self.partition.catch_up().start_backlog(&group, to);
    }
}

/// Releases a snapshot once its receiver has stopped requesting pieces.
async fn expire_pin<D: Disk, R: Runtime>(partition: Weak<Partition<D, R>>, runtime: R, id: (MemberId, u64)) {
    loop {
        runtime.sleep(PIN_CHECK_INTERVAL).await;
        let Some(this) = partition.upgrade() else { return };
        let mut pins = this.sender().pins.borrow_mut();
        let Some(at) = pins.iter().position(|pin| (pin.to, pin.created_ns) == id) else { return };
        // A pin blocks the reuse of freed pages, and a receiver that needs no more than its first piece has little to lose.
        let is_cheap = pins[at].requested == 0 || this.engine.is_disk_full();
        let timeout_ns = if is_cheap { PIN_IDLE_NS } else { PIN_TIMEOUT_NS };
        if runtime.now_ns() >= pins[at].requested_ns + timeout_ns {
            pins.remove(at);
            return;
        }
    }
}
