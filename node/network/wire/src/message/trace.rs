//! Request tracing messages.
//!
//! A traced request is wrapped as a complete frame in [`Traced`], so untraced requests have no overhead. If a node
//! rejects this kind as unknown, the request is resent unwrapped.

use rkyv::with::InlineAsBox;
use rkyv::{Archive, Deserialize, Serialize};

/// A traced item request. The response is that of the inner request.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct Traced<'a> {
    #[rkyv(with = InlineAsBox)]
    pub id: &'a str,
    /// The request, a whole frame.
    #[rkyv(with = InlineAsBox)]
    pub frame: &'a [u8],
}

/// One process's part of a trace.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct TracePart {
    /// A human-readable process name.
    pub place: String,
    /// Whether the request originated there.
    pub is_origin: bool,
    /// When it began, by its own clock: microseconds since the Unix epoch.
    pub began_us: u64,
    /// What happened, in order.
    pub steps: Vec<TraceStep>,
}

/// An event in a trace.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct TraceStep {
    /// Nanoseconds since its part began.
    pub after_ns: u64,
    /// The event's description.
    pub what: String,
}

/// Stores a trace part on a node, for [`FindTrace`].
#[derive(Archive, Serialize, Clone, Debug)]
pub struct KeepTrace {
    /// The id of the request.
    pub id: String,
    pub part: TracePart,
}

/// Requests a node's parts of a trace.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct FindTrace {
    /// The id of the request.
    pub id: String,
}

/// The response to [`FindTrace`].
#[derive(Archive, Serialize, Clone, Debug, PartialEq, Eq)]
pub struct TraceParts {
    /// What the node has, oldest first.
    pub parts: Vec<TracePart>,
}

/// Requests the slowest requests whose origin part a node stores.
#[derive(Archive, Serialize, Clone, Copy, Debug)]
pub struct AskSlowest {
    pub count: u32,
}

/// The response to [`AskSlowest`].
#[derive(Archive, Serialize, Clone, Debug, PartialEq, Eq)]
pub struct Slowest {
    /// The requests, the slowest first.
    pub requests: Vec<SlowRequest>,
}

/// The summary of a traced request.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct SlowRequest {
    /// Its id, for [`FindTrace`].
    pub id: String,
    /// Where it came from.
    pub place: String,
    /// When it began there: microseconds since the Unix epoch.
    pub began_us: u64,
    /// How long it took, in nanoseconds.
    pub took_ns: u64,
    /// Its description: the first recorded event.
    pub what: String,
}

evenkeel_model::from_archived!(ArchivedSlowRequest as SlowRequest, ArchivedTracePart as TracePart);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::Get;
    use crate::{decode, encode, frame};
    use evenkeel_model::{Generation, PartitionId};

    #[test]
    fn slowest_requests_round_trip() {
        let frame = frame::open(encode(&AskSlowest { count: 20 }, 1, 0)).unwrap();
        assert_eq!(u32::from(decode::<AskSlowest>(&frame).unwrap().count), 20);
        let id = "REQUEST".to_owned();
        let place = "router db1".to_owned();
        let what = "GetItem".to_owned();
        let request = SlowRequest { id, place, began_us: 2, took_ns: 3 << 40, what };
        let frame = frame::open(encode(&Slowest { requests: vec![request.clone()] }, 1, 0)).unwrap();
        let requests = &decode::<Slowest>(&frame).unwrap().requests;
        assert_eq!(requests.iter().map(SlowRequest::from).collect::<Vec<_>>(), [request]);
    }

    #[test]
    fn traced_requests_and_trace_parts_round_trip() {
        let get = Get { partition: PartitionId(7), generation: Generation(2), consistent: true, key: b"key" };
        let whole = encode(&get, 5, 9);
        let id = "REQUEST";
        let outer = frame::open(encode(&Traced { id, frame: &whole }, 5, 9)).unwrap();
        let traced = decode::<Traced>(&outer).unwrap();
        let inner = frame::open_exact(outer.body.slice_ref(&traced.frame)).unwrap();
        assert_eq!((&*traced.id, inner.header.request_id, inner.header.timeout_us), (id, 5, 9));
        assert_eq!(&*decode::<Get>(&inner).unwrap().key, b"key");
        let steps = vec![TraceStep { after_ns: 3, what: "it has arrived".to_owned() }];
        let part = TracePart { place: "node 1".to_owned(), is_origin: true, began_us: 2, steps };
        let keep = KeepTrace { id: id.to_owned(), part: part.clone() };
        let frame = frame::open(encode(&keep, 1, 0)).unwrap();
        assert_eq!(TracePart::from(&decode::<KeepTrace>(&frame).unwrap().part), part);
    }
}
