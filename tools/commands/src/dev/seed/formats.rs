//! Tells by its content whether a file defines tables, and in which format.

use super::definitions::{Definition, File, REQUIRED, list_in};
use super::{SeedOptions, spelling, template, with_advice, workbench};
use crate::error::{CommandError, failure};
use evenkeel_json::Raw;
use evenkeel_transfer::input::Source;
use serde_json::Value;
use serde_saphyr::options::DuplicateKeyPolicy;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io;

/// Definitions are parsed in memory, so a longer file can only hold items.
pub const DEFINITION_BYTES_MAX: usize = 16 << 20;
/// A JSON file without any of these is not parsed here.
const JSON_MARKS: [&str; 5] =
    ["\"KeySchema\"", "\"AttributeDefinitions\"", "\"DataModel\"", "\"AWS::", "\"AWSTemplateFormatVersion\""];
/// The same for YAML, where they begin a line.
const YAML_KEYS: [&str; 6] = ["Resources", "resources", "Properties", "service", REQUIRED[0], REQUIRED[1]];

/// What the command line says about a file's tables.
#[derive(Clone, Copy)]
pub struct Options<'a> {
    /// The table in `TABLE=PATH`.
    pub given_table: Option<&'a str>,
    pub seed: &'a SeedOptions,
    /// Gets the names of the parameters that tables depend on.
    pub used_parameters: &'a RefCell<BTreeSet<String>>,
}

/// The definitions in a file; `None` if it holds something else.
pub fn read(
    source: &Source,
    options: Options<'_>,
    warnings: &mut Vec<String>,
) -> Result<Option<Vec<Definition>>, CommandError> {
    let name = source.name();
    let bytes = beginning(source).map_err(|error| failure!("{name}: {}", with_advice(error.to_string())))?;
    if bytes.len() > DEFINITION_BYTES_MAX {
        return Ok(None);
    }
    let lossy = String::from_utf8_lossy(&bytes);
    let is_comment =
        |line: &str| ["#", "//", "/*", "*", "---", "%"].iter().any(|mark| line.starts_with(mark));
    let mut lines = lossy.lines().map(str::trim).filter(|line| !line.is_empty() && !is_comment(line));
    let first = lines.clone().next().unwrap_or_default();
    let has_yaml_key = |line: &str| {
        let key = line.split_once(':').map(|(key, _)| key.trim_matches(['-', ' ', '"', '\'']));
        key.is_some_and(|key| YAML_KEYS.contains(&key))
    };
    let is_json = first.starts_with(['{', '[']);
    let may_define = if is_json {
        JSON_MARKS.iter().any(|mark| lossy.contains(mark))
    } else {
        first.contains(':') && lines.any(has_yaml_key) && unread_format(source).is_none()
    };
    if !may_define {
        return Ok(None);
    }
    let text = str::from_utf8(&bytes).map_err(|error| {
        let line = 1 + bytes[..error.valid_up_to()].iter().filter(|byte| **byte == b'\n').count();
        failure!("{name}:{line}: this is not UTF-8; save the file as UTF-8")
    })?;
    let file = File { name, text };
    if is_json { read_json(&file, options, warnings) } else { read_yaml(&file, options, warnings) }
}

/// The text, or more than [`DEFINITION_BYTES_MAX`] of it.
fn beginning(source: &Source) -> io::Result<Vec<u8>> {
    Ok(source.text()?.fill(DEFINITION_BYTES_MAX + 1)?.to_vec())
}

/// Reads values that follow each other or are in an array.
fn read_json(
    file: &File<'_>,
    options: Options<'_>,
    warnings: &mut Vec<String>,
) -> Result<Option<Vec<Definition>>, CommandError> {
    let mut definitions = None;
    for value in Raw::sequence(file.text) {
        let value = value.map_err(|error| file.json_error(file.text, &error))?;
        for element in value.elements().unwrap_or_else(|_| vec![value]) {
            match read_json_value(file, element.get(), options, warnings)? {
                Some(found) => definitions.get_or_insert_with(Vec::new).extend(found),
                None if definitions.is_none() => return Ok(None),
                None => return Err(not_a_definition(file, element.get())),
            }
        }
    }
    Ok(definitions)
}

fn read_json_value(
    file: &File<'_>,
    text: &str,
    options: Options<'_>,
    warnings: &mut Vec<String>,
) -> Result<Option<Vec<Definition>>, CommandError> {
    if let Some(request) = file.definition(text, warnings)? {
        return Ok(Some(vec![request]));
    }
    let models = list_in(text, "DataModel");
    if models.iter().any(|table| table.contains("\"KeyAttributes\"")) {
        return models.into_iter().map(|table| workbench::read(file, table, warnings).map(Some)).collect();
    }
    // The configuration of jest-dynalite and jest-dynamodb.
    let tables = list_in(text, "tables");
    if tables.iter().any(|table| !list_in(table, REQUIRED[0]).is_empty()) {
        let read = |table| file.definition(table, warnings)?.ok_or_else(|| not_a_definition(file, table));
        return tables.into_iter().map(read).collect::<Result<_, _>>().map(Some);
    }
    let Ok(root) = evenkeel_json::with_items::<Value>(text.as_bytes()) else { return Ok(None) };
    let definitions = template::read(file, &root, options, warnings)?;
    if definitions.is_some() {
        file.check_logical_ids(text)?;
    }
    Ok(definitions)
}

