//! A parser for the Prometheus text format.

/// The samples of one scrape.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Samples(Vec<Sample>);

/// One series.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Sample {
    pub(crate) metric: String,
    pub(crate) labels: Vec<(String, String)>,
    pub(crate) value: f64,
}

impl Samples {
    /// Parses `/metrics` output, skipping lines that are not samples.
    pub fn parse(text: &str) -> Samples {
        Samples::parse_some(text, |_| true)
    }

    /// Like `parse`, for selected metrics only.
    pub(crate) fn parse_some(text: &str, is_wanted: impl Fn(&str) -> bool) -> Samples {
        let lines = text.lines().filter(|line| !line.starts_with('#'));
        Samples(lines.filter_map(|line| sample(line, &is_wanted)).collect())
    }

    /// The sum of a metric over all series with these labels; 0 if there is none.
    pub fn sum(&self, metric: &str, labels: &[(&str, &str)]) -> f64 {
        let has = |sample: &Sample, (name, value): &(&str, &str)| {
            sample.labels.iter().any(|(known, said)| known == name && said == value)
        };
        let wanted =
            |sample: &&Sample| sample.metric == metric && labels.iter().all(|label| has(sample, label));
        self.0.iter().filter(wanted).fold(0.0, |sum, sample| sum + sample.value)
    }

    /// Whether there is any series of a metric.
    pub fn has(&self, metric: &str) -> bool {
        self.0.iter().any(|sample| sample.metric == metric)
    }

    pub(crate) fn add(&mut self, metric: &str, labels: &[(&str, &str)], value: f64) {
        self.0.push(Sample { metric: metric.to_owned(), labels: owned(labels).collect(), value });
    }

    /// Adds target labels to all series, as Prometheus does.
    pub(crate) fn labelled(mut self, more: &[(&str, &str)]) -> Samples {
        for Sample { labels, .. } in &mut self.0 {
            labels.extend(owned(more));
        }
        self
    }

    pub(crate) fn into_series(self) -> impl Iterator<Item = Sample> {
        self.0.into_iter()
    }
}

fn owned(labels: &[(&str, &str)]) -> impl Iterator<Item = (String, String)> {
    labels.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
}

/// Reads `name{label="value"} 1.5`, if the name is wanted.
fn sample(line: &str, is_wanted: impl Fn(&str) -> bool) -> Option<Sample> {
    let (metric, rest) = Some(line.split_at(line.find(['{', ' '])?)).filter(|(name, _)| is_wanted(name))?;
    let (labels, rest) = match rest.strip_prefix('{') {
        Some(rest) => labels(rest)?,
        None => (Vec::new(), rest),
    };
    // A timestamp may follow.
    let value = rest.split_whitespace().next()?.parse().ok()?;
    Some(Sample { metric: metric.to_owned(), labels, value })
}

/// Parses labels up to the closing brace. Also returns the remaining input.
fn labels(mut rest: &str) -> Option<(Vec<(String, String)>, &str)> {
    let mut found = Vec::new();
    loop {
        rest = rest.trim_start_matches([',', ' ']);
        if let Some(behind) = rest.strip_prefix('}') {
            return Some((found, behind));
        }
        let (name, behind) = rest.split_once("=\"")?;
        let (value, behind) = quoted(behind)?;
        found.push((name.to_owned(), value));
        rest = behind;
    }
}

/// Parses a value up to the closing quote. Also returns the remaining input.
fn quoted(text: &str) -> Option<(String, &str)> {
    let (mut value, mut characters) = (String::new(), text.char_indices());
    loop {
        match characters.next()? {
            (at, '"') => return Some((value, &text[at + 1..])),
            (_, '\\') => match characters.next()?.1 {
                'n' => value.push('\n'),
                other => value.push(other),
            },
            (_, other) => value.push(other),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn series_are_summed_by_their_labels() {
        let text = "# HELP requests Requests.\n# TYPE requests counter\n\
                    requests{way=\"read\",table=\"a, \\\"b\\\"}\"} 3\n\
                    requests{ way=\"write\", table=\"c\", } 4.5 1700000000000\n\
                    ready 1\nbroken{way=\"read\nrequests_lost{way=\"read\"} +Inf\n\n";
        let samples = Samples::parse(text);
        assert_eq!(samples.sum("requests", &[]), 7.5);
        assert_eq!(samples.sum("requests", &[("way", "read"), ("table", "a, \"b\"}")]), 3.0);
        assert_eq!(samples.sum("requests", &[("way", "none")]), 0.0);
        assert!(samples.has("ready") && !samples.has("broken") && !samples.has("request"));
        assert_eq!(samples.sum("requests_lost", &[("way", "read")]), f64::INFINITY);
    }
}
