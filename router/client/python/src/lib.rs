//! The native extension of the Python package `evenkeel`: connections, values and table operations.
//!
//! Python calls [`Database::call`] with an operation name and keyword arguments. The GIL is released while a request is
//! in flight. Errors are raised as a [`Failure`], which the Python layer converts to `ClientError`.

mod connection;
mod failure;
mod keywords;
mod projection;
mod reads;
mod values;
mod writes;

use connection::Connection;
use evenkeel_client::blocking::{Client, FailoverClient};
use evenkeel_client::{ClientConfig, CreateTable, Error, KeyType};
use failure::{Failure, failure, refused};
use keywords::Keywords;
use pyo3::exceptions::{PyConnectionError, PyTypeError, PyValueError};
use pyo3::prelude::*;
use pyo3::types::PyDict;
use std::future::ready;
use std::path::{Path, PathBuf};
use std::time::Duration;

fn connection_error(error: impl std::error::Error) -> PyErr {
    PyConnectionError::new_err(error.to_string())
}

fn read_config(file: &Path, timeout_s: Option<f64>) -> PyResult<ClientConfig> {
    let mut config = ClientConfig::from_file(file).map_err(connection_error)?;
    if let Some(seconds) = timeout_s {
        let timeout = Duration::try_from_secs_f64(seconds);
        config.timeout = timeout.map_err(|error| PyValueError::new_err(format!("timeout: {error}")))?;
    }
    Ok(config)
}

/// A connection to a cluster, or to several regions.
#[pyclass(frozen)]
struct Database {
    client: Connection,
}

#[pymethods]
impl Database {
    /// Connects using a configuration file, with a request timeout in seconds.
    #[new]
    fn new(py: Python<'_>, file: PathBuf, timeout_s: Option<f64>) -> PyResult<Database> {
        let config = read_config(&file, timeout_s)?;
        let client = py.detach(|| Client::connect(config)).map_err(connection_error)?;
        Ok(Database { client: Connection::Cluster(client) })
    }

    /// Connects to named regions in order of preference.
    #[staticmethod]
    fn regions(py: Python<'_>, files: Vec<(String, PathBuf)>, timeout_s: Option<f64>) -> PyResult<Database> {
        let configs = files.into_iter().map(|(name, file)| Ok((name, read_config(&file, timeout_s)?)));
        let configs = configs.collect::<PyResult<Vec<_>>>()?;
        let client = py.detach(|| FailoverClient::connect(configs)).map_err(connection_error)?;
        Ok(Database { client: Connection::Regions(client) })
    }

    /// The region that the next request goes to, if regions were named.
    fn active_region(&self) -> Option<&str> {
        match &self.client {
            Connection::Cluster(_) => None,
            Connection::Regions(client) => Some(client.active_region()),
        }
    }

    /// Runs an item operation on a table.
    fn call<'py>(
        &self,
        py: Python<'py>,
        operation: String,
        table: String,
        keywords: Bound<'py, PyDict>,
    ) -> PyResult<Bound<'py, PyDict>> {
        let (client, keywords) = (&self.client, Keywords(keywords));
        match operation.as_str() {
            "GetItem" => reads::get(py, client, table, &keywords),
            "Query" => reads::query(py, client, &table, &keywords),
            "Scan" => reads::scan(py, client, &table, &keywords),
            "PutItem" => writes::put(py, client, table, &keywords),
            "DeleteItem" => writes::delete(py, client, table, &keywords),
            "UpdateItem" => writes::update(py, client, table, &keywords),
            other => Err(PyTypeError::new_err(format!("unknown operation {other}"))),
        }
    }

    /// Puts and deletes items concurrently.
    fn write_batch(
        &self,
        py: Python<'_>,
        table: String,
        puts: Vec<Bound<'_, PyDict>>,
        deletes: Vec<Bound<'_, PyDict>>,
    ) -> PyResult<()> {
        writes::batch(py, &self.client, table, &puts, &deletes)
    }

    /// Creates a table with these key names and types, and waits until it is active.
    fn create_table(
        &self,
        py: Python<'_>,
        name: String,
        partition: (String, String),
        sort: Option<(String, String)>,
    ) -> PyResult<()> {
        let typed = |name: &str| {
            let message = format!("a key type must be S, N or B, not {name}");
            KeyType::from_name(name).ok_or_else(|| refused(message))
        };
        let partition_type = typed(&partition.1)?;
        let sort_type = sort.as_ref().map(|(_, of)| typed(of)).transpose()?;
        let sort = sort.as_ref().map(|(name, _)| name.as_str()).zip(sort_type);
        let table = CreateTable::with_keys(name, (&partition.0, partition_type), sort);
        let client = self.client.cluster()?;
        let made = py.detach(|| {
            client.wait(client.create_table(table.clone()))?;
            client.wait(client.create_table_if_missing(table))
        });
        made.map_err(|error| failure(py, error))
    }

    /// Deletes a table and its items.
    fn delete_table(&self, py: Python<'_>, name: String) -> PyResult<()> {
        let client = self.client.cluster()?;
        let deleted = py.detach(|| client.wait(client.delete_table(&name)));
        deleted.map(drop).map_err(|error| failure(py, error))
    }

    /// Latencies of the active region by operation, in microseconds.
    fn latencies<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyDict>> {
        let all = PyDict::new(py);
        let latencies = self.client.run(py, |region| ready(Ok::<_, Error>(region.latencies())));
        for told in latencies.map_err(|error| failure(py, error))? {
            let one = PyDict::new(py);
            one.set_item("count", told.count)?;
            let times = [told.mean, told.p50, told.p99, told.p999, told.max];
            for (name, time) in ["mean_us", "p50_us", "p99_us", "p999_us", "max_us"].into_iter().zip(times) {
                one.set_item(name, time.as_secs_f64() * 1e6)?;
            }
            all.set_item(told.operation, one)?;
        }
        Ok(all)
    }

    /// Waits for in-flight requests and closes the connections.
    fn close(&self, py: Python<'_>) {
        py.detach(|| self.client.close());
    }
}

#[pymodule]
fn _native(module: &Bound<'_, PyModule>) -> PyResult<()> {
    module.add_class::<Database>()?;
    module.add("Failure", module.py().get_type::<Failure>())
}
