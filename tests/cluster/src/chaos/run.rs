//! One run: a cluster, its clients, its faults, the healing and the verdict.

use super::faults::Nemesis;
use super::machines::{MACHINES, Machines, ZONES};
use super::members::Members;
use super::report::Report;
use super::schedule::Schedule;
use super::{ChaosError, network};
use crate::native;
use evenkeel_client_core::{Client, CreateTable, Error, PartitionDescription, ReplicaComparison};
use evenkeel_gameday::http_transport::HttpTransport;
use evenkeel_gameday::workload::{self, LoadProfile, Native, Ranges, Record, Transport};
use evenkeel_gameday::{Clock, Random};
use evenkeel_history::{Consistency, Outcome, Request};
use evenkeel_http::Endpoint;
use evenkeel_model::catalogue::TableStatus;
use evenkeel_model::{KeyAttribute, KeySchema, KeyType, MemberKind};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;
use tokio::task::{LocalSet, spawn_local};
use tokio::time::{sleep, timeout};

const TABLE: &str = "chaos";
/// HTTP timeout; longer than the router's.
const HTTP_TIMEOUT: Duration = Duration::from_secs(15);
/// How long the cluster may take to serve all requests again when everything is healed.
const SERVING_WITHIN: Duration = Duration::from_secs(60);
/// Timeout for full replication. A flapping node gets replicas back only after a long healthy period.
const REPLICAS_WITHIN: Duration = Duration::from_secs(300);
const POLL_PERIOD: Duration = Duration::from_millis(200);
/// Load before the first fault. The checker assumes cached routes, without which requests need a metadata server.
const WARM_UP: Duration = Duration::from_secs(2);
/// How long a comparison of replicas may take while things go wrong; then the next partition is compared.
const COMPARED_WITHIN: Duration = Duration::from_secs(20);
/// The client that writes and reads when all is over.
const LAST_CLIENT: u64 = 1_000_000;

#[derive(Clone, Debug)]
pub struct Options {
    pub evenkeel: PathBuf,
    pub seed: u64,
    pub lasts: Duration,
    /// Where the timeline goes, and what a failed run leaves.
    pub out: PathBuf,
    /// Whether the namespaces are there from an earlier run.
    pub has_network: bool,
}

/// Runs it, and prints what happened.
///
/// # Errors
/// See [`ChaosError`]; data, logs and history of a failed run stay.
pub fn run(options: &Options) -> Result<(), ChaosError> {
    if !options.has_network {
        network::create(MACHINES)?;
    }
    let data = tempfile::Builder::new().prefix("evenkeel-chaos-").tempdir_in(&options.out);
    let data = data.map_err(|error| ChaosError::NotRun(format!("{}: {error}", options.out.display())))?;
    println!("seed={} for {} s in {}", options.seed, options.lasts.as_secs(), data.path().display());
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| ChaosError::NotRun(error.to_string()))?;
    let result = LocalSet::new().block_on(&runtime, run_in(options, data.path()));
    if result.is_err() {
        println!("data and logs of the nodes stay in {}", data.keep().display());
    }
    result
}

async fn run_in(options: &Options, data: &Path) -> Result<(), ChaosError> {
    let cluster = u128::from(options.seed) << 64 | 1;
    let machines = Machines::start(&options.evenkeel, data, cluster)?;
    println!("{}", machines.slow_disk());
    let config = native::config(&machines.client_file());
    let natives = workload::natives(&config, &ZONES).await;
    let natives = natives.map_err(|error| ChaosError::NotRun(format!("no client can connect: {error}")))?;
    let ranges = create_table(&natives[0]).await?;
    let clock = Clock::start();
    let record = Record::new(ranges, LoadProfile::default(), clock);
    let mut ways = Vec::new();
    for client in &natives {
        ways.push(native_transport(client.clone()).await?);
    }
    let clients = workload::start_clients(&record, &ways, http_transport, !options.seed);
    let comparing = spawn_local(compare(Rc::clone(&record), natives[0].clone()));
    let (members, native) = (Members::default(), ways[0].clone());
    let following = spawn_local(members.clone().follow(Rc::clone(&record), native, clock));
    let hearing = spawn_local(members.clone().probe_all(natives[0].clone(), clock));

    sleep(WARM_UP).await;
    let stop = Arc::new(AtomicBool::new(false));
    let schedule = Schedule::new(options.seed, options.lasts);
    let injector = {
        let stop = Arc::clone(&stop);
        let mut nemesis = Nemesis::new(machines, members.clone(), schedule, clock);
        thread::spawn(move || {
            let result = nemesis.run(&stop);
            (nemesis, result)
        })
    };
    while clock.now() < options.lasts && !injector.is_finished() {
        sleep(POLL_PERIOD).await;
    }
    stop.store(true, Ordering::Relaxed);
    while !injector.is_finished() {
        sleep(POLL_PERIOD).await;
    }
    let (nemesis, result) = injector.join().expect("the fault injector does not panic");
    let Nemesis { mut machines, marks, .. } = nemesis;
    comparing.abort();
    result?;
    let healed = clock.now();
    println!("{:>8.2} s  everything is healed", healed.as_secs_f64());
    let recovered = recover(&record, &natives, &mut machines, clients, clock).await;
    following.abort();
    hearing.abort();
    for client in &natives {
        client.close().await;
    }
    let stopped = machines.stop();
    let (listing, hosts) = (members.listing().clone(), machines.hosts());
    let ended = &machines.ended;
    let report = Report { options, record: &record, marks: &marks, ended, listing: &listing, hosts };
    let judged = report.print(healed);
    recovered?;
    stopped?;
    judged
}

