//! Compiles PartiQL statements into ordinary requests.
//!
//! ```text
//! select := SELECT ( * | path {, path} ) FROM name [ . index ] [ WHERE condition ]
//!           [ ORDER BY name [ ASC | DESC ] {, name [ ASC | DESC ]} ]
//! insert := INSERT INTO name VALUE item
//! update := ( UPDATE name changes [ WHERE condition ] | FROM name [ WHERE condition ] changes )
//!           [ RETURNING ( ALL | MODIFIED ) ( OLD | NEW ) * ]
//! delete := DELETE FROM name [ WHERE condition ] [ RETURNING ALL OLD * ]
//! exists := EXISTS ( select )
//! ```
//!
//! A [`Statement`] is first parsed and bound to its parameters, without a table. It is planned once the key schema is
//! known. [`Statement::selection`] reads only the keys that the condition allows. [`Statement::write`] extracts the
//! full key from the condition, and uses the rest as the write's condition.

mod condition;
mod iam;
mod key_ranges;
mod lexer;
mod next_token;
mod parser;
mod plan;
mod request;
mod sort_ranges;
mod statement;
#[cfg(test)]
mod tests;
mod update;
mod value;

pub use next_token::Position;
pub use plan::{Read, Selection, StatementOptions};
pub use request::{
    BatchExecuteStatement, ExecuteStatement, ExecuteTransaction, RequestedStatement, in_transaction,
};
pub use statement::Statement;
