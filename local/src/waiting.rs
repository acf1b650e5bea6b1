//! Starts that take longer than usual: a message says what they are waiting for, and they wait as
//! long as the nodes run.

use crate::layout::CLIENT_FILE;
use crate::{LocalConfig, LocalError, tell};
use evenkeel_client::{Client, ClientConfig};
use std::future::Future;
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

/// How long a start may take before the first message, and the pause between messages.
const SILENCE: Duration = Duration::from_secs(3);
const REMINDER: Duration = Duration::from_secs(10);
/// How long the logs may take to go on in the latest version; nobody waits for that.
const ADOPT_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a start checks whether it has been given up.
const LOOK_PAUSE: Duration = Duration::from_millis(20);

/// Says on standard error what a start is waiting for, if that takes long. Ends when it is dropped.
pub struct Waiting {
    _over: mpsc::Sender<()>,
}

impl Waiting {
    /// Begins to wait.
    pub fn until(what: &'static str) -> Waiting {
        let (over, is_over) = mpsc::channel();
        thread::spawn(move || {
            let (began, mut pause) = (Instant::now(), SILENCE);
            while is_over.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
                tell(format_args!("waiting for {} s until {what}", began.elapsed().as_secs()));
                pause = REMINDER;
            }
        });
        Waiting { _over: over }
    }
}

/// Waits until the catalogue can be read, which every router does first. Also returns when a node
/// ends.
///
/// # Errors
/// If the start is given up, or the client's file cannot be used.
pub fn await_catalogue(config: &LocalConfig, ended: impl Future<Output = ()>) -> Result<(), LocalError> {
    let _waiting = Waiting::until("the catalogue has elected a leader");
    let fault = |error: &dyn std::fmt::Display| LocalError::Router(error.to_string());
    let client = ClientConfig::from_file(&config.data.join(CLIENT_FILE)).map_err(|error| fault(&error))?;
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(|error| fault(&error))?;
    let connected = async {
        loop {
            match Client::connect(client.clone()).await {
                Ok(client) => return client,
                Err(_) => tokio::time::sleep(LOOK_PAUSE).await,
            }
        }
    };
    let given_up = async {
        while !config.given_up.load(Ordering::Relaxed) {
            tokio::time::sleep(LOOK_PAUSE).await;
        }
    };
    let connected = runtime.block_on(async {
        let ended = pin!(ended);
        tokio::select! {
            client = connected => Ok(Some(client)),
            () = ended => Ok(None),
            () = given_up => Err(LocalError::GivenUp),
        }
    })?;
    if let Some(client) = connected {
        thread::spawn(move || runtime.block_on(adopt_formats(&client)));
    }
    Ok(())
}

/// Has all logs go on in the latest version: the nodes of one machine run the same program. What fails is done at the
/// next start.
async fn adopt_formats(client: &Client) {
    let _ = tokio::time::timeout(ADOPT_TIMEOUT, client.adopt_formats()).await;
    client.close().await;
}