async fn create_table(client: &Client) -> Result<Ranges, ChaosError> {
    let fault = |error: Error| ChaosError::NotRun(format!("the table cannot be made: {error}"));
    let partition = KeyAttribute { name: workload::KEY.to_owned(), key_type: KeyType::S };
    let schema = KeySchema { partition, sort: None };
    client.create_table(CreateTable::new(TABLE, schema)).await.map_err(fault)?;
    let clock = Clock::start();
    loop {
        let is_active = client.describe_table(TABLE).await.map_err(fault)?.status == TableStatus::Active;
        let ranges = Ranges::of(&client.admin().partitions().await.map_err(fault)?, TABLE);
        if is_active && ranges.count() > 0 {
            return Ok(ranges);
        }
        if clock.now() > SERVING_WITHIN {
            return Err(ChaosError::NotRun(format!("the table is not active after {SERVING_WITHIN:?}")));
        }
        sleep(POLL_PERIOD).await;
    }
}

/// Continuously compares replicas; any difference is a violation. Comparisons force flushes, which also create pages to
/// corrupt.
async fn compare(record: Rc<Record>, client: Client) {
    loop {
        sleep(POLL_PERIOD).await;
        for partition in client.admin().partitions().await.unwrap_or_default() {
            let comparing = client.compare_replicas(partition.partition, |_| ());
            if let Ok(Ok(compared)) = timeout(COMPARED_WITHIN, comparing).await {
                record.wrong.borrow_mut().extend(difference(&partition, &compared));
            }
        }
    }
}

fn difference(partition: &PartitionDescription, compared: &ReplicaComparison) -> Option<String> {
    let id = partition.partition;
    (!compared.differences.is_empty()).then(|| format!("replicas of partition {id} differ: {compared:?}"))
}

async fn native_transport(client: Client) -> Result<Native, ChaosError> {
    let way = Native::new(client, TABLE).await;
    way.map_err(|error| ChaosError::NotRun(format!("the table is not found: {error}")))
}

fn http_transport(random: Random) -> HttpTransport {
    let address = format!("http://{}", Machines::http_address()).parse().expect("an address");
    let router = Endpoint::with_key(&address, None, None).expect("it needs no certificates");
    HttpTransport::new([router], TABLE, HTTP_TIMEOUT, random)
}

/// Waits until every partition accepts writes from each kind of client, every key is readable, and no replica lags.
async fn recover(
    record: &Record,
    natives: &[Client],
    machines: &mut Machines,
    clients: Vec<evenkeel_tasks::Task<()>>,
    clock: Clock,
) -> Result<(), ChaosError> {
    record.stop();
    for client in clients {
        client.await.expect("clients do not panic");
    }
    let began = clock.now();
    let mut native = native_transport(natives[0].clone()).await?;
    let mut http = http_transport(Random(LAST_CLIENT));
    for partition in 0..record.ranges.count() {
        let names = (0..).map(|number| format!("end-{number}"));
        let own = names.into_iter().find(|name| record.ranges.of_key(name) == partition);
        let key = own.expect("every partition owns some name");
        for by_http in [false, true] {
            let request = Request::Put { value: record.fresh() };
            let what = format!("partition {partition} takes no write");
            if by_http {
                retry(record, &key, request, &mut http, began, clock, &what, machines).await?;
            } else {
                retry(record, &key, request, &mut native, began, clock, &what, machines).await?;
            }
        }
    }
    println!("{:>8.2} s  every partition takes writes", clock.now().as_secs_f64());
    let keys = record.history.borrow().keys();
    for key in &keys {
        let request = Request::Get { consistency: Consistency::Strong };
        let what = format!("key {key:?} cannot be read");
        retry(record, key, request, &mut native, clock.now(), clock, &what, machines).await?;
    }
    println!("{:>8.2} s  {} keys are read", clock.now().as_secs_f64(), keys.len());
    until_synced(&natives[0], machines, clock).await?;
    until_equal(record, &natives[0], clock).await
}

