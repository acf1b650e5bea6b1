//! An idle global table logs nothing, and resumes whenever work waits for its horizon.

use super::client::Action::{Delete, Lease, Put};
use super::simulation::{Simulation, run};
use super::{Checked, SECOND, Setup, rules};
use evenkeel_model::{PartitionId, Slot};

/// Far below the limit at which a pause ends by itself.
const RESUME_NS_MAX: u64 = 10 * SECOND;

/// Runs the schedule of one seed.
///
/// # Errors
/// The guarantee that was violated.
pub fn pause_and_resume(seed: u64) -> Result<(), String> {
    let setup = Setup { partitions: 2, verifies_continuously: false, ..rules::setup() };
    let outcome = run(seed, setup, &[], false, |sim| Box::pin(schedule(sim)));
    outcome.map(drop).map_err(|violation| format!("seed={seed}: {violation}"))
}

async fn schedule(sim: &Simulation) -> Checked {
    rules::start(sim, &[1, 2]).await?;
    let expiry_ns = sim.now_ns() + 30 * SECOND;
    sim.write(0, 0, Lease(30)).await?;
    expect_pause(sim).await?;
    sim.until("the expiry", async || {
        sim.read(1, 0).await?.map_or(Ok(()), |mark| Err(format!("item {mark} remains")))
    })
    .await?;
    expect_promptly(sim, "the expiry", expiry_ns)?;

    expect_pause(sim).await?;
    let deleted_ns = sim.now_ns();
    sim.write(2, 1, Delete).await?;
    sim.until_purged().await?;
    expect_promptly(sim, "the purge", deleted_ns)?;

    expect_pause(sim).await?;
    let written_ns = sim.now_ns();
    sim.write(1, 2, Put).await?;
    sim.verify_equal(1).await?;
    expect_promptly(sim, "verification", written_ns)
}

async fn expect_pause(sim: &Simulation) -> Checked {
    let slots = || -> Vec<Slot> {
        let partitions = sim.members().into_iter().flat_map(|region| sim.leaders(region)).map(|(_, led)| led);
        partitions.filter(|led| led.row().id != PartitionId::CATALOGUE).map(|led| led.applied()).collect()
    };
    sim.sleep(18_000).await;
    let before = slots();
    sim.sleep(8_000).await;
    if slots() == before { Ok(()) } else { Err(format!("idle logs grow from {before:?} to {:?}", slots())) }
}

fn expect_promptly(sim: &Simulation, what: &str, since_ns: u64) -> Checked {
    match sim.now_ns().saturating_sub(since_ns) {
        ..RESUME_NS_MAX => Ok(()),
        late_ns => Err(format!("{what} took {} s in an idle table", late_ns / SECOND)),
    }
}
