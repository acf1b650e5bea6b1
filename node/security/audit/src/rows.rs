//! Describes a change of any catalogue row. Rows keep secrets in binary attributes, which are never shown.

use crate::Event;
use evenkeel_model::{Attribute, AttributeValue, Attributes};
use serde_json::Value;

impl Event {
    /// Adds a row as a resource, and its changed attributes as response elements. An absent row has no attributes.
    pub fn add_change(&mut self, old: &Attributes, new: &Attributes) {
        let row = if new.is_empty() { old } else { new };
        if let (Some(AttributeValue::S(kind)), Some(AttributeValue::S(name))) = (row.get("pk"), row.get("sk"))
            && self.resources.is_empty()
        {
            self.add_resource(kind, name);
        }
        // Removed attributes come first, because two stored names may be shown as one.
        for Attribute { name, .. } in old.iter().chain(new.iter()).filter(|_| !new.is_empty()) {
            let shown = match name.as_str() {
                "pk" | "sk" => continue,
                _ if old.get(name) == new.get(name) => continue,
                "rights" => "permissions",
                "pass" => "password",
                "duties" => "features",
                "life" => "state",
                "limited_keys" => "keys",
                name => name,
            };
            self.response_elements.insert(shown.to_owned(), new.get(name).map_or(Value::Null, to_json));
        }
    }
}

fn to_json(value: &AttributeValue) -> Value {
    match value {
        AttributeValue::S(text) => text.as_str().into(),
        AttributeValue::N(number) => number.to_string().parse().unwrap_or_default(),
        AttributeValue::Bool(flag) => (*flag).into(),
        AttributeValue::Null => Value::Null,
        AttributeValue::M(map) => map.iter().map(|entry| (&entry.name, to_json(&entry.value))).collect(),
        AttributeValue::L(list) => list.iter().map(to_json).collect(),
        AttributeValue::Ss(texts) => texts.clone().into(),
        AttributeValue::B(_) | AttributeValue::Bs(_) | AttributeValue::Ns(_) => "(hidden)".into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::catalogue::{AccessKeyRow, Permissions, UserRow};
    use serde_json::json;

    #[test]
    fn a_change_shows_what_differs_and_no_secret() {
        let key = AccessKeyRow { id: "AK".to_owned(), sealed_secret: b"secret".to_vec(), created_ms: 5 };
        let old = UserRow::new("ann", key);
        let rights = Permissions::parse(["read:orders"]).unwrap();
        let new = UserRow { rights, pass: Some(Default::default()), ..old.clone() };
        let mut event = Event::default();
        event.add_change(&old.to_attributes(), &new.to_attributes());
        assert_eq!((&*event.resources[0].kind, &*event.resources[0].name), ("user", "ann"));
        let keys = json!([{"id": "AK", "sealed_secret": "(hidden)", "created_ms": 5}]);
        let expected = json!({"keys": keys, "password": "(hidden)", "permissions": ["read:orders"]});
        assert_eq!(Value::Object(event.response_elements), expected);
    }
}
