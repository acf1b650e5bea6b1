//! Projection expressions.

use super::parser::{InClause, overlap, parse};
use super::placeholders::Placeholders;
use crate::error::ApiError;
use evenkeel_expression::{Path, Step};
use evenkeel_model::limits::REQUEST_BODY_BYTES_MAX;

/// The projected paths, as a prefix tree.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Projection {
    /// The projection under each name or index, sorted.
    pub parts: Vec<(Step, Part)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Part {
    Whole,
    /// Parts of it, if it is a map or list.
    Parts(Projection),
}

impl Projection {
    /// Builds the tree. If one path is a prefix of another, the shorter one wins.
    pub fn new<'p>(paths: impl IntoIterator<Item = &'p Path>) -> Projection {
        let mut tree = Projection::default();
        for path in paths {
            tree.insert(path.steps());
        }
        tree
    }

    pub fn paths(&self) -> Vec<Path> {
        self.paths_below(None)
    }

    fn paths_below(&self, parent: Option<&Path>) -> Vec<Path> {
        let mut paths = Vec::new();
        for (step, part) in &self.parts {
            let path = match (parent, step) {
                (Some(parent), step) => parent.clone().then(step.clone()),
                (None, Step::Name(name)) => Path::attribute(name),
                (None, Step::Index(_)) => unreachable!("a path begins with a name"),
            };
            match part {
                Part::Whole => paths.push(path),
                Part::Parts(tree) => paths.extend(tree.paths_below(Some(&path))),
            }
        }
        paths
    }

    /// The length of the names in all paths, each of which has this many bytes before this tree.
    fn name_bytes(&self, prefix_bytes: usize) -> usize {
        let bytes = |(step, part): &(Step, Part)| {
            let path_bytes = prefix_bytes + if let Step::Name(name) = step { name.len() } else { 0 };
            match part {
                Part::Whole => path_bytes,
                Part::Parts(tree) => tree.name_bytes(path_bytes),
            }
        };
        self.parts.iter().map(bytes).sum()
    }

    fn insert(&mut self, steps: &[Step]) {
        let Some((first, rest)) = steps.split_first() else { return };
        let at = match self.parts.binary_search_by(|(step, _)| step.cmp(first)) {
            Ok(at) => at,
            Err(at) => {
                self.parts.insert(at, (first.clone(), Part::Parts(Projection::default())));
                at
            }
        };
        match (&mut self.parts[at].1, rest.is_empty()) {
            (part, true) => *part = Part::Whole,
            (Part::Parts(tree), false) => tree.insert(rest),
            (Part::Whole, false) => {}
        }
    }
}

/// The size of the projections in a batch or transaction. By repeating a placeholder, each can expand to megabytes.
#[derive(Default)]
pub(crate) struct ProjectionTotal {
    bytes: usize,
}

impl ProjectionTotal {
    /// # Errors
    /// The projections have become larger than a request could spell them out.
    pub fn add(&mut self, projection: Option<&Projection>) -> Result<(), ApiError> {
        self.bytes += projection.map_or(0, |projection| projection.name_bytes(0));
        if self.bytes > REQUEST_BODY_BYTES_MAX {
            return Err(ApiError::validation(format!(
                "Invalid ProjectionExpression: Expression size has exceeded the maximum allowed size; the request's \
                 placeholders expand to more than {REQUEST_BODY_BYTES_MAX} bytes"
            )));
        }
        Ok(())
    }
}

/// Parses a projection expression.
///
/// # Errors
/// DynamoDB's messages.
pub fn parse_projection(source: &str, placeholders: &Placeholders) -> Result<Projection, ApiError> {
    parse("ProjectionExpression", source, placeholders, |parser| {
        let mut paths = vec![parser.path()?];
        while parser.accept(",") {
            paths.push(parser.path()?);
        }
        if let Some(fault) = overlap(&paths.iter().collect::<Vec<_>>()) {
            parser.defer_in_clause(InClause::Other, fault);
        }
        Ok(Projection::new(&paths))
    })
}
