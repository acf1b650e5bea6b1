//! An existing Redis server as a load target. Each thread has one pipelined connection.
//!
//! Durability depends on the server's settings, which [`Redis::about`] reports.

use crate::records::{self, Records};
use evenkeel_load::{Dataset, Fault, FaultKind, Operation, Session, Target, ThreadIndex};
use redis::aio::MultiplexedConnection;
use redis::io::tcp::TcpSettings;
use redis::{AsyncConnectionConfig, Client, Cmd, FromRedisValue, IntoConnectionInfo, RedisError, cmd};
use std::collections::HashMap;
use tokio::sync::Mutex;

/// Overwrites the start of an existing value; `SETRANGE` alone would create it.
const UPDATE: &str = "if redis.call('EXISTS', KEYS[1]) == 0 then return 0 end \
                      redis.call('SETRANGE', KEYS[1], 0, ARGV[1]) return 1";

#[derive(Clone)]
pub struct Redis(Client);

impl Redis {
    pub fn new(address: &str) -> Result<Redis, crate::Fault> {
        let info = format!("redis://{address}").into_connection_info()?;
        Ok(Redis(Client::open(info.set_tcp_settings(TcpSettings::default().set_nodelay(true)))?))
    }

    /// The version and fsync policy.
    pub async fn about(&self) -> Result<Vec<String>, crate::Fault> {
        let mut connection = self.connection().await?;
        let info: redis::InfoDict = cmd("INFO").arg("server").query_async(&mut connection).await?;
        let version: Option<String> = info.get("redis_version");
        let mut about = vec![format!("Redis {}", version.unwrap_or_default())];
        for setting in ["appendonly", "appendfsync"] {
            let mut ask = cmd("CONFIG");
            // Managed servers may hide their configuration.
            let description =
                ask.arg("GET").arg(setting).query_async::<HashMap<String, String>>(&mut connection);
            let description = description.await.unwrap_or_default();
            about.extend(description.iter().map(|(name, value)| format!("{name} {value}")));
        }
        Ok(about)
    }

    async fn connection(&self) -> Result<MultiplexedConnection, RedisError> {
        // The load generator enforces timeouts itself.
        let config = AsyncConnectionConfig::new().set_response_timeout(None);
        self.0.get_multiplexed_async_connection_with_config(&config).await
    }
}

impl Target for Redis {
    type Session = RedisSession;

    async fn connect(&self, dataset: &Dataset, _: ThreadIndex) -> Result<RedisSession, Fault> {
        let connection = self.connection().await.map_err(|error| fault(&error))?;
        Ok(RedisSession {
            redis: self.clone(),
            connection: Mutex::new(Some(connection)),
            records: Records::new(dataset),
        })
    }
}

pub struct RedisSession {
    redis: Redis,
    /// `None` after a disconnect; the next request reconnects.
    connection: Mutex<Option<MultiplexedConnection>>,
    records: Records,
}

impl Session for RedisSession {
    async fn execute(&self, operation: &Operation) -> Result<(), Fault> {
        match *operation {
            Operation::Get { item, .. } => self.get(item).await,
            Operation::Put { item, version, bytes } => self.put(item, version, bytes).await,
            Operation::Update { item, version } => {
                let mut update = cmd("EVAL");
                update.arg(UPDATE).arg(1).arg(self.records.key(item)).arg(records::version(version));
                if self.ask(&update).await? { Ok(()) } else { self.records.missing(item) }
            }
            Operation::ReadModifyWrite { item, version, bytes } => {
                self.get(item).await?;
                self.put(item, version, bytes).await
            }
            Operation::BatchGet { ref items } => {
                let mut get = cmd("MGET");
                for item in items {
                    get.arg(self.records.key(*item));
                }
                let found: Vec<Option<Vec<u8>>> = self.ask(&get).await?;
                let missing = items.iter().zip(&found).filter(|(_, value)| value.is_none());
                missing.map(|(item, _)| self.records.missing(*item)).collect()
            }
            // MSET is atomic.
            Operation::BatchPut { ref items, version, bytes }
            | Operation::Transaction { ref items, version, bytes } => {
                let mut put = cmd("MSET");
                for item in items {
                    put.arg(self.records.key(*item)).arg(self.records.value(*item, version, bytes));
                }
                self.ask(&put).await
            }
            Operation::Query { .. } | Operation::Scan { .. } => Err(records::not_supported(operation)),
        }
    }

    async fn close(&self) {
        self.connection.lock().await.take();
    }
}

impl RedisSession {
    async fn get(&self, item: u64) -> Result<(), Fault> {
        let found: Option<Vec<u8>> = self.ask(cmd("GET").arg(self.records.key(item))).await?;
        if found.is_some() { Ok(()) } else { self.records.missing(item) }
    }

    async fn put(&self, item: u64, version: u32, bytes: u32) -> Result<(), Fault> {
        let value = self.records.value(item, version, bytes);
        self.ask(cmd("SET").arg(self.records.key(item)).arg(value)).await
    }

    async fn ask<T: FromRedisValue>(&self, command: &Cmd) -> Result<T, Fault> {
        let answer = async {
            let mut connection = self.connection().await?;
            command.query_async(&mut connection).await
        };
        match answer.await {
            Ok(answer) => Ok(answer),
            Err(error) => {
                if error.is_io_error() {
                    self.connection.lock().await.take();
                }
                Err(fault(&error))
            }
        }
    }

    async fn connection(&self) -> Result<MultiplexedConnection, RedisError> {
        let mut held = self.connection.lock().await;
        if let Some(connection) = &*held {
            return Ok(connection.clone());
        }
        let connection = self.redis.connection().await?;
        *held = Some(connection.clone());
        Ok(connection)
    }
}

fn fault(error: &RedisError) -> Fault {
    let code = error.code().unwrap_or_else(|| error.category()).to_owned();
    let kind = match &*code {
        _ if error.is_io_error() => FaultKind::Unanswered,
        // Missing password or permission.
        "NOAUTH" | "NOPERM" => FaultKind::Final,
        _ => FaultKind::Refused,
    };
    Fault { kind, code, message: error.to_string() }
}
