//! Takes the published figures, and writes their page, its charts and the README's table. `cargo xtask figures` runs it.

mod error;
mod measure;
mod page;
mod runner;
mod table;

use clap::Parser;
use error::{FiguresError, at};
use measure::{Figures, Scale};
use runner::Runner;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// The README's figures stand between these lines.
const README_BEGIN: &str = "<!-- figures -->\n";
const README_END: &str = "<!-- end of figures -->\n";

#[derive(Parser)]
struct Arguments {
    /// The `evenkeel` binary to measure
    #[arg(long, value_name = "FILE")]
    binary: PathBuf,
    /// The directory with the binaries of `bench/peers` and `bench/replicated-peers`
    #[arg(long, value_name = "DIR")]
    peers: PathBuf,
    /// Where each measurement is kept, so that a later run resumes after it
    #[arg(long, value_name = "DIR")]
    results: PathBuf,
    /// Write into this checkout [default: beside the measurements]
    #[arg(long, value_name = "DIR", conflicts_with = "quick")]
    publish: Option<PathBuf>,
    /// Measure briefly and with little data
    #[arg(long)]
    quick: bool,
}

fn main() -> ExitCode {
    match run(&Arguments::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("figures: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run(arguments: &Arguments) -> Result<(), FiguresError> {
    let scale = if arguments.quick { Scale::QUICK } else { Scale::FULL };
    let runner = Runner::new(&arguments.binary, &arguments.results)?;
    let figures = Figures::measure(&runner, &arguments.peers, scale)?;
    let root = arguments.publish.as_deref().unwrap_or(runner.directory());
    let images = root.join("docs/images");
    fs::create_dir_all(&images).map_err(at(&images))?;
    for (name, svg) in page::charts(&figures)? {
        write(&images.join(name), &svg)?;
    }
    write(&root.join("docs/benchmarks.md"), &page::benchmarks(&figures))?;
    let readme = root.join("README.md");
    let text = match arguments.publish {
        Some(_) => fs::read_to_string(&readme).map_err(at(&readme))?,
        None => [README_BEGIN, README_END].concat(),
    };
    write(&readme, &with_figures(&text, &page::headline(&figures))?)
}

fn write(file: &Path, text: &str) -> Result<(), FiguresError> {
    fs::write(file, text).map_err(at(file))?;
    println!("figures: wrote {}", file.display());
    Ok(())
}

fn with_figures(readme: &str, figures: &str) -> Result<String, FiguresError> {
    let (before, rest) = readme.split_once(README_BEGIN).ok_or(FiguresError::NoMarker(README_BEGIN))?;
    let (_, after) = rest.split_once(README_END).ok_or(FiguresError::NoMarker(README_END))?;
    Ok([before, README_BEGIN, figures, README_END, after].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_figures_of_the_readme_are_replaced() {
        let readme =
            fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../README.md")).unwrap();
        let replaced = with_figures(&readme, "new\n").unwrap();
        assert!(
            replaced.contains("## Performance\n\n<!-- figures -->\nnew\n<!-- end of figures -->\n\nMeasure")
        );
        assert_eq!(replaced.lines().last(), readme.lines().last());
        assert!(with_figures("no markers", "new\n").is_err());
    }
}
