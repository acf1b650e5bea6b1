//! Lookups over QUIC, from one core to a dedicated metadata server process.
//!
//! To measure only the server, requests are pre-encoded and just the kind of each response is checked.

use super::PHASE;
use super::map::{BATCH, request};
use crate::echo::{Pem, endpoint_config};
use crate::error::{BenchError, InPhase};
use crate::harness::{on_core, with_client};
use crate::random::Random;
use crate::report::Goal;
use crate::{items, native, tables};
use bytes::Bytes;
use evenkeel_client_core::ClientFile;
use evenkeel_driver::Core;
use evenkeel_local::LocalCluster;
use evenkeel_local::certificates::IdentityFiles;
use evenkeel_quic::{Connection, ConnectionId, Endpoint, EndpointConfig, Handler, Lane, Role};
use evenkeel_wire::message::Hello;
use evenkeel_wire::{Frame, Kind, PROTOCOL_VERSION, PROTOCOL_VERSION_MIN, Refusal, decode, encode};
use serde::Serialize;
use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};

/// Table name prefix.
const TABLES: &str = "looked-up";
/// Different frames that are sent in turn.
const FRAMES: usize = 1_024;
const IN_FLIGHT: usize = 64;
const WARM_UP: Duration = Duration::from_millis(500);
const DURATION: Duration = Duration::from_secs(3);
const SEED: u64 = 28;
const LOOKUPS_MIN: f64 = 600_000.0;

/// A server's lookup throughput.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct ServerResult {
    /// Lookups per second.
    pub per_second: f64,
    /// Response bytes per lookup.
    pub bytes_each: f64,
}

/// Throughput by request shape.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Figures {
    /// All lookups in a frame are for one table.
    pub of_one_table: ServerResult,
    /// Each lookup is for a different table.
    pub of_many_tables: ServerResult,
}

/// Measures both at one of the cluster's metadata servers.
pub fn measure(cluster: &LocalCluster) -> Result<Figures, BenchError> {
    let figures = measure_both(cluster)?;
    for (what, answered) in [("one table", figures.of_one_table), ("16 tables", figures.of_many_tables)] {
        let ServerResult { per_second, bytes_each } = answered;
        println!(
            "over QUIC, {BATCH} lookups of {what} per frame: {per_second:.0} lookups/s, {bytes_each:.0} bytes each"
        );
    }
    Ok(figures)
}

pub fn aim(figures: Figures) -> Goal {
    let name = format!("look-ups a second over QUIC, {BATCH} a frame, at least");
    Goal::at_least(name, figures.of_one_table.per_second, LOOKUPS_MIN)
}

fn measure_both(cluster: &LocalCluster) -> Result<Figures, BenchError> {
    let server = prepare(cluster)?;
    let tls = ClientFile::read(&cluster.client_file()).phase(PHASE)?.tls;
    let pem = Pem::load(IdentityFiles { ca: tls.ca, certificate: tls.certificate, key: tls.key })?;
    let config = EndpointConfig { server_tls: None, ..endpoint_config(&pem)? };
    let of_tables = |tables: usize| -> Result<ServerResult, BenchError> {
        let (config, frames) = (config.clone(), frames(tables));
        on_core("bench-lookups", move |core| send_next(core, config, server, frames))
    };
    Ok(Figures { of_one_table: of_tables(1)?, of_many_tables: of_tables(BATCH)? })
}

/// Creates the tables and returns the server's address.
fn prepare(cluster: &LocalCluster) -> Result<SocketAddr, BenchError> {
    let config = native::config(&cluster.client_file())?;
    with_client(&config, async |client| {
        tables::create(client, TABLES, 0..BATCH as u32).await?;
        let servers = client.metadata_servers().await.phase(PHASE)?;
        let own = servers.iter().find(|report| report.server.place.is_none());
        let address = own.and_then(|report| report.server.address.parse().ok());
        address.ok_or("no node lists the metadata server").phase(PHASE)
    })
}

