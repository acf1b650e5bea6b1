//! Projection expressions.

use super::parser::{InClause, overlap, parse};
use super::placeholders::Placeholders;
use crate::error::ApiError;
use evenkeel_expression::{Path, Step};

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