fn not_a_definition(file: &File<'_>, part: &str) -> CommandError {
    failure!("{}: this is not a table definition; items need a file of their own", file.place(part, 1))
}

pub fn yaml_options() -> serde_saphyr::Options {
    serde_saphyr::options! {
        // `!Ref x` becomes `{"Ref": "x"}`.
        local_tags_as_maps: true,
        // Otherwise `AttributeType: N` would be false.
        strict_booleans: true,
        leading_zero_numbers_as_strings: true,
        allow_numeric_underscores: false,
        non_finite_float_policy: serde_saphyr::NonFiniteFloatPolicy::AsString,
        with_snippet: false,
        // The budget also counts what aliases expand to.
        budget: serde_saphyr::budget! { enforce_alias_anchor_ratio: false },
    }
}

fn yaml_options_keeping(duplicate_keys: DuplicateKeyPolicy) -> serde_saphyr::Options {
    let mut options = yaml_options();
    options.duplicate_keys = duplicate_keys;
    options
}

fn parse_yaml(file: &File<'_>, duplicate_keys: DuplicateKeyPolicy) -> Result<Value, CommandError> {
    let parsed =
        serde_saphyr::from_str_multiple_with_options(file.text, yaml_options_keeping(duplicate_keys));
    let documents: Vec<Value> = parsed.map_err(|error| {
        let line = error.location().map_or(1, |location| location.line());
        let reason = error.render_with_formatter(&serde_saphyr::UserMessageFormatter);
        failure!("{}:{line}: cannot read this YAML: {reason}", file.name)
    })?;
    let [root] = documents.try_into().map_err(|documents: Vec<Value>| {
        failure!("{}: it has {} YAML documents; a file must have one", file.name, documents.len())
    })?;
    Ok(root)
}

/// CloudFormation accepts a repeated key. So does this, if the tables are the same whichever of its values counts.
fn parse_with_repeats(
    file: &File<'_>,
    options: Options<'_>,
    strict_error: CommandError,
) -> Result<Value, CommandError> {
    let first = parse_yaml(file, DuplicateKeyPolicy::FirstWins)?;
    let last = parse_yaml(file, DuplicateKeyPolicy::LastWins)?;
    let tables_of = |root| {
        let tables = template::read(file, root, options, &mut Vec::new()).map_err(|error| error.to_string());
        tables.map(|tables| tables.map(|tables| Vec::from_iter(tables.iter().map(Definition::settings))))
    };
    let tables = tables_of(&first);
    if tables == Ok(None) || tables != tables_of(&last) {
        return Err(failure!(
            "{strict_error}; this or a later repeated key changes a table, so remove one of its values"
        ));
    }
    Ok(first)
}

fn read_yaml(
    file: &File<'_>,
    options: Options<'_>,
    warnings: &mut Vec<String>,
) -> Result<Option<Vec<Definition>>, CommandError> {
    let root = &parse_yaml(file, DuplicateKeyPolicy::Error)
        .or_else(|error| parse_with_repeats(file, options, error))?;
    // What `aws --cli-input-yaml` reads, or `aws --output yaml` prints.
    let wrapped = root.get("Table").or(root.get("TableDescription"));
    let table = wrapped.unwrap_or(root);
    if REQUIRED.iter().any(|member| table[member].is_array()) {
        return Ok(Some(vec![file.define_described(
            file.text,
            table.clone(),
            wrapped.is_some(),
            warnings,
        )?]));
    }
    template::read(
        file,
        &spelling::restore(root.clone(), file.text, yaml_options_keeping(DuplicateKeyPolicy::FirstWins)),
        options,
        warnings,
    )
}

/// If a file that cannot be used is a program that defines tables: how to obtain a definition from it.
pub fn unread_format(source: &Source) -> Option<CommandError> {
    let name = source.name();
    let bytes = beginning(source).unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes);
    let has_extension = |extensions: &[&str]| {
        name.trim_end_matches(".txt").rsplit_once('.').is_some_and(|(_, own)| extensions.contains(&own))
    };
    let has_line =
        |starts: &[&str]| text.lines().any(|line| starts.iter().any(|start| line.starts_with(start)));
    let is_javascript = has_extension(&["js", "cjs", "mjs", "ts", "cts", "mts"])
        || has_line(&["module.exports", "export default"]);
    let is_program = is_javascript || has_line(&["import ", "from ", "using ", "const "]);
    let imports_cdk = ["aws-cdk", "aws_cdk", "awscdk", "Amazon.CDK"].iter().any(|name| text.contains(name));
    let advice = if has_extension(&["tf", "tofu"]) || text.contains("\"aws_dynamodb_table\"") {
        "Terraform is not read; deploy the table once, also to `evenkeel dev`, and seed from the output of \
         `aws dynamodb describe-table --table-name NAME`"
    } else if is_program && imports_cdk {
        "CDK sources are not read; run `cdk synth`, and seed from cdk.out/STACK.template.json"
    } else if is_javascript {
        "JavaScript and TypeScript are not run; seed from the JSON that the file exports, as printed by \
         `node -p 'JSON.stringify(require(\"./FILE\"))'`, or from the output of `serverless print`"
    } else {
        return None;
    };
    Some(failure!("{name}: {advice}"))
}
