//! The resources of requests, and the ARN patterns that match them.

use crate::pattern::Pattern;
use crate::principal::Principal;
use evenkeel_model::time::time_text;

/// What a request accesses. Tables are given by name, never by the caller's ARN.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource<'a> {
    Table(&'a str),
    /// A table's index, by name.
    Index(&'a str, &'a str),
    /// A table's stream, by its creation time in Unix milliseconds.
    Stream(&'a str, u64),
    /// A table's backup, export or import, such as `backup/ID`.
    Other(&'a str, &'a str),
    /// No particular table, as in ListTables.
    Account,
}

impl<'a> Resource<'a> {
    /// The table's name, or `*`.
    pub fn table(self) -> &'a str {
        match self {
            Resource::Table(table)
            | Resource::Index(table, _)
            | Resource::Stream(table, _)
            | Resource::Other(table, _) => table,
            Resource::Account => "*",
        }
    }

    /// The last field of its ARN.
    pub fn path(self) -> String {
        self.with_path(|parts| parts.concat())
    }

    fn with_path<T>(self, read: impl FnOnce([&str; 4]) -> T) -> T {
        let read = |separator: &str, name: &str| read(["table/", self.table(), separator, name]);
        match self {
            Resource::Table(_) | Resource::Account => read("", ""),
            Resource::Index(_, index) => read("/index/", index),
            Resource::Stream(_, made_ms) => read("/stream/", &stream_label(made_ms)),
            Resource::Other(_, path) => read("/", path),
        }
    }

    pub(crate) fn matches(self, pattern: &Pattern, user: Principal<'_>) -> bool {
        self.with_path(|parts| pattern.matches(parts.iter().flat_map(|part| part.chars()), user))
    }
}

/// The label of a stream created at this Unix time in milliseconds.
pub fn stream_label(made_ms: u64) -> String {
    let mut label = time_text(made_ms);
    label.truncate(label.len() - "Z".len());
    label
}

/// The inverse of [`stream_label`].
pub fn stream_time(label: &str) -> Option<u64> {
    let made_ms = evenkeel_model::text::date::parse(&format!("{label}Z")).ok()?.0 / 1_000_000;
    (stream_label(made_ms) == label).then_some(made_ms)
}

/// Compiles an entry of `Resource` into a pattern for [`Resource::path`]; `None` if it belongs to another service.
pub(crate) fn parse_arn(arn: &str) -> Result<Option<Pattern>, String> {
    let invalid =
        || format!("invalid resource {arn:?}: expected * or arn:aws:dynamodb:REGION:ACCOUNT:table/NAME");
    let fields: Vec<&str> = arn.splitn(6, ':').collect();
    let (service, path) = match fields[..] {
        _ if fields.iter().take(5).any(|field| field.contains("${")) => return Err(invalid()),
        ["arn", _, service, _, _, path] => (service, path),
        ["arn", _, service, .., "*"] => (service, "*"),
        ["*"] | ["arn", .., "*"] => ("*", "*"),
        _ => return Err(invalid()),
    };
    if !Pattern::wildcards(service).matches("dynamodb".chars(), "") {
        return Ok(None);
    }
    let pattern = Pattern::parse(path, true)?;
    let is_known = pattern.may_start_with("table/") || pattern.may_start_with("global-table/");
    if is_known && !path.contains(char::is_whitespace) { Ok(Some(pattern)) } else { Err(invalid()) }
}