/// Frames whose lookups are spread over `tables` tables.
fn frames(tables: usize) -> Vec<Bytes> {
    let mut random = Random(SEED);
    let names: Vec<String> = (0..tables).map(|number| tables::name(TABLES, number as u32)).collect();
    (0..FRAMES)
        .map(|_| {
            let mut key = || items::encoded_key(random.uniform(u32::MAX.into()) as u32);
            let keys: Vec<(&str, Vec<u8>)> =
                (0..BATCH).map(|at| (names[at % tables].as_str(), key())).collect();
            request(keys.iter().map(|(table, key)| (*table, key.as_slice())), 1)
        })
        .collect()
}

/// Response counters.
#[derive(Default)]
struct Responses {
    frames: Cell<u64>,
    bytes: Cell<u64>,
    fault: RefCell<Option<String>>,
}

/// Sends the next frame on each response.
struct Requester {
    responses: Rc<Responses>,
    frames: Vec<Bytes>,
}

impl Handler for Requester {
    fn frames(&self, lane: &Lane, frames: impl Iterator<Item = Frame>) {
        frames.for_each(|frame| {
            let count = self.responses.frames.get();
            let first = match Kind::from_number(frame.header.kind) {
                Some(Kind::Welcome) => 0..IN_FLIGHT,
                Some(Kind::LookupResponse) => {
                    self.responses.frames.set(count + 1);
                    self.responses.bytes.set(self.responses.bytes.get() + frame.body.len() as u64);
                    0..1
                }
                _ => {
                    let text = match decode::<Refusal>(&frame) {
                        Ok(refusal) => refusal.message.as_str().to_owned(),
                        Err(error) => error.to_string(),
                    };
                    self.responses.fault.replace(Some(text));
                    return;
                }
            };
            for at in first {
                // If the lane is closed, the measurement is over.
                let _ = lane.send(self.frames[(count as usize + at) % self.frames.len()].clone());
            }
        });
    }

    fn opened(&self, _: &Connection) {}

    fn closed(&self, _: ConnectionId) {}
}

async fn send_next(
    core: Core,
    config: EndpointConfig,
    server: SocketAddr,
    frames: Vec<Bytes>,
) -> Result<ServerResult, BenchError> {
    let endpoint = Endpoint::bind(&core, config).phase(PHASE)?;
    let responses = Rc::new(Responses::default());
    core.spawn(endpoint.run(Requester { responses: responses.clone(), frames }));
    let connection = endpoint.connect(server, Role::Metadata.name()).await;
    let lane = connection.phase(PHASE)?.open_lane().phase(PHASE)?;
    let (version_min, version_max) = (PROTOCOL_VERSION_MIN, PROTOCOL_VERSION);
    let hello = Hello { cluster: None, version_min, version_max, incarnation: SEED };
    lane.send(encode(&hello, 1, 0)).phase(PHASE)?;
    core.sleep(WARM_UP).await;
    let (began, before, bytes_before) = (Instant::now(), responses.frames.get(), responses.bytes.get());
    core.sleep(DURATION).await;
    let (took, answered) = (began.elapsed(), responses.frames.get() - before);
    let bytes = responses.bytes.get() - bytes_before;
    endpoint.shutdown().await;
    match responses.fault.take() {
        Some(fault) => Err(fault).phase(PHASE),
        None if answered == 0 => Err(format!("{server} answers no lookups")).phase(PHASE),
        None => {
            let lookups = (answered * BATCH as u64) as f64;
            Ok(ServerResult { per_second: lookups / took.as_secs_f64(), bytes_each: bytes as f64 / lookups })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_wire::frame;
    use evenkeel_wire::message::LookUps;
    use std::collections::BTreeSet;

    #[test]
    fn a_frame_asks_for_one_table_or_for_another_one_each_time() {
        for tables in [1, BATCH] {
            let frame = frame::open(frames(tables).remove(0)).unwrap();
            let asked = &decode::<LookUps>(&frame).unwrap().asked;
            let names: BTreeSet<&str> = asked.iter().map(|look_up| &*look_up.table).collect();
            assert_eq!((asked.len(), names.len()), (BATCH, tables));
        }
    }
}
