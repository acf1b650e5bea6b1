//! Rejects a request with too many list elements and fields before it is parsed.
//!
//! A request's own limits are checked after decoding, in DynamoDB's order and words. But three bytes of JSON can decode
//! to over a kilobyte, so a request that is far beyond any limit must not get that far.

use crate::attribute::ITEM_TOO_LARGE;
use crate::decode::TOO_DEEP;
use crate::error::{ApiError, ValidationKind};
use evenkeel_json::{DEPTH_MAX, Token, Tokens, has_more_values, may_have_more_values};
use evenkeel_model::limits::{
    EXPRESSION_BYTES_MAX, ITEM_BYTES_MAX, TRANSACTION_ITEMS_MAX, VECTOR_DIMENSIONS_MAX,
};

/// The total for a request, and the limit for one list outside items. The largest CreateTable has about 3,000.
const MEMBERS_MAX: usize = 16 * 1024;
/// The total for placeholders, and for the legacy parameters, which may name each attribute of an item.
const NAMES_MAX: usize = ITEM_BYTES_MAX;
/// Each member of a list or set in an item counts for at least a byte.
const VALUES_MAX: usize = ITEM_BYTES_MAX;

const _: () = assert!(MEMBERS_MAX > VECTOR_DIMENSIONS_MAX);
const _: () = assert!(
    NAMES_MAX >= TRANSACTION_ITEMS_MAX * 2 * EXPRESSION_BYTES_MAX / "#a,".len(),
    "each action may have two expressions full of placeholders"
);

/// What a list or object holds.
#[derive(Clone, Copy)]
enum Content {
    /// The API's own members, and unknown ones.
    Parameters,
    /// Parameters by table. A table may be named like a parameter.
    Tables,
    /// Attribute names, or legacy conditions and updates by attribute name.
    Names,
    /// Attribute values by placeholder.
    Placeholders,
    Values,
}

/// A list or object that is open.
struct Container {
    content: Content,
    /// For a list, its limit.
    length_max: Option<usize>,
    length: usize,
}

#[derive(Default)]
struct Totals {
    members: usize,
    names: usize,
}

/// Checks a request that cannot have attribute values.
///
/// # Errors
/// A ValidationException that states the limit.
pub(crate) fn check(body: &[u8]) -> Result<(), ApiError> {
    if has_more_values(body, MEMBERS_MAX) { Err(too_many_members()) } else { Ok(()) }
}

/// Checks a request about items. Malformed JSON is left to the decoder.
///
/// # Errors
/// A ValidationException for the first limit that is exceeded.
pub(crate) fn check_with_items(body: &[u8]) -> Result<(), ApiError> {
    if !may_have_more_values(body, MEMBERS_MAX) {
        return Ok(());
    }
    let mut open: Vec<Container> = Vec::new();
    let mut totals = Totals::default();
    let mut last_string: &[u8] = &[];
    for token in Tokens::new(body) {
        match token {
            Token::String(quoted) => last_string = quoted,
            Token::Colon => {}
            Token::Close => open.truncate(open.len().saturating_sub(1)),
            Token::OpenList | Token::OpenObject if open.len() == DEPTH_MAX => {
                return Err(ApiError::validation(TOO_DEEP));
            }
            Token::OpenList | Token::OpenObject => {
                let mut container = Container::new(open.last(), last_string, token == Token::OpenList);
                container.count(&mut totals)?;
                open.push(container);
            }
            Token::Comma => {
                let Some(container) = open.last_mut() else { break };
                container.count(&mut totals)?;
            }
        }
    }
    Ok(())
}

impl Container {
    /// `quoted` is its name, if its parent is an object.
    fn new(parent: Option<&Container>, quoted: &[u8], is_list: bool) -> Container {
        let content = match parent {
            // The decoder also takes parameters by position, and the first one may be `RequestItems`.
            None if is_list => Content::Tables,
            None => Content::Parameters,
            Some(list) if list.length_max.is_some() => list.content,
            Some(object) => object.content.of_member(quoted),
        };
        let length_max = match quoted {
            br#""L""# | br#""SS""# | br#""NS""# | br#""BS""# if matches!(content, Content::Values) => {
                VALUES_MAX
            }
            _ => MEMBERS_MAX,
        };
        Container { content, length_max: is_list.then_some(length_max), length: 0 }
    }

    /// Counts one more element or field.
    fn count(&mut self, totals: &mut Totals) -> Result<(), ApiError> {
        self.length += 1;
        match self.content {
            Content::Parameters | Content::Tables => totals.members += 1,
            Content::Names | Content::Placeholders => totals.names += 1,
            Content::Values => {}
        }
        if totals.members > MEMBERS_MAX {
            return Err(too_many_members());
        }
        if totals.names > NAMES_MAX {
            return Err(ApiError::validation(format!(
                "The placeholders and legacy parameters of the request have more than {NAMES_MAX} list elements and fields"
            )));
        }
        match self.length_max.filter(|length_max| self.length > *length_max) {
            None => Ok(()),
            Some(VALUES_MAX) => {
                Err(ApiError::validation(ITEM_TOO_LARGE).classified(ValidationKind::ItemLimit))
            }
            Some(most) => {
                Err(ApiError::validation(format!("A list in the request has more than {most} members")))
            }
        }
    }
}

