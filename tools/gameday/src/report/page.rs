//! How the parts of a report are written: as HTML or as Markdown.

use evenkeel_report::html::{document, escape};

/// A report section: a sentence and a table.
pub struct Part {
    pub title: &'static str,
    /// The introductory text.
    pub text: String,
    /// Column headers.
    pub head: Vec<&'static str>,
    /// The rows, each with as many cells. Without any there is no table.
    pub rows: Vec<Vec<String>>,
}

impl Part {
    /// The part in Markdown.
    pub fn markdown(&self) -> String {
        let line = |cells: Vec<String>| format!("| {} |\n", cells.join(" | "));
        // These would begin the next cell and the next row.
        let row = |row: &Vec<String>| line(row.iter().map(|cell| cell.replace(['|', '\n'], " ")).collect());
        let rows: String = self.rows.iter().map(row).collect();
        let head = if rows.is_empty() {
            String::new()
        } else {
            let names = self.head.iter().map(|name| (*name).to_owned()).collect();
            format!("\n{}{}", line(names), line(vec!["---".to_owned(); self.head.len()]))
        };
        format!("\n## {}\n\n{}\n{head}{rows}", self.title, self.text)
    }

    fn html(&self) -> String {
        let rows: String = self.rows.iter().map(|row| cells("td", row.iter().map(String::as_str))).collect();
        let table = if rows.is_empty() {
            String::new()
        } else {
            let head = cells("th", self.head.iter().copied());
            format!("<table class=\"words\">\n<thead>{head}</thead>\n{rows}</table>\n")
        };
        format!("<h2>{}</h2>\n<p>{}</p>\n{table}", escape(self.title), escape(&self.text))
    }
}

fn cells<'a>(tag: &str, cells: impl Iterator<Item = &'a str>) -> String {
    let cells: String = cells.map(|cell| format!("<{tag}>{}</{tag}>", escape(cell))).collect();
    format!("<tr>{cells}</tr>\n")
}

/// Renders the report as HTML: verdict, plot and sections.
pub fn whole(title: &str, verdict: &[String], chart: &str, parts: &[Part]) -> String {
    let verdict: String = verdict.iter().map(|line| format!("<p>{}</p>\n", escape(line))).collect();
    let parts: String = parts.iter().map(Part::html).collect();
    document(&escape(title), &format!("{verdict}{chart}\n{parts}"))
}
