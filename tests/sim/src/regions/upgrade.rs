//! Paired regions of an old release are upgraded in turn. Replication pauses meanwhile, and loses nothing.

use super::client::Action::{Delete, Put};
use super::simulation::{Simulation, run};
use super::wan::{Hop, HopKind};
use super::{Checked, KEYS, MS, NAMES, rules};
use crate::machine::Crash;
use crate::replicas::transport::open_frame;
use evenkeel_wire::message::{PingRegion, RegionError, RegionPong, RegionRequest, RegionResponse};
use evenkeel_wire::{Cause, Frame, Kind, Refusal, decode, encode, frame};

const NEW: usize = 0;
const OLD: usize = 1;

/// Runs the schedule of one seed.
///
/// # Errors
/// The guarantee that was violated.
pub fn upgrade_in_turn(seed: u64) -> Result<(), String> {
    let outcome = run(seed, rules::setup(), &[], false, |sim| Box::pin(schedule(sim)));
    outcome.map(drop).map_err(|violation| format!("seed={seed}: {violation}"))
}

async fn schedule(sim: &Simulation) -> Checked {
    rules::start(sim, &[OLD]).await?;
    sim.wan.borrow_mut().old_region = Some(OLD);
    restart(sim, NEW).await;
    let marks = [sim.write(NEW, NEW, Put).await?, sim.write(OLD, OLD, Put).await?];
    sim.write(OLD, KEYS - 1, Delete).await?;
    sim.sleep(5_000).await;
    if sim.read(OLD, NEW).await?.is_some() || sim.read(NEW, OLD).await?.is_some() {
        return Err("an item was exchanged with the old region".to_owned());
    }
    for (from, to) in [(NEW, OLD), (OLD, NEW)] {
        let pong = sim.request(from, &PingRegion { region: NAMES[to].to_owned() }).await?;
        match decode::<RegionPong>(&pong).map_err(|error| error.to_string())?.error.as_ref().map(Into::into) {
            Some(RegionError::Denied(text)) if text.starts_with("region region-b runs release 0.3.0") => {}
            other => return Err(format!("the ping from region {from} reports {other:?}")),
        }
    }
    sim.wan.borrow_mut().old_region = None;
    restart(sim, OLD).await;
    sim.until_visible(OLD, NEW, marks[NEW]).await?;
    sim.until_visible(NEW, OLD, marks[OLD]).await
}

async fn restart(sim: &Simulation, region: usize) {
    sim.world(region).crash(0, Crash::Kill, 100 * MS);
    sim.sleep(3_000).await;
}

/// Release 0.3.0 sends no probe, so one is answered here. Its refusals name no cause.
pub(super) fn as_old_release(hop: Hop, envelope: Frame) -> (Hop, Frame) {
    let inner = |bytes: &[u8]| frame::open_exact(envelope.body.slice_ref(bytes)).ok();
    let respond = |refusal: &Refusal| {
        let response = RegionResponse { error: None, is_isolated: false, response: &encode(refusal, 0, 0) };
        open_frame(encode(&response, envelope.header.request_id, 0))
    };
    let request = decode::<RegionRequest>(&envelope).ok().and_then(|outer| inner(&outer.call.request));
    if request.is_some_and(|request| request.header.kind == Kind::AskVersions as u16) {
        return (hop.reverse(HopKind::Response), respond(&Refusal::new(Cause::Unsupported, "")));
    }
    let response = decode::<RegionResponse>(&envelope).ok().and_then(|outer| inner(&outer.response));
    match response.and_then(|response| Refusal::read(&response).ok()) {
        Some(refusal) => (hop, respond(&Refusal { detail: None, ..refusal })),
        None => (hop, envelope),
    }
}
