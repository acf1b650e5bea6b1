//! Describe and List requests for features that Evenkeel lacks. Tools send them for every table.

use super::{Outcome, TableAccess};
use crate::constraint::Constraints;
use crate::decode::decode;
use crate::table_name::TableName;
use serde::Deserialize;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ScopeJson {
    table_name: Option<String>,
    index_name: Option<String>,
}

/// The table or index whose Contributor Insights are requested.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InsightsScope {
    /// The table; `None` in a listing of all tables.
    pub table: Option<TableName>,
    pub index: Option<String>,
}

impl InsightsScope {
    /// Decodes and checks the body of DescribeContributorInsights.
    ///
    /// # Errors
    /// See [`decode`].
    pub fn parse_describe(body: &[u8]) -> Outcome<InsightsScope> {
        let json: ScopeJson = decode(body)?;
        Ok(InsightsScope { table: Some(checked(json.table_name)?), index: json.index_name })
    }

    /// Decodes and checks the body of ListContributorInsights.
    ///
    /// # Errors
    /// See [`decode`].
    pub fn parse_list(body: &[u8]) -> Outcome<InsightsScope> {
        let json: ScopeJson = decode(body)?;
        Ok(InsightsScope { table: json.table_name.map(|name| checked(Some(name))).transpose()?, index: None })
    }
}

fn checked(name: Option<String>) -> Outcome<TableName> {
    let mut constraints = Constraints::default();
    let table = constraints.name_of_table(name)?;
    constraints.check().map(|()| table)
}

impl TableAccess for InsightsScope {
    fn tables(&self) -> impl Iterator<Item = &str> {
        self.table.as_deref().into_iter()
    }

    fn as_given(&self) -> impl Iterator<Item = &str> {
        self.table.iter().map(|table| table.as_given())
    }
}
