//! The native extension of the Python package `evenkeel`: connections, values and table operations.
//!
//! Python calls [`Database::call`] with an operation name and keyword arguments. The GIL is released while a request is
//! in flight. Errors are raised as a [`Failure`], which the Python layer converts to `ClientError`.

mod failure;
mod keywords;
mod projection;
mod reads;
mod values;
mod writes;

use evenkeel_client::blocking::Client;
use evenkeel_client::{ClientConfig, CreateTable, KeyType};
use failure::{Failure, failure, refused};
use keywords::Keywords;
use pyo3::exceptions::{PyConnectionError, PyTypeError, PyValueError};
use pyo3::prelude::*;
use pyo3::types::PyDict;
use std::path::PathBuf;
use std::time::Duration;

/// A connection to a cluster.
#[pyclass(frozen)]
struct Database {
    client: Client,
}

#[pymethods]
impl Database {
    /// Connects using a configuration file, with a request timeout in seconds.
    #[new]
    fn new(py: Python<'_>, file: PathBuf, timeout_s: Option<f64>) -> PyResult<Database> {
        let failed = |error: &dyn std::error::Error| PyConnectionError::new_err(error.to_string());
        let mut config = ClientConfig::from_file(&file).map_err(|error| failed(&error))?;
        if let Some(seconds) = timeout_s {
            let timeout = Duration::try_from_secs_f64(seconds);
            config.timeout = timeout.map_err(|error| PyValueError::new_err(format!("timeout: {error}")))?;
        }
        let client = py.detach(|| Client::connect(config)).map_err(|error| failed(&error))?;
        Ok(Database { client })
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
        let made = py.detach(|| {
            self.client.wait(self.client.create_table(table.clone()))?;
            self.client.wait(self.client.create_table_if_missing(table))
        });
        made.map_err(|error| failure(py, error))
    }

    /// Deletes a table and its items.
    fn delete_table(&self, py: Python<'_>, name: String) -> PyResult<()> {
        let deleted = py.detach(|| self.client.wait(self.client.delete_table(&name)));
        deleted.map(drop).map_err(|error| failure(py, error))
    }

    /// Latencies by operation, in microseconds.
    fn latencies<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyDict>> {
        let all = PyDict::new(py);
        for told in self.client.latencies() {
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
        py.detach(|| self.client.wait(self.client.finish()));
    }
}

#[pymodule]
fn _native(module: &Bound<'_, PyModule>) -> PyResult<()> {
    module.add_class::<Database>()?;
    module.add("Failure", module.py().get_type::<Failure>())
}
