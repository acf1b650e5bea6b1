//! The `--cluster` argument.

use crate::error::{CommandError, Context, SETUP};
use crate::output::Output;
use crate::signals::waiting_runtime;
use clap::Args;
use clap::builder::{PathBufValueParser, TypedValueParser};
use evenkeel_client_core::{Client, ClientConfig};
use evenkeel_model::ClusterId;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::time::Duration;

/// The file that `evenkeel dev` writes in its data directory.
pub const FILE: &str = "client.toml";
/// How long a command that also works without a running cluster waits for it.
pub const OPTIONAL_TIMEOUT: Duration = Duration::from_secs(5);

/// Reads the path of a client's configuration, or of the directory in which `evenkeel dev` has written one.
pub fn client_file() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().map(|path: PathBuf| if path.is_dir() { path.join(FILE) } else { path })
}

/// Which cluster a command asks, and how it prints the answer.
#[derive(Args, Clone, Debug)]
pub struct ClusterArguments {
    /// Client configuration file or its directory: the data directory of `evenkeel dev`, or `operator` from `evenkeel
    /// init`.
    #[arg(long, value_name = "FILE", default_value = "./evenkeel-data/client.toml")]
    #[arg(value_parser = client_file())]
    cluster: PathBuf,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t = Output::Table)]
    pub output: Output,
}

/// A command's requests. Erased, so that the code around them is compiled once.
type Work<'a> = Box<dyn FnOnce(Client) -> Pin<Box<dyn Future<Output = Result<(), CommandError>> + 'a>> + 'a>;

impl ClusterArguments {
    pub fn new(cluster: PathBuf, output: Output) -> ClusterArguments {
        ClusterArguments { cluster, output }
    }

    pub fn file(&self) -> &Path {
        &self.cluster
    }

    /// The cluster's id, if the client configuration has it.
    ///
    /// # Errors
    /// The configuration cannot be used.
    pub fn id(&self) -> Result<Option<ClusterId>, CommandError> {
        Ok(ClientConfig::from_file(&self.cluster)?.cluster)
    }

    /// Runs a closure with a connected client.
    pub fn ask(
        &self,
        question: impl AsyncFnOnce(&Client) -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        self.connect_and_run(Box::new(|client| Box::pin(async move { question(&client).await })))
    }

    fn connect_and_run(&self, work: Work<'_>) -> Result<(), CommandError> {
        let runtime = waiting_runtime().context(SETUP)?;
        let config = ClientConfig::from_file(&self.cluster)?.for_operator();
        evenkeel_tasks::block_on(&runtime, async {
            let client = Client::connect(config).await?;
            let done = work(client.clone()).await;
            client.close().await;
            done
        })
    }
}

/// The client configuration that `init` or `dev` has written for the cluster of this CA directory.
pub fn file_of_ca(directory: &Path) -> Option<PathBuf> {
    ["operator", ".."].into_iter().map(|name| directory.join(name).join(FILE)).find(|path| path.exists())
}

/// Runs a closure with a connected client. Returns `None` if the cluster cannot be reached soon.
pub fn ask_if_reachable<T>(file: &Path, question: impl AsyncFnOnce(&Client) -> T) -> Option<T> {
    let config = ClientConfig::from_file(file).ok()?.for_operator();
    evenkeel_tasks::block_on(&waiting_runtime().ok()?, async {
        let client = tokio::time::timeout(OPTIONAL_TIMEOUT, Client::connect(config)).await.ok()?.ok()?;
        let answer = question(&client).await;
        client.close().await;
        Some(answer)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;
    use std::ffi::OsString;

    #[derive(Parser)]
    struct Command {
        #[arg(long, value_parser = client_file())]
        cluster: PathBuf,
    }

    #[test]
    fn a_directory_resolves_to_its_client_file() {
        let directory = tempfile::tempdir().unwrap();
        let named = |path: PathBuf| {
            let arguments = [OsString::from("command"), OsString::from("--cluster"), path.into()];
            Command::try_parse_from(arguments).unwrap().cluster
        };
        let file = directory.path().join(FILE);
        assert_eq!(named(directory.path().to_owned()), file);
        assert_eq!(named(file.clone()), file);
    }
}
