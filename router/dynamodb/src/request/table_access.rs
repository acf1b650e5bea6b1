//! The tables that a request accesses and the data it returns, for permission checks.

use super::{
    BackupRequest, BatchGetItem, BatchWriteItem, CreateBackup, CreateTable, DeleteItem, DeleteTable,
    DescribeFeature, DescribeJob, DescribeTable, ExportTable, GetItem, ImportTable, ListBackups, ListTables,
    ListTagsOfResource, PolicyRequest, PutItem, Query, ReturnValues, Scan, SearchVectors, TagResource,
    UntagResource, UpdateContinuousBackups, UpdateItem, UpdateTable, WriteRequest,
};

pub trait TableAccess {
    fn tables(&self) -> impl Iterator<Item = &str>;

    /// Its tables, streams, backups and jobs as it spells them. No default exists, because an ARN that is missing here would
    /// name a local table whatever its region and account.
    fn as_given(&self) -> impl Iterator<Item = &str>;

    /// An additional table that it only reads.
    fn source(&self) -> Option<&str> {
        None
    }

    /// Whether it is a write that returns item contents.
    fn returns_item(&self) -> bool {
        false
    }
}

impl WriteRequest {
    pub(super) fn shows(&self) -> bool {
        self.return_values != ReturnValues::None || self.return_old_on_failure
    }
}

macro_rules! named_in {
    ($($request:ty: $($field:ident).+,)*) => {
        named_in!($($request: $($field).+ => $($field).+.as_given(),)*);
    };
    ($($request:ty: $($field:ident).+ => $($given:ident).+(),)*) => {
        $(impl TableAccess for $request {
            fn tables(&self) -> impl Iterator<Item = &str> {
                std::iter::once(&*self.$($field).+)
            }

            fn as_given(&self) -> impl Iterator<Item = &str> {
                std::iter::once(self.$($given).+())
            }
        })*
    };
}

macro_rules! writes {
    ($($request:ty),*) => {
        $(impl TableAccess for $request {
            fn tables(&self) -> impl Iterator<Item = &str> {
                std::iter::once(&*self.write.table)
            }

            fn as_given(&self) -> impl Iterator<Item = &str> {
                std::iter::once(self.write.table.as_given())
            }

            fn returns_item(&self) -> bool {
                self.write.shows()
            }
        })*
    };
}

named_in!(
    GetItem: table,
    Query: page.table,
    Scan: page.table,
    SearchVectors: table,
    CreateTable: table,
    DescribeTable: table,
    UpdateTable: table,
    DeleteTable: table,
    DescribeFeature: table,
    UpdateContinuousBackups: table,
    CreateBackup: table,
    ExportTable: table,
    ImportTable: table.table,
);
named_in!(
    TagResource: table => arn.as_str(),
    UntagResource: table => arn.as_str(),
    ListTagsOfResource: table => arn.as_str(),
    PolicyRequest: table => arn.as_str(),
    BackupRequest: backup.table => backup.full.as_str(),
    DescribeJob: job.table => job.full.as_str(),
);
writes!(PutItem, UpdateItem, DeleteItem);

impl TableAccess for BatchGetItem {
    fn tables(&self) -> impl Iterator<Item = &str> {
        self.tables.iter().map(|input| &*input.table)
    }

    fn as_given(&self) -> impl Iterator<Item = &str> {
        self.tables.iter().map(|input| input.table.as_given())
    }
}

impl TableAccess for BatchWriteItem {
    fn tables(&self) -> impl Iterator<Item = &str> {
        self.writes.iter().map(|(table, _)| &**table)
    }

    fn as_given(&self) -> impl Iterator<Item = &str> {
        self.writes.iter().map(|(table, _)| table.as_given())
    }
}

impl TableAccess for ListBackups {
    fn tables(&self) -> impl Iterator<Item = &str> {
        self.table.iter().map(|table| &**table)
    }

    fn as_given(&self) -> impl Iterator<Item = &str> {
        self.table.iter().map(|table| table.as_given())
    }
}

impl TableAccess for ListTables {
    fn tables(&self) -> impl Iterator<Item = &str> {
        std::iter::empty()
    }

    fn as_given(&self) -> impl Iterator<Item = &str> {
        self.tables()
    }
}

/// A request paired with derived data.
impl<T: TableAccess, U> TableAccess for (T, U) {
    fn tables(&self) -> impl Iterator<Item = &str> {
        self.0.tables()
    }

    fn as_given(&self) -> impl Iterator<Item = &str> {
        self.0.as_given()
    }

    fn source(&self) -> Option<&str> {
        self.0.source()
    }

    fn returns_item(&self) -> bool {
        self.0.returns_item()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::ApiError;

    fn named<T: TableAccess>(parse: fn(&[u8]) -> Result<T, ApiError>, body: &str) -> (String, bool) {
        let request = parse(body.as_bytes()).unwrap_or_else(|error| panic!("{body}: {error}"));
        let tables: Vec<&str> = request.tables().collect();
        (tables.join(" "), request.returns_item())
    }

    #[test]
    fn tables_are_found_by_their_names_and_in_their_arns() {
        let arn = "arn:aws:dynamodb:eu-west-1:000000000000:table/orders";
        let get = |table: &str| format!(r#"{{"TableName":"{table}","Key":{{"pk":{{"S":"a"}}}}}}"#);
        assert_eq!(named(GetItem::parse, &get("orders")), ("orders".to_owned(), false));
        assert_eq!(named(GetItem::parse, &get(arn)), ("orders".to_owned(), false));
        let policy = format!(r#"{{"ResourceArn":"{arn}"}}"#);
        assert_eq!(named(PolicyRequest::parse, &policy), ("orders".to_owned(), false));
        let keys = r#"{"Keys":[{"pk":{"S":"a"}}]}"#;
        let batch = format!(r#"{{"RequestItems":{{"{arn}":{keys},"others":{keys}}}}}"#);
        assert_eq!(named(BatchGetItem::parse, &batch), ("orders others".to_owned(), false));
        let writes = r#"[{"DeleteRequest":{"Key":{"pk":{"S":"a"}}}}]"#;
        let batch = format!(r#"{{"RequestItems":{{"orders":{writes},"others":{writes}}}}}"#);
        assert_eq!(named(BatchWriteItem::parse, &batch), ("orders others".to_owned(), false));
        assert_eq!(named(ListTables::parse, "{}"), (String::new(), false));
    }

    #[test]
    fn writes_that_return_items_are_detected() {
        let delete = |more: &str| format!(r#"{{"TableName":"orders","Key":{{"pk":{{"S":"a"}}}}{more}}}"#);
        let shows = |more| named(DeleteItem::parse, &delete(more)).1;
        assert!(!shows("") && !shows(r#","ReturnValues":"NONE""#));
        assert!(shows(r#","ReturnValues":"ALL_OLD""#));
        assert!(shows(r#","ReturnValuesOnConditionCheckFailure":"ALL_OLD""#));
    }
}
