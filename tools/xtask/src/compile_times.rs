//! The CPU time of each unit that cargo compiles. `cargo --timings` has only elapsed time, which depends on the load.

use crate::failure::Failure;
use crate::run::Call;
use crate::workspace::Workspace;

/// Units below this are reported as one sum.
const LISTED_S_MIN: f64 = 2.0;

/// Runs a cargo command, and prints what its units cost. With the user's own rustc wrapper, no unit is recorded.
pub fn measure(workspace: &Workspace, cargo: Call) -> Result<(), Failure> {
    let log = tempfile::NamedTempFile::new().map_err(Failure::file(std::env::temp_dir()))?;
    let cargo = crate::test::with_wrapper(workspace, cargo);
    cargo.with("EVENKEEL_COMPILE_TIMES", log.path().display()).run(&workspace.root)?;
    print!("{}", report(&std::fs::read_to_string(&log).map_err(Failure::file(log.path()))?));
    Ok(())
}

/// Parses a time from bash, which uses the locale's decimal separator.
pub fn seconds(text: &str) -> Option<f64> {
    text.replace(',', ".").parse().ok()
}

fn report(log: &str) -> String {
    let units = log.lines().filter_map(|line| {
        let mut fields = line.splitn(3, ' ');
        Some((seconds(fields.next()?)? + seconds(fields.next()?)?, fields.next()?))
    });
    let mut units: Vec<(f64, &str)> = units.collect();
    units.sort_by(|a, b| b.0.total_cmp(&a.0));
    let sum = |units: &[(f64, &str)]| units.iter().fold(0.0, |sum, unit| sum + unit.0);
    let (listed, rest) = units.split_at(units.partition_point(|unit| unit.0 >= LISTED_S_MIN));
    let lines: String = listed.iter().map(|(cpu_s, name)| format!("{cpu_s:>7.1} s  {name}\n")).collect();
    format!(
        "CPU time per compiled unit:\n{lines}{:>7.1} s  {} smaller units\n{:>7.1} s  total\n",
        sum(rest),
        rest.len(),
        sum(&units),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_are_ordered_by_user_plus_system_time() {
        let report = report("3.0 0.1 a\n0.5 0.0 b\n2,5 1,5 c all (test)\n0.2 0.1 d\n");
        let lines: Vec<&str> = report.lines().skip(1).map(str::trim).collect();
        assert_eq!(lines, ["4.0 s  c all (test)", "3.1 s  a", "0.8 s  2 smaller units", "7.9 s  total"]);
    }
}