impl Content {
    fn of_member(self, quoted: &[u8]) -> Content {
        // The decoder sees through escapes in a name, so this must too.
        let name = || evenkeel_json::from_slice::<String>(quoted).unwrap_or_default();
        match self {
            Content::Values | Content::Placeholders => Content::Values,
            Content::Tables => Content::Parameters,
            Content::Names => match name().as_str() {
                "Value" | "AttributeValueList" => Content::Values,
                _ => Content::Names,
            },
            Content::Parameters => match name().as_str() {
                "RequestItems" => Content::Tables,
                "ExpressionAttributeNames" | "AttributesToGet" | "AttributeUpdates" => Content::Names,
                "Expected" | "KeyConditions" | "QueryFilter" | "ScanFilter" => Content::Names,
                "ExpressionAttributeValues" => Content::Placeholders,
                "Item" | "Key" | "Keys" | "ExclusiveStartKey" | "Parameters" | "SearchVector" => {
                    Content::Values
                }
                _ => Content::Parameters,
            },
        }
    }
}

fn too_many_members() -> ApiError {
    ApiError::validation(format!(
        "The request has more than {MEMBERS_MAX} list elements and fields, not counting attribute values"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request::{CreateTable, TransactWriteItems};

    fn list(member: &str, length: usize) -> String {
        format!("[{}]", vec![member; length].join(","))
    }

    fn fault(template: &str, part: &str) -> Option<String> {
        check_with_items(template.replace('@', part).as_bytes()).err().map(|error| error.message)
    }

    #[test]
    fn each_list_has_the_limit_of_its_kind() {
        for (template, member, length) in [
            (r#"{"Keys": @}"#, r#"{"a":[1,2],"b":"\",]"}"#, MEMBERS_MAX),
            (r#"{"AttributesToGet":@}"#, "1", MEMBERS_MAX),
            (r#"{"Unknown":{"L":@}}"#, "1", MEMBERS_MAX - 2),
            (r#"{"Item":{"a":{"L":@}}}"#, "{}", VALUES_MAX),
            (r#"{"Expected":{"a":{"Value":{"SS":@}}}}"#, "1", VALUES_MAX),
        ] {
            assert_eq!(fault(template, &list(member, length)), None, "{template}");
            assert!(fault(template, &list(member, length + 1)).is_some(), "{template}");
        }
    }

    #[test]
    fn short_lists_count_together_wherever_they_are() {
        let lists = list(&list("1", 1000), 500);
        for template in [
            r#"{"Unknown":@}"#,
            r#"{"ExpressionAttributeNames":@}"#,
            r#"{"RequestItems":{"Key":{"AttributesToGet":@}}}"#,
            r#"{"\u0052equestItems":{"Key":{"AttributesToGet":@}}}"#,
            r#"[{"Key":{"AttributesToGet":@}}]"#,
        ] {
            assert!(fault(template, &lists).unwrap().contains("list elements and fields"), "{template}");
        }
        let after_deep = format!(r#"{{"a":{}{},"b":@}}"#, "[".repeat(200), "]".repeat(200));
        assert_eq!(fault(&after_deep, &lists).unwrap(), TOO_DEEP);

        let index = format!(r#"{{"KeySchema":{}}}"#, list("{}", 1000));
        let table = format!(r#"{{"TableName":"ships","GlobalSecondaryIndexes":{}}}"#, list(&index, 20));
        assert_eq!(CreateTable::parse(table.as_bytes()).unwrap_err(), too_many_members());
        let actions = format!(r#"{{"TransactItems":{}}}"#, list("{}", 100_000));
        assert_eq!(TransactWriteItems::parse(actions.as_bytes()).unwrap_err(), too_many_members());
    }

    #[test]
    fn a_transaction_may_fill_all_its_expressions_with_placeholders() {
        let letters = || ('a'..='z').chain('A'..='Z');
        let all = Vec::from_iter(letters().flat_map(|one| letters().map(move |two| format!("#{one}{two}"))));
        let paths = Vec::from_iter(all[..1984].chunks(31).map(|steps| steps.join(".")));
        let (removed, tested) = paths.split_at(32);
        let names = Vec::from_iter(all[..1984].iter().map(|name| format!(r#""{name}":"{name}""#))).join(",");
        let action = format!(
            r#"{{"Update":{{"TableName":"ships","Key":{{"id":{{"S":"a"}}}},"UpdateExpression":"REMOVE {}",
                "ConditionExpression":"a IN ({})","ExpressionAttributeNames":{{{names}}}}}}}"#,
            removed.join(","),
            tested.join(",")
        );
        let body = format!(r#"{{"TransactItems":{}}}"#, list(&action, TRANSACTION_ITEMS_MAX));
        assert_eq!(TransactWriteItems::parse(body.as_bytes()).unwrap().actions.len(), TRANSACTION_ITEMS_MAX);
    }
}
