//! Finds the templates in the output of `cdk synth`.
//!
//! Its manifest lists the stacks, and a folder with another manifest for each stage. The folders also hold assets, and the
//! templates of stacks that have since been removed.

use crate::error::{CommandError, Context, failure};
use evenkeel_model::cold::{IndirectSort, SortedMap};
use serde::Deserialize;
use std::path::{Path, PathBuf};

const MANIFEST: &str = "manifest.json";
const MARKER: &str = "cdk.out";
const TEMPLATE_SUFFIX: &str = ".template.json";
/// A nested stack is an asset of its parent, so the manifest does not list it.
const NESTED_SUFFIX: &str = ".nested.template.json";

#[derive(Default, Deserialize)]
struct Manifest {
    #[serde(default)]
    artifacts: SortedMap<String, Artifact>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Artifact {
    display_name: Option<String>,
    #[serde(default)]
    properties: Properties,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Properties {
    /// A stack's.
    template_file: Option<String>,
    stack_name: Option<String>,
    /// A stage's.
    directory_name: Option<String>,
}

/// The choice of `--stack`, and what it could have been.
pub struct Stacks<'a> {
    wanted: &'a [String],
    matched: Vec<&'a String>,
    /// The paths of all stacks, such as `Dev/Data`.
    pub found: Vec<String>,
}

pub fn is_assembly(folder: &Path) -> bool {
    folder.join(MARKER).is_file() || folder.ends_with(MARKER) && folder.join(MANIFEST).is_file()
}

impl<'a> Stacks<'a> {
    /// All stacks if `wanted` is empty.
    pub fn new(wanted: &'a [String]) -> Stacks<'a> {
        Stacks { wanted, matched: Vec::new(), found: Vec::new() }
    }

    /// Fails if a wanted stack was not found.
    pub fn check(&self) -> Result<(), CommandError> {
        let Some(name) = self.wanted.iter().find(|name| !self.matched.contains(name)) else { return Ok(()) };
        let found = if self.found.is_empty() { "none".to_owned() } else { self.found.join(", ") };
        Err(failure!("no manifest of `cdk synth` has the stack or stage {name}; the stacks are: {found}"))
    }

    /// The templates of the wanted stacks in this folder and its stages.
    pub fn templates(&mut self, folder: &Path) -> Result<Vec<PathBuf>, CommandError> {
        let path = folder.join(MANIFEST);
        let mut manifest = Manifest::default();
        if path.exists() {
            let text = evenkeel_transfer::input::Source::File(path.clone()).text();
            let bytes =
                text.and_then(|mut text| Ok(text.fill(super::formats::DEFINITION_BYTES_MAX)?.to_vec()));
            manifest = evenkeel_json::with_items(&bytes.context(path.display())?).context(path.display())?;
        }
        let mut names = Vec::new();
        for entry in folder.read_dir().context(folder.display())? {
            names.push(entry.context(folder.display())?.file_name().to_string_lossy().into_owned());
        }
        names.sort_indirect();
        let listed = |name: &String| {
            // Only an entry of this folder, so that no manifest leads back to itself.
            let missing = || {
                failure!(
                    "{}: it lists {name}, which is not in its folder; run `cdk synth` again",
                    path.display()
                )
            };
            names.contains(name).then(|| folder.join(name)).ok_or_else(missing)
        };
        let (mut templates, mut chosen) = (Vec::new(), Vec::new());
        for (id, Artifact { display_name, properties }) in &manifest.artifacts {
            let stack = display_name.as_ref().unwrap_or(id);
            if let Some(stage) = &properties.directory_name {
                templates.extend(self.templates(&listed(stage)?)?);
            } else if let Some(template) = &properties.template_file
                && self.is_wanted(stack, [Some(id), properties.stack_name.as_ref()])
            {
                templates.push(listed(template)?);
                chosen.push(stack.replace(|one: char| !one.is_ascii_alphanumeric(), ""));
            }
        }
        // The name of a nested stack's file begins with the path of its parent.
        let is_chosen =
            |name: &str| self.wanted.is_empty() || chosen.iter().any(|stack| name.starts_with(stack));
        let suffix = if manifest.artifacts.is_empty() { TEMPLATE_SUFFIX } else { NESTED_SUFFIX };
        let unlisted = names.iter().filter(|name| name.ends_with(suffix) && is_chosen(name));
        templates.extend(unlisted.map(|name| folder.join(name)));
        Ok(templates)
    }

    fn is_wanted(&mut self, path: &str, other_names: [Option<&String>; 2]) -> bool {
        self.found.push(path.to_owned());
        let is_named = |wanted: &&String| {
            let is_within =
                path.strip_prefix(*wanted).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
            is_within || other_names.contains(&Some(*wanted))
        };
        let count = self.matched.len();
        self.matched.extend(self.wanted.iter().filter(is_named));
        self.wanted.is_empty() || self.matched.len() > count
    }
}
