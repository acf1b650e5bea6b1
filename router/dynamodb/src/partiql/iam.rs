//! The IAM action of a statement.

use super::RequestedStatement;
use super::condition::Where;
use super::statement::Verb;
use crate::expression::Projection;
use crate::iam::{IamAction, IamRequest, Keys};
use crate::operation::Operation;
use crate::request::ReturnValues;

impl IamRequest for RequestedStatement {
    fn actions(&self, operation: Operation) -> Vec<IamAction<'_>> {
        let RequestedStatement { statement, options } = self;
        let on_failure = options.return_old_on_failure;
        let action = IamAction::new(statement.operation(), &statement.table)
            .condition(statement.condition.as_ref().map(Where::to_condition).as_ref())
            .capacity(options.capacity);
        let (name, mut action) = match &statement.verb {
            Verb::Select { columns, order } => {
                let action = action.index(statement.index.as_deref());
                let action = action.projection(columns.as_ref().map(Projection::new).as_ref());
                ("PartiQLSelect", action.names(order.iter().map(|(name, _)| name.as_str())))
            }
            Verb::Exists => {
                let action = if on_failure { action.projection(None) } else { action };
                ("PartiQLSelect", action.returning(ReturnValues::None, on_failure))
            }
            Verb::Insert(item) => {
                ("PartiQLInsert", action.item(item).returning(ReturnValues::None, on_failure))
            }
            Verb::Update { update, returns } => {
                ("PartiQLUpdate", action.update(update).returning(*returns, on_failure))
            }
            Verb::Delete { returns } => ("PartiQLDelete", action.returning(*returns, on_failure)),
        };
        (action.name, action.keys) = (name, vec![Keys::Statement(self)]);
        action.context.full_table_scan = Some(false);
        action.context.enclosing_operation =
            (operation == Operation::ExecuteTransaction).then(|| operation.name());
        vec![action]
    }
}