/// Waits until the replicas of every partition have been compared, all three.
async fn until_equal(record: &Record, client: &Client, clock: Clock) -> Result<(), ChaosError> {
    let began = clock.now();
    for partition in client.admin().partitions().await.unwrap_or_default() {
        loop {
            let compared = client.compare_replicas(partition.partition, |_| ()).await;
            record
                .wrong
                .borrow_mut()
                .extend(compared.iter().filter_map(|found| difference(&partition, found)));
            if compared.as_ref().is_ok_and(|found| found.failure.is_none() && found.merged.0 == 3) {
                break;
            }
            if clock.now().saturating_sub(began) > REPLICAS_WITHIN {
                let id = partition.partition;
                let what = format!("the replicas of partition {id} are not whole and compared: {compared:?}");
                return Err(ChaosError::NoRecovery { what, after: REPLICAS_WITHIN });
            }
            sleep(POLL_PERIOD).await;
        }
    }
    println!("{:>8.2} s  all replicas hold the same", clock.now().as_secs_f64());
    Ok(())
}

#[expect(clippy::too_many_arguments, reason = "the parts of a run, in one private function")]
async fn retry(
    record: &Record,
    key: &str,
    request: Request,
    way: &mut impl Transport,
    since: Duration,
    clock: Clock,
    what: &str,
    machines: &mut Machines,
) -> Result<(), ChaosError> {
    loop {
        match record.run(LAST_CLIENT, key, request, way).await {
            Outcome::Ok { .. } => return Ok(()),
            outcome => {
                machines.supervise(|_| false)?;
                if clock.now().saturating_sub(since) > SERVING_WITHIN {
                    let what = format!("{what}: {outcome}");
                    return Err(ChaosError::NoRecovery { what, after: SERVING_WITHIN });
                }
            }
        }
        sleep(POLL_PERIOD).await;
    }
}

/// Waits until every partition has a leader and three full replicas at the same slot.
async fn until_synced(client: &Client, machines: &mut Machines, clock: Clock) -> Result<(), ChaosError> {
    let began = clock.now();
    loop {
        let partitions = client.admin().partitions().await;
        let uneven: Vec<String> = match &partitions {
            Ok(partitions) => partitions.iter().filter_map(out_of_sync).collect(),
            Err(error) => vec![format!("the catalogue cannot be read: {error}")],
        };
        if uneven.is_empty() {
            println!("{:>8.2} s  three copies of everything, and none lags", clock.now().as_secs_f64());
            return Ok(());
        }
        if clock.now().saturating_sub(began) > REPLICAS_WITHIN {
            return Err(ChaosError::NoRecovery { what: uneven.join("; "), after: REPLICAS_WITHIN });
        }
        machines.supervise(|_| false)?;
        sleep(POLL_PERIOD).await;
    }
}

/// Why a partition's replicas are not in sync, if so.
fn out_of_sync(partition: &PartitionDescription) -> Option<String> {
    let id = partition.partition;
    let copy = |replica: &evenkeel_client_core::ReplicaDescription| match &replica.state {
        Err(reason) => Some(format!("the copy on node {} is away: {reason}", replica.node)),
        Ok(_) if replica.kind == MemberKind::Log => {
            Some(format!("node {} has the recent log only", replica.node))
        }
        Ok(report) => {
            let lag = partition.lag(report);
            (lag > 0).then(|| format!("the copy on node {} lags by {lag}", replica.node))
        }
    };
    let leads = |replica: &evenkeel_client_core::ReplicaDescription| {
        replica.state.as_ref().is_ok_and(|report| report.leased)
    };
    let mut found: Vec<String> = partition.replicas.iter().filter_map(copy).collect();
    if partition.replicas.len() != 3 {
        found.push(format!("there are {} copies", partition.replicas.len()));
    }
    if !partition.replicas.iter().any(leads) {
        found.push("no leader".to_owned());
    }
    (!found.is_empty()).then(|| format!("partition {id}: {}", found.join(", ")))
}
