//! Why the figures could not be taken.

use evenkeel_report::plot::PlotError;
use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;

#[derive(Debug, thiserror::Error)]
pub enum FiguresError {
    #[error("{}: {source}", path.display())]
    File { path: PathBuf, source: io::Error },
    #[error("{step} ended with {status}; run the command again to resume there")]
    Failed { step: String, status: ExitStatus },
    #[error("{step} cannot be published: {reason}; run the command again to repeat it")]
    Unusable { step: String, reason: String },
    #[error("README.md lacks the line {}", .0.trim_end())]
    NoMarker(&'static str),
    #[error(transparent)]
    Plot(#[from] PlotError),
}

pub fn at(path: &Path) -> impl Fn(io::Error) -> FiguresError {
    move |source| FiguresError::File { path: path.to_owned(), source }
}
