//! Removes secrets from the parse errors of configuration files, which end up in logs.

/// A line with one of these may hold a secret.
const SENSITIVE: [&str; 10] =
    ["@", "://", "secret", "token", "password", "key", "sas", "headers", "options", "webhook"];

/// A TOML error without the values that may be secret. It keeps the position and the key.
pub fn toml_error(error: &impl ToString) -> String {
    let text = error.to_string();
    let redact = |line: &str| match line.split_once(" | ") {
        Some((number, source)) if number.trim().parse::<u32>().is_ok() => {
            format!("{number} | {}", source_line(source))
        }
        _ => match (line.split_once("string \""), line.rsplit_once("\", expected")) {
            (Some((before, _)), Some((_, after))) if is_sensitive(&text) => {
                format!("{before}string, expected{after}")
            }
            _ => line.to_owned(),
        },
    };
    text.trim_end().lines().map(redact).collect::<Vec<_>>().join("\n")
}

fn is_sensitive(text: &str) -> bool {
    let text = text.to_ascii_lowercase();
    SENSITIVE.iter().any(|part| text.contains(part))
}

fn source_line(line: &str) -> String {
    let name = line.split('=').next().unwrap_or_default();
    let is_name = name.bytes().all(|byte| byte.is_ascii_lowercase() || b"_.-[]\" \t".contains(&byte));
    match line.contains('=') {
        true if is_name && is_sensitive(line) => format!("{name}= REDACTED"),
        has_value if is_name && (has_value || line.trim_start().starts_with('[')) => line.to_owned(),
        _ => "REDACTED".to_owned(),
    }
}
