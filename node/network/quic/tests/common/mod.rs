//! A certificate authority, endpoints on one core, and a handler that lets a test wait for events.

use bytes::Bytes;
use evenkeel_driver::{Core, CoreConfig, run_core};
use evenkeel_quic::{
    Connection, ConnectionId, Endpoint, EndpointConfig, EndpointLimits, Frame, FrameHeader, Handler, Lane,
    client_tls, server_tls,
};
use evenkeel_wire::frame::{HEADER_BYTES, seal};
use rcgen::{
    BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, date_time_ymd,
};
use std::{
    cell::RefCell,
    future::{Future, poll_fn},
    rc::Rc,
    task::{Poll, Waker},
    time::Duration,
};

pub struct Authority {
    pem: String,
    issuer: Issuer<'static, KeyPair>,
}

/// A certificate, its key and the trusted CA.
#[derive(Clone)]
pub struct Identity {
    authority: String,
    certificate: String,
    key: String,
}

impl Authority {
    pub fn new() -> Authority {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        let pem = params.self_signed(&key).unwrap().pem();
        Authority { pem, issuer: Issuer::new(params, key) }
    }

    pub fn issue(&self, names: &[&str]) -> Identity {
        self.issue_until(4000, names)
    }

    /// Issues a certificate that expires at the start of `year`.
    pub fn issue_until(&self, year: i32, names: &[&str]) -> Identity {
        let names: Vec<String> = names.iter().map(ToString::to_string).collect();
        let mut params = CertificateParams::new(names).unwrap();
        params.not_after = date_time_ymd(year, 1, 1);
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.issuer).unwrap().pem();
        Identity { authority: self.pem.clone(), certificate, key: key.serialize_pem() }
    }
}

impl Identity {
    /// The same identity, trusting another CA.
    pub fn trusting(mut self, authority: &Authority) -> Identity {
        self.authority = authority.pem.clone();
        self
    }

    pub fn config(&self) -> EndpointConfig {
        let authority = self.authority.as_bytes();
        let certificate = self.certificate.as_bytes();
        let key = self.key.as_bytes();
        EndpointConfig {
            addr: "127.0.0.1:0".parse().unwrap(),
            server_tls: Some(server_tls(authority, certificate, key).unwrap()),
            client_tls: client_tls(authority, certificate, key).unwrap(),
            reset_key: None,
            spin: Duration::ZERO,
            limits: EndpointLimits::default(),
        }
    }
}

/// Everything that happened to an endpoint, in order.
#[derive(Debug, Default)]
pub struct Log {
    pub opened: Vec<Connection>,
    pub closed: Vec<ConnectionId>,
    pub lanes_closed: usize,
    pub frames: Vec<(Lane, Frame)>,
    pub datagrams: Vec<Frame>,
    /// The request ids of discarded frames.
    pub discarded: Vec<u64>,
    waker: Option<Waker>,
}

type Answer = Rc<dyn Fn(&Lane, &Frame)>;

/// Writes a [`Log`] and answers as the test requires.
#[derive(Clone)]
pub struct Recorder {
    log: Rc<RefCell<Log>>,
    answer: Answer,
}

impl Recorder {
    pub fn silent() -> Recorder {
        Recorder::answering(|_, _| {})
    }

    pub fn answering(answer: impl Fn(&Lane, &Frame) + 'static) -> Recorder {
        Recorder { log: Rc::default(), answer: Rc::new(answer) }
    }

    /// Sends every frame back.
    pub fn echoing() -> Recorder {
        Recorder::answering(|lane, frame| {
            lane.send(sealed(&frame.body, frame.header.request_id)).unwrap();
        })
    }

    fn note(&self, what: impl FnOnce(&mut Log)) {
        let mut log = self.log.borrow_mut();
        what(&mut log);
        if let Some(waker) = log.waker.take() {
            waker.wake();
        }
    }

    /// Waits until `look` finds something in the log.
    pub async fn until<T>(&self, mut look: impl FnMut(&mut Log) -> Option<T>) -> T {
        poll_fn(|context| {
            let mut log = self.log.borrow_mut();
            match look(&mut log) {
                Some(found) => Poll::Ready(found),
                None => {
                    log.waker = Some(context.waker().clone());
                    Poll::Pending
                }
            }
        })
        .await
    }

    /// Waits for this many frames.
    pub async fn frames(&self, frames: usize) -> Vec<(Lane, Frame)> {
        self.until(|log| (log.frames.len() >= frames).then(|| log.frames.drain(..frames).collect())).await
    }
}

impl Handler for Recorder {
    fn frames(&self, lane: &Lane, frames: impl Iterator<Item = Frame>) {
        for frame in frames {
            (self.answer)(lane, &frame);
            self.note(|log| log.frames.push((lane.clone(), frame)));
        }
    }

    fn discarded(&self, _: &Lane, header: &FrameHeader) {
        self.note(|log| log.discarded.push(header.request_id));
    }

    fn datagram(&self, _: &Connection, frame: Frame) {
        self.note(|log| log.datagrams.push(frame));
    }

    fn opened(&self, connection: &Connection) {
        self.note(|log| log.opened.push(connection.clone()));
    }

    fn lane_closed(&self, _: &Lane) {
        self.note(|log| log.lanes_closed += 1);
    }

    fn closed(&self, connection: ConnectionId) {
        self.note(|log| log.closed.push(connection));
    }
}

/// A sealed frame with `body`.
pub fn sealed(body: &[u8], request_id: u64) -> Bytes {
    let mut frame = vec![0; HEADER_BYTES];
    frame.extend_from_slice(body);
    seal(&mut frame, 1, request_id, 0);
    frame.into()
}

/// Binds an endpoint and runs it on the core.
pub fn serve(core: &Core, config: EndpointConfig, recorder: &Recorder) -> Endpoint {
    let endpoint = Endpoint::bind(core, config).unwrap();
    core.spawn(endpoint.run(recorder.clone()));
    endpoint
}

pub fn on_a_core<Run: Future<Output = ()> + 'static>(test: impl FnOnce(Core) -> Run + Send + 'static) {
    let config = CoreConfig::new("test");
    run_core(config, test).unwrap().join().unwrap();
}
