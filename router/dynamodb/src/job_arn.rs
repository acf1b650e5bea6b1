//! ARNs of backups, exports and imports: a table ARN, a resource type and an ID.

use crate::error::ApiError;
use crate::reply::table_arn;
use crate::table_name::{is_arn, is_name, parts};
use evenkeel_model::JobId;
use evenkeel_model::limits::{TABLE_NAME_BYTES_MAX, TABLE_NAME_BYTES_MIN};

const ID_BYTES_MIN: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ArnKind {
    Backup,
    Export,
    Import,
}

/// A backup, an export or an import, as a request names it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobArn {
    pub full: String,
    /// The name of its table, which may be gone.
    pub table: String,
    pub id: JobId,
}

enum Fault {
    Shape,
    Part,
}

impl ArnKind {
    fn name(self) -> &'static str {
        match self {
            ArnKind::Backup => "backup",
            ArnKind::Export => "export",
            ArnKind::Import => "import",
        }
    }

    /// The error for an invalid ARN of this type.
    fn invalid(self) -> ApiError {
        ApiError::validation(match self {
            ArnKind::Backup => "Invalid Backup ARN",
            ArnKind::Export => "Invalid Export ARN",
            ArnKind::Import => "Invalid Import ARN",
        })
    }

    pub fn arn(self, region: &str, table: &str, id: JobId) -> String {
        format!("{}/{}/{id}", table_arn(region, table), self.name())
    }
}

impl JobArn {
    /// Parses an export or import ARN; `None` if no such resource can exist.
    ///
    /// # Errors
    /// DynamoDB's message for an invalid ARN.
    pub(crate) fn find(kind: ArnKind, arn: &str) -> Result<Option<JobArn>, ApiError> {
        match JobArn::read(kind, arn) {
            Ok(found) => Ok(Some(found)),
            Err(Fault::Part) => Ok(None),
            Err(Fault::Shape) => Err(kind.invalid()),
        }
    }

    /// Parses a backup ARN.
    ///
    /// # Errors
    /// DynamoDB's messages for an invalid ARN.
    pub(crate) fn of_backup(arn: Option<&str>) -> Result<JobArn, ApiError> {
        JobArn::read(ArnKind::Backup, arn.unwrap_or_default()).map_err(|fault| match fault {
            Fault::Shape => ArnKind::Backup.invalid(),
            Fault::Part => ApiError::validation("Invalid Request: BackupArn is not valid"),
        })
    }

    fn read(kind: ArnKind, arn: &str) -> Result<JobArn, Fault> {
        let [vendor, region, _, resource] = parts(arn).filter(|_| is_arn(arn)).ok_or(Fault::Shape)?;
        let (table, rest) =
            resource.strip_prefix("table/").and_then(|path| path.split_once('/')).ok_or(Fault::Shape)?;
        let (found, id) = rest.split_once('/').ok_or(Fault::Shape)?;
        let is_table = (TABLE_NAME_BYTES_MIN..=TABLE_NAME_BYTES_MAX).contains(&table.len()) && is_name(table);
        if found != kind.name() || !is_table || id.len() < ID_BYTES_MIN || id.contains('/') {
            return Err(Fault::Shape);
        }
        match id.parse() {
            Ok(id) if vendor == "dynamodb" && !region.is_empty() => {
                Ok(JobArn { full: arn.to_owned(), table: table.to_owned(), id })
            }
            _ => Err(Fault::Part),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backup_arn_round_trips() {
        let id = JobId { ms: 1_489_602_797_149, random: 0x73d8_d5bc };
        let arn = ArnKind::Backup.arn("eu-west-1", "orders", id);
        let table = "arn:aws:dynamodb:eu-west-1:000000000000:table/orders";
        assert_eq!(arn, format!("{table}/backup/01489602797149-73d8d5bc"));
        let found = JobArn::of_backup(Some(&arn)).unwrap();
        assert_eq!((found.table.as_str(), found.id, &found.full), ("orders", id, &arn));
        assert_eq!(JobArn::find(ArnKind::Export, &arn).unwrap_err().message, "Invalid Export ARN");
    }

    #[test]
    fn a_non_backup_arn_is_distinguished_from_a_malformed_one() {
        let id = "01489602797149-73d8d5bc";
        let arn = |rest: &str| format!("arn:aws:dynamodb:eu-west-1:000000000000:table/{rest}");
        for (arn, text) in [
            (None, "Invalid Backup ARN"),
            (Some("x".repeat(40)), "Invalid Backup ARN"),
            (Some(arn("orders")), "Invalid Backup ARN"),
            (Some(arn("orders/backup/xy")), "Invalid Backup ARN"),
            (Some(arn(&format!("ab/backup/{id}"))), "Invalid Backup ARN"),
            (Some(arn(&format!("orders/backup/{id}/more"))), "Invalid Backup ARN"),
            (Some(arn("orders/backup/xyz")), "Invalid Request: BackupArn is not valid"),
            (
                Some(format!("arn:aws:s3:eu-west-1:000000000000:table/orders/backup/{id}")),
                "Invalid Request: BackupArn is not valid",
            ),
        ] {
            assert_eq!(JobArn::of_backup(arn.as_deref()).unwrap_err().message, text, "{arn:?}");
        }
    }
}
