//! Markdown tables, and the numbers in them.

/// The first `text_columns` columns are aligned left, and the others right.
pub fn table(headings: &[&str], text_columns: usize, rows: impl IntoIterator<Item = Vec<String>>) -> String {
    let rules = (0..headings.len()).map(|column| if column < text_columns { "---|" } else { "---:|" });
    let mut text = format!("| {} |\n|{}", headings.join(" | "), String::from_iter(rules));
    for row in rows {
        assert_eq!(row.len(), headings.len(), "{row:?}");
        text += &format!("\n| {} |", row.join(" | "));
    }
    text
}

/// Three significant digits from 100 on, and two below: no measurement here is more exact.
pub fn number(value: f64) -> String {
    if value == 0.0 {
        return "0".to_owned();
    }
    let magnitude = value.log10().floor() as i32;
    if magnitude < 2 {
        let decimals = (1 - magnitude) as usize;
        return format!("{value:.decimals$}");
    }
    let unit = 10f64.powi(magnitude - 2);
    let mut digits = format!("{:.0}", (value / unit).round() * unit);
    for at in (1..digits.len()).rev().skip(2).step_by(3) {
        digits.insert(at, ',');
    }
    digits
}

/// The median and the range of some runs.
#[derive(Clone, Copy)]
pub struct Spread {
    pub least: f64,
    pub median: f64,
    pub most: f64,
}

impl Spread {
    pub fn of(values: impl IntoIterator<Item = f64>) -> Spread {
        let mut values = Vec::from_iter(values);
        values.sort_by(f64::total_cmp);
        Spread { least: values[0], median: values[values.len() / 2], most: values[values.len() - 1] }
    }

    pub fn with_range(self) -> String {
        let [least, median, most] = [self.least, self.median, self.most].map(number);
        if least == most { median } else { format!("{median} ({least} to {most})") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_rounded_and_grouped() {
        let values = [0.0, 0.0473, 1.74, 11.4, 113.4, 999.7, 13_190.0, 1_234_567.0];
        assert_eq!(values.map(number), ["0", "0.047", "1.7", "11", "113", "1,000", "13,200", "1,230,000"]);
    }

    #[test]
    fn a_spread_shows_its_range_unless_the_runs_agree() {
        assert_eq!(Spread::of([30.0, 10.0, 20.0]).with_range(), "20 (10 to 30)");
        assert_eq!(Spread::of([10.1, 10.0, 10.2]).with_range(), "10");
    }
}
