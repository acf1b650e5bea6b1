//! The sessions of a core's connections, and the lanes that carry their responses.

use bytes::{Bytes, BytesMut};
use evenkeel_driver::CoreRuntime;
use evenkeel_host::Runtime;
use evenkeel_node_service::{Channel, Session};
use evenkeel_quic::{ConnectionId, Lane};
use evenkeel_wire::message::LOOKUPS_BACKGROUND_US;
use evenkeel_wire::{FrameHeader, Kind};
use rustc_hash::FxHashMap;
use std::any::Any;
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

/// How long responses to background look-ups are delayed, so that several share a datagram. At 1,000 look-ups per
/// second an acknowledgement is due by then anyway.
const DELAY: Duration = Duration::from_millis(5);
/// Maximum delayed responses per core.
const DELAYED_MAX: usize = 256;

/// The channels of one core.
pub struct Channels {
    connections: RefCell<FxHashMap<ConnectionId, ConnectionChannels>>,
    delayed: Rc<Delayed>,
}

struct ConnectionChannels {
    session: Rc<Session>,
    lanes: Vec<Rc<LaneChannel>>,
}

struct LaneChannel {
    session: Rc<Session>,
    lane: Lane,
    delayed: Rc<Delayed>,
}

/// The lane of each response that is being held back.
struct Delayed {
    runtime: CoreRuntime,
    lanes: RefCell<Vec<Lane>>,
}

impl Channels {
    pub fn new(runtime: CoreRuntime) -> Channels {
        Channels {
            connections: RefCell::default(),
            delayed: Rc::new(Delayed { runtime, lanes: RefCell::default() }),
        }
    }

    pub fn open(&self, connection: ConnectionId, session: Session) {
        let channels = ConnectionChannels { session: Rc::new(session), lanes: Vec::new() };
        self.connections.borrow_mut().insert(connection, channels);
    }

    /// Returns whether the connection had a session.
    pub fn close(&self, connection: ConnectionId) -> bool {
        self.connections.borrow_mut().remove(&connection).is_some()
    }

    pub fn close_lane(&self, lane: &Lane) {
        if let Some(connection) = self.connections.borrow_mut().get_mut(&lane.id().connection) {
            connection.lanes.retain(|channel| !channel.lane.is_closed());
        }
    }

    /// A lane's channel, unless its connection has ended.
    pub fn of(&self, lane: &Lane) -> Option<Rc<dyn Channel>> {
        let mut connections = self.connections.borrow_mut();
        let id = lane.id();
        let ConnectionChannels { session, lanes } = connections.get_mut(&id.connection)?;
        if let Some(channel) = lanes.iter().find(|channel| channel.lane.id() == id) {
            return Some(channel.clone());
        }
        let channel = Rc::new(LaneChannel {
            session: session.clone(),
            lane: lane.clone(),
            delayed: self.delayed.clone(),
        });
        lanes.push(channel.clone());
        Some(channel)
    }
}

impl Channel for LaneChannel {
    fn session(&self) -> &Session {
        &self.session
    }

    fn send(&self, request: &FrameHeader, response: Bytes) {
        let _ = self.lane.send_with_next(response);
        self.flush(request);
    }

    fn send_with(&self, request: &FrameHeader, append: &dyn Fn(&mut BytesMut)) {
        let _ = self.lane.encode(|outgoing| outgoing.append(append));
        self.flush(request);
    }

    fn has_room(&self, bytes: usize) -> bool {
        self.lane.has_room(bytes)
    }

    fn keep_until_sent(&self, permit: Box<dyn Any>) {
        self.lane.keep_until_sent(permit);
    }
}

impl LaneChannel {
    /// A response to look-ups that the client does not wait for leaves with the next response on its lane, or after a
    /// moment, which saves the client wake-ups.
    fn flush(&self, request: &FrameHeader) {
        if request.kind == Kind::LookUps as u16 && request.timeout_us == LOOKUPS_BACKGROUND_US {
            self.delayed.add(self.lane.clone());
        } else {
            self.lane.flush();
        }
    }
}

impl Delayed {
    fn add(self: &Rc<Self>, lane: Lane) {
        self.lanes.borrow_mut().push(lane);
        let count = self.lanes.borrow().len();
        if count == 1 {
            let delayed = Rc::clone(self);
            self.runtime.spawn_unboxed(async move {
                delayed.runtime.sleep(DELAY).await;
                delayed.flush();
            });
        } else if count >= DELAYED_MAX {
            self.flush();
        }
    }

    fn flush(&self) {
        for lane in self.lanes.borrow_mut().drain(..) {
            lane.flush();
        }
    }
}
