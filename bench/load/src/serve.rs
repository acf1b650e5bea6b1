//! Executes a plan for another process, using JSON lines on stdin and stdout.

use crate::interval::Interval;
use crate::operation::Target;
use crate::plan::Plan;
use crate::run::{LoadError, run};
use std::io::{self, BufRead, BufReader, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Reads a [`Plan`] from stdin as one JSON line and executes it, printing each [`Interval`] as a line. EOF on stdin
/// stops the load.
pub fn serve<T: Target>(target: &T) -> Result<(), LoadError> {
    serve_on(target, BufReader::new(io::stdin()), io::stdout())
}

fn serve_on<T: Target>(
    target: &T,
    mut input: impl BufRead + Send + 'static,
    mut output: impl Write,
) -> Result<(), LoadError> {
    let plan =
        read(&mut input).map_err(|error| LoadError::Protocol(format!("no plan was given: {error}")))?;
    let stop = Arc::new(AtomicBool::new(false));
    let stop_flag = Arc::clone(&stop);
    // If the load ends first, this thread ends with the process.
    let wait_for_eof = move || {
        let _ = io::copy(&mut input, &mut io::sink());
        stop_flag.store(true, Ordering::Relaxed);
    };
    evenkeel_tasks::spawn_thread("load-input", wait_for_eof).map_err(LoadError::Thread)?;
    let mut written = Ok(());
    run(target, &plan, &stop, |interval| {
        if written.is_ok() {
            written = write(&mut output, &interval);
        }
        if written.is_err() {
            stop.store(true, Ordering::Relaxed);
        }
    })?;
    written.map_err(|error| LoadError::Protocol(format!("cannot report results: {error}")))
}

fn read(input: &mut impl BufRead) -> io::Result<Plan> {
    let mut line = String::new();
    input.read_line(&mut line)?;
    Ok(serde_json::from_str(&line)?)
}

fn write(output: &mut impl Write, interval: &Interval) -> io::Result<()> {
    writeln!(output, "{}", serde_json::to_string(interval)?)?;
    output.flush()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::{Memory, Response, plan};
    use crate::plan::Pace;
    use std::io::pipe;
    use std::time::Duration;

    /// A plan for a closed loop of gets.
    fn line(lasts: Duration) -> String {
        serde_json::to_string(&plan(Pace::Closed, lasts)).unwrap() + "\n"
    }

    #[test]
    fn a_plan_is_answered_by_intervals() {
        let target = Memory::new(|_| Response::After(Duration::from_millis(1)));
        let (input, mut stays_open) = pipe().unwrap();
        stays_open.write_all(line(Duration::from_millis(50)).as_bytes()).unwrap();
        let mut output = Vec::new();
        serve_on(&target, BufReader::new(input), &mut output).unwrap();
        let interval: Interval = serde_json::from_slice(&output).unwrap();
        assert_eq!((interval.until, interval.ended()), (Duration::from_millis(50), interval.begun));
        assert_eq!(interval.begun, target.seen().operations.len() as u64);
    }

    #[test]
    fn a_load_ends_when_its_input_or_output_closes() {
        let target = Memory::new(|_| Response::After(Duration::from_millis(1)));
        let hour = line(Duration::from_secs(3600));
        serve_on(&target, io::Cursor::new(hour.clone()), Vec::new()).unwrap();

        let (input, mut stays_open) = pipe().unwrap();
        stays_open.write_all(hour.as_bytes()).unwrap();
        let (reader, output) = pipe().unwrap();
        drop(reader);
        let refused = serve_on(&target, BufReader::new(input), output).unwrap_err();
        assert!(refused.to_string().contains("cannot report results"), "{refused}");
    }

    #[test]
    fn malformed_plans_are_rejected() {
        let target = Memory::new(|_| Response::Soon);
        for input in ["", "{}\n", "ycsb-a\n"] {
            let refused = serve_on(&target, input.as_bytes(), Vec::new()).unwrap_err();
            assert!(refused.to_string().contains("no plan was given"), "{refused}");
        }
    }
}
