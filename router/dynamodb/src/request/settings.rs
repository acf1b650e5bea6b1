//! Settings in CreateTable and UpdateTable: on-demand and warm throughput, and data protection parameters.

use crate::error::ApiError;
use evenkeel_model::catalogue::{Rates, TableRow, Throughput, WARM_ON_DEMAND};
use serde::Deserialize;

const SERVICE_INITIAL: &str = "initial throughput for OnDemand. See: https://docs.aws.amazon.com/amazondynamodb/latest/developerguide/on-demand-capacity-mode.html#on-demand-capacity-mode-initial";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct OnDemandThroughput {
    max_read_request_units: Option<i64>,
    max_write_request_units: Option<i64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct WarmThroughput {
    read_units_per_second: Option<i64>,
    write_units_per_second: Option<i64>,
}

fn invalid(message: std::fmt::Arguments<'_>) -> ApiError {
    ApiError::invalid_values(message)
}

impl OnDemandThroughput {
    fn members(self) -> [(&'static str, Option<i64>); 2] {
        [
            ("MaxReadRequestUnits", self.max_read_request_units),
            ("MaxWriteRequestUnits", self.max_write_request_units),
        ]
    }

    /// Fills the omitted members from existing limits.
    pub(super) fn or(self, limits: Rates) -> OnDemandThroughput {
        let signed = |units: Option<u64>| i64::try_from(units?).ok();
        OnDemandThroughput {
            max_read_request_units: self.max_read_request_units.or(signed(limits.read_units)),
            max_write_request_units: self.max_write_request_units.or(signed(limits.write_units)),
        }
    }

    /// Whether it sets a limit; -1 stands for none.
    pub(super) fn is_limit(self) -> bool {
        self.members().into_iter().any(|(_, value)| value.is_some_and(|units| units != -1))
    }

    pub(super) fn for_create(self, provisioned: Option<Throughput>) -> Result<Rates, ApiError> {
        self.check_mode(provisioned.is_some(), "when table BillingMode is PROVISIONED.")?;
        self.rates(|units| units >= 1)
    }

    /// The change of a table's setting; -1 removes a limit.
    pub(super) fn for_update(self, will_be_provisioned: bool) -> Result<Rates, ApiError> {
        self.check_mode(will_be_provisioned, "when the table BillingMode is PROVISIONED")?;
        self.rates(|units| units >= 1 || units == -1)
    }

    fn check_mode(self, provisioned: bool, when: &str) -> Result<(), ApiError> {
        match self.members().into_iter().find(|(_, value)| provisioned && value.is_some()) {
            None => Ok(()),
            Some((member, _)) => {
                Err(invalid(format_args!("{member} for OnDemandThroughput cannot be specified {when}")))
            }
        }
    }

    fn rates(self, is_valid: impl Fn(i64) -> bool) -> Result<Rates, ApiError> {
        let outside = |(_, value): &(&str, Option<i64>)| value.is_some_and(|units| !is_valid(units));
        if let Some((member, _)) = self.members().into_iter().find(outside) {
            return Err(invalid(format_args!(
                "Requested {member} for OnDemandThroughput for table is outside of valid range"
            )));
        }
        // In the catalogue 0 means no limit.
        let units = |value: Option<i64>| value.map(|units| u64::try_from(units).unwrap_or(0));
        Ok(Rates {
            read_units: units(self.max_read_request_units),
            write_units: units(self.max_write_request_units),
        })
    }
}

impl WarmThroughput {
    /// The rates that exceed the current ones.
    pub(super) fn above(self, current: Throughput) -> Result<Rates, ApiError> {
        let rate = |value: Option<i64>, current: u64| {
            let units = value.map(u64::try_from).transpose();
            let negative =
                |_| invalid(format_args!("Requested WarmThroughput for table is outside of valid range"));
            units.map(|units| units.filter(|units| *units > current)).map_err(negative)
        };
        Ok(Rates {
            read_units: rate(self.read_units_per_second, current.read_units)?,
            write_units: rate(self.write_units_per_second, current.write_units)?,
        })
    }

    pub(super) fn for_create(self, provisioned: Option<Throughput>) -> Result<Rates, ApiError> {
        match provisioned {
            None => self.at_least(WARM_ON_DEMAND, [SERVICE_INITIAL; 2]),
            Some(units) => {
                let than = [
                    "ReadCapacityUnits of ProvisionedThroughput",
                    "WriteCapacityUnits of ProvisionedThroughput",
                ];
                self.at_least(units, than)
            }
        }
    }

    pub(super) fn for_update(self, row: &TableRow) -> Result<Rates, ApiError> {
        let than = "current WarmThroughput, decreasing WarmThroughput is not supported";
        self.at_least(row.warm(), [than; 2])
    }

    fn at_least(self, least: Throughput, than: [&str; 2]) -> Result<Rates, ApiError> {
        let rate = |member: &str, value: Option<i64>, least: u64, than: &str| {
            let units = value.map(|units| u64::try_from(units).unwrap_or(0));
            match units.filter(|units| *units < least) {
                None => Ok(units),
                Some(_) => Err(invalid(format_args!(
                    "Requested {member} for WarmThroughput for table is lower than {than}"
                ))),
            }
        };
        Ok(Rates {
            read_units: rate("ReadUnitsPerSecond", self.read_units_per_second, least.read_units, than[0])?,
            write_units: rate(
                "WriteUnitsPerSecond",
                self.write_units_per_second,
                least.write_units,
                than[1],
            )?,
        })
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct EncryptionJson {
    enabled: Option<bool>,
    #[serde(rename = "SSEType")]
    kind: Option<String>,
    #[serde(rename = "KMSMasterKeyId")]
    key: Option<String>,
}

impl EncryptionJson {
    /// Whether the request turns encryption on; naming a type is enough.
    pub(super) fn is_wanted(&self) -> Result<bool, ApiError> {
        if self.enabled == Some(false) {
            let named = [("SSEType", &self.kind), ("KMSMasterKeyId", &self.key)];
            return match named.into_iter().find(|(_, value)| value.is_some()) {
                None => Ok(false),
                Some((member, _)) => {
                    Err(invalid(format_args!("{member} can not be specified if Enabled is false")))
                }
            };
        }
        match self.kind.as_deref() {
            None if self.key.is_some() => {
                Err(invalid(format_args!("SSEType KMS is required if KMSMasterKeyId is specified")))
            }
            Some(kind) if kind != "KMS" => Err(invalid(format_args!("SSEType {kind} is not supported"))),
            kind => Ok(kind.is_some() || self.enabled == Some(true)),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SseSpecification {
    /// The requested KMS key; `None` if `Enabled` is false.
    pub key: Option<String>,
}

impl SseSpecification {
    /// The key of a request that names none.
    pub const DEFAULT_KEY: &str = "alias/aws/dynamodb";
    /// The limit of KMS.
    const KEY_BYTES_MAX: usize = 2048;

    pub(super) fn parse(json: Option<&EncryptionJson>) -> Result<Option<SseSpecification>, ApiError> {
        let Some(json) = json else { return Ok(None) };
        let key = json.key.as_deref().filter(|key| !key.is_empty()).unwrap_or(Self::DEFAULT_KEY);
        if key.len() > Self::KEY_BYTES_MAX {
            return Err(invalid(format_args!("KMSMasterKeyId is longer than {} bytes", Self::KEY_BYTES_MAX)));
        }
        Ok(Some(SseSpecification { key: json.is_wanted()?.then(|| key.to_owned()) }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIVE: Throughput = Throughput { read_units: 5, write_units: 5 };

    #[test]
    fn new_table_throughput_must_match_the_billing_mode() {
        let on_demand =
            |read, write| OnDemandThroughput { max_read_request_units: read, max_write_request_units: write };
        let warm =
            |read, write| WarmThroughput { read_units_per_second: read, write_units_per_second: write };
        let cases = [
            (on_demand(Some(10), None).for_create(None), Ok((Some(10), None))),
            (on_demand(None, None).for_create(Some(FIVE)), Ok((None, None))),
            (
                on_demand(None, Some(1)).for_create(Some(FIVE)),
                Err(
                    "MaxWriteRequestUnits for OnDemandThroughput cannot be specified when table BillingMode is PROVISIONED.",
                ),
            ),
            (
                on_demand(Some(1), Some(-1)).for_create(None),
                Err(
                    "Requested MaxWriteRequestUnits for OnDemandThroughput for table is outside of valid range",
                ),
            ),
            (on_demand(Some(-1), Some(7)).for_update(false), Ok((Some(0), Some(7)))),
            (
                on_demand(Some(0), None).for_update(false),
                Err(
                    "Requested MaxReadRequestUnits for OnDemandThroughput for table is outside of valid range",
                ),
            ),
            (
                on_demand(Some(1), None).for_update(true),
                Err(
                    "MaxReadRequestUnits for OnDemandThroughput cannot be specified when the table BillingMode is PROVISIONED",
                ),
            ),
            (warm(Some(12_000), None).for_create(None), Ok((Some(12_000), None))),
            (
                warm(Some(12_000), Some(3_999)).for_create(None),
                Err(
                    "Requested WriteUnitsPerSecond for WarmThroughput for table is lower than initial throughput for OnDemand. See: https://",
                ),
            ),
            (
                warm(Some(4), Some(5)).for_create(Some(FIVE)),
                Err(
                    "Requested ReadUnitsPerSecond for WarmThroughput for table is lower than ReadCapacityUnits of ProvisionedThroughput",
                ),
            ),
        ];
        for (found, expected) in cases {
            match (found, expected) {
                (Ok(Rates { read_units, write_units }), Ok(expected)) => {
                    assert_eq!((read_units, write_units), expected);
                }
                (Err(error), Err(text)) => assert!(error.message.contains(text), "{error}"),
                (found, expected) => panic!("{found:?}, expected {expected:?}"),
            }
        }
    }

    #[test]
    fn sse_type_alone_enables_encryption() {
        let cases = [
            ("{}", Ok(false)),
            (r#"{"Enabled":false}"#, Ok(false)),
            (r#"{"Enabled":true}"#, Ok(true)),
            (r#"{"SSEType":"KMS"}"#, Ok(true)),
            (r#"{"SSEType":"KMS","KMSMasterKeyId":"k"}"#, Ok(true)),
            (r#"{"Enabled":false,"SSEType":"KMS"}"#, Err("SSEType can not be specified if Enabled is false")),
            (
                r#"{"Enabled":false,"KMSMasterKeyId":"k"}"#,
                Err("KMSMasterKeyId can not be specified if Enabled is false"),
            ),
            (
                r#"{"Enabled":true,"KMSMasterKeyId":"k"}"#,
                Err("SSEType KMS is required if KMSMasterKeyId is specified"),
            ),
            (r#"{"Enabled":true,"SSEType":"AES256"}"#, Err("SSEType AES256 is not supported")),
        ];
        for (json, expected) in cases {
            let found = serde_json::from_str::<EncryptionJson>(json).unwrap().is_wanted();
            let expected =
                expected.map_err(|text| format!("One or more parameter values were invalid: {text}"));
            assert_eq!(found.map_err(|error| error.message), expected, "{json}");
        }
    }
}
