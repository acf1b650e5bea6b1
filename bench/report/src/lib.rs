//! Plots and HTML pages for the reports of benchmarks, game days and chaos tests.

pub mod html;
pub mod pace;
pub mod plot;

/// Formats small figures such as ratios with decimals, and large ones such as rates without.
pub fn figure(value: f64) -> String {
    if value < 100.0 { format!("{value:.2}") } else { format!("{value:.0}") }
}
