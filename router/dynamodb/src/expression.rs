//! DynamoDB's expression language, parsed into the programs of `node/expression`.
//!
//! Each parameter has its own parser. All share tokens, paths, placeholders and error messages. The operator limit
//! bounds recursion.

mod condition;
mod key_condition;
mod lexer;
pub(crate) mod operators;
mod parser;
mod placeholders;
mod projection;
mod reserved;
#[cfg(test)]
mod round_trip;
mod search_condition;
#[cfg(test)]
mod tests;
mod update;

pub use condition::parse_condition;
pub(crate) use key_condition::key_condition;
pub use key_condition::{KeyComparison, KeyCondition, parse_key_condition};
pub use operators::bounds_out_of_order;
pub(crate) use parser::{InClause, overlap};
pub use placeholders::Placeholders;
pub(crate) use projection::ProjectionTotal;
pub use projection::{Part, Projection, parse_projection};
pub use search_condition::SearchCondition;
pub use update::parse_update;
