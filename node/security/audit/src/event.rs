//! An event, and its encoding as one line of JSON with CloudTrail's field names.

use evenkeel_model::hex::Hex;
use evenkeel_model::time::time_text;
use evenkeel_model::{AttributeValue, Attributes, ClusterId};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::fmt;
use std::net::SocketAddr;

/// Longer messages and names are truncated.
const TEXT_BYTES_MAX: usize = 768;
const QUEUED_PARAMETER_BYTES_MAX: usize = 2048;
/// The same with the longest item key, in hexadecimal.
const QUEUED_KEY_BYTES_MAX: usize = 8192;
/// Deeper parameters are recorded as text. Parsers limit the depth of a whole event.
const PARAMETER_DEPTH_MAX: usize = 16;
/// A longer event loses its details.
pub(crate) const EVENT_BYTES_MAX: usize = 64 * 1024;

/// The interface that received a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Source {
    /// The DynamoDB API.
    #[serde(rename = "dynamodb.amazonaws.com")]
    Http,
    /// The native protocol, which the `evenkeel` command uses too.
    #[default]
    #[serde(rename = "native.evenkeel")]
    Native,
    /// The console or an admin port.
    #[serde(rename = "web.evenkeel")]
    Web,
    /// The audit log itself.
    #[serde(rename = "audit.evenkeel")]
    Audit,
}

/// What a request is about.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Category {
    /// Anything but items.
    #[default]
    Management,
    Data,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Outcome {
    /// It was executed.
    #[default]
    Success,
    /// It was permitted, but ended with an error.
    Failure,
    /// Authentication or authorization failed.
    Denied,
}

/// The sender of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Identity {
    /// `IAMUser`, `AssumedRole`, `Certificate`, or `Unknown` if the other fields are only claims.
    #[serde(rename = "type")]
    pub kind: String,
    /// The user, or the role of a certificate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user_name: Option<String>,
    /// The access key in the request's signature.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub access_key_id: Option<String>,
    /// The fingerprint of the certificate's public key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub principal_id: Option<String>,
    /// The issuer of a verified OIDC token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub issuer: Option<String>,
    /// Its subject.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
}

impl Identity {
    /// An authenticated user.
    pub fn user(name: &str) -> Identity {
        Identity { kind: "IAMUser".to_owned(), ..Identity::unknown(Some(name)) }
    }

    /// A certificate that names a role instead of a user.
    pub fn certificate(role: &str) -> Identity {
        Identity { kind: "Certificate".to_owned(), ..Identity::unknown(Some(role)) }
    }

    /// The user or role, unless it is only a claim.
    pub fn verified_name(&self) -> Option<&str> {
        self.user_name.as_deref().filter(|_| self.kind != "Unknown")
    }

    /// An unauthenticated sender, with the name that it claims.
    pub fn unknown(name: Option<&str>) -> Identity {
        Identity { kind: "Unknown".to_owned(), user_name: name.map(str::to_owned), ..Identity::default() }
    }
}

/// What a request acts on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resource {
    /// For example `table`, `user` or `node`.
    #[serde(rename = "type")]
    pub kind: String,
    /// Its name or id.
    pub name: String,
    /// The ARN of a table or user.
    #[serde(rename = "ARN", skip_serializing_if = "Option::is_none")]
    pub arn: Option<String>,
}

/// One request, or several alike.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Event {
    pub event_time: String,
    pub event_source: Source,
    pub event_name: String,
    pub event_category: Category,
    pub user_identity: Identity,
    #[serde(rename = "sourceIPAddress", skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user_agent: Option<String>,
    #[serde(rename = "requestID", skip_serializing_if = "Option::is_none")]
    pub request_id: Option<String>,
    pub resources: Vec<Resource>,
    pub outcome: Outcome,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error_code: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error_message: Option<String>,
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub request_parameters: Map<String, Value>,
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub response_elements: Map<String, Value>,
    pub event_count: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reported_by: Option<String>,
}

impl Event {
    /// A successful management event.
    pub fn new(
        now_ms: u64,
        source: Source,
        name: &str,
        sender: Identity,
        address: Option<SocketAddr>,
    ) -> Event {
        Event {
            event_time: time_text(now_ms),
            event_source: source,
            event_name: name.to_owned(),
            user_identity: sender,
            address: address.map(|address| address.ip().to_canonical().to_string()),
            event_count: 1,
            ..Event::default()
        }
    }

    /// The report that `count` requests of a sender are missing from a trail, with an error code and message.
    pub(crate) fn dropped(
        now_ms: u64,
        trail: Trail,
        sender: &Identity,
        count: u64,
        (code, message): (&str, &str),
    ) -> Event {
        let sender = Identity { kind: sender.kind.clone(), ..Identity::unknown(sender.verified_name()) };
        let mut event = Event::new(now_ms, Source::Audit, "AuditEventsDropped", sender, None);
        event.set_error(Outcome::Failure, code, Some(message));
        let event_category = if trail == Trail::Data { Category::Data } else { Category::Management };
        Event { event_count: count, event_category, ..event }
    }

    /// Adds a resource, unless it is listed already.
    pub fn add_resource(&mut self, kind: &str, name: impl ToString) {
        let name = name.to_string();
        let arn = match kind {
            "table" => Some(format!("arn:aws:dynamodb:*:000000000000:table/{name}")),
            "user" | "role" => Some(format!("arn:aws:iam::000000000000:{kind}/{name}")),
            _ => None,
        };
        let resource = Resource { kind: kind.to_owned(), name, arn };
        if !self.resources.contains(&resource) {
            self.resources.push(resource);
        }
    }

    pub fn add_parameter(&mut self, name: &str, value: impl Into<Value>) {
        let value = value.into();
        let value = if is_decodable(&value, PARAMETER_DEPTH_MAX) { value } else { value.to_string().into() };
        self.request_parameters.insert(name.to_owned(), value);
    }

    /// Marks the request as failed or denied. The message must not quote secrets or items.
    pub fn set_error(&mut self, outcome: Outcome, code: &str, message: Option<&str>) {
        self.outcome = outcome;
        self.error_code = Some(code.to_owned());
        self.error_message = message.map(str::to_owned);
    }

    pub fn trail(&self) -> Trail {
        Trail::of(self.event_category, self.outcome)
    }

    /// Limits the memory of an event that waits in a queue.
    pub(crate) fn shrink(&mut self) {
        self.truncate();
        let bytes_max =
            if self.trail() == Trail::Data { QUEUED_KEY_BYTES_MAX } else { QUEUED_PARAMETER_BYTES_MAX };
        if serde_json::to_writer(&mut [0; QUEUED_KEY_BYTES_MAX][..bytes_max], &self.request_parameters)
            .is_err()
        {
            self.request_parameters = omitted();
        }
    }

    /// Limits the texts that a sender controls.
    fn truncate(&mut self) {
        let Identity { kind, user_name, access_key_id, principal_id, issuer, subject } =
            &mut self.user_identity;
        let request = [&mut self.address, &mut self.user_agent, &mut self.request_id, &mut self.reported_by];
        let others = [
            user_name,
            access_key_id,
            principal_id,
            issuer,
            subject,
            &mut self.error_code,
            &mut self.error_message,
        ];
        let resources = self.resources.iter_mut();
        let resources =
            resources.flat_map(|Resource { kind, name, arn }| [kind, name].into_iter().chain(arn));
        let texts = request.into_iter().chain(others).flatten().chain(resources);
        for text in texts.chain([kind, &mut self.event_time, &mut self.event_name]) {
            if text.len() > TEXT_BYTES_MAX {
                *text = format!("{}...", &text[..text.floor_char_boundary(TEXT_BYTES_MAX - 3)]);
            }
        }
    }

    /// Encodes the event as one line of printable ASCII, of at most 64 KiB.
    pub fn encode(mut self) -> String {
        self.truncate();
        loop {
            let line = escape(&serde_json::to_string(&self).expect("all keys are strings"));
            if line.len() <= EVENT_BYTES_MAX {
                return line;
            } else if self.request_parameters != omitted() {
                self.request_parameters = omitted();
            } else if self.response_elements != omitted() {
                self.response_elements = omitted();
            } else {
                assert!(!self.resources.is_empty(), "the truncated texts fit");
                self.resources.truncate(self.resources.len() / 2);
            }
        }
    }

    /// Decodes a line.
    ///
    /// # Errors
    /// Why it is not an event.
    pub fn decode(line: &str) -> Result<Event, String> {
        evenkeel_json::from_str(line).map_err(|error| format!("malformed audit event: {error}"))
    }
}

/// An item's key, as the parameter of a data event.
pub fn key_parameter(key: &Attributes) -> Value {
    let text = |value: &AttributeValue| match value {
        AttributeValue::S(text) => Some(text.clone()),
        AttributeValue::N(number) => Some(number.to_string()),
        AttributeValue::B(bytes) => Some(Hex(bytes).to_string()),
        _ => None,
    };
    key.iter().map(|attribute| (&attribute.name, text(&attribute.value))).collect()
}

/// Whether every release can read a value back. One event that the leader rejects would block its queue, and
/// the parser of 0.5.0 reserves some member names.
fn is_decodable(value: &Value, depth: usize) -> bool {
    let fits = |value| depth > 0 && is_decodable(value, depth - 1);
    match value {
        Value::Object(members) => {
            members.iter().all(|(name, value)| !name.starts_with("$serde_json::") && fits(value))
        }
        Value::Array(elements) => elements.iter().all(fits),
        _ => true,
    }
}

fn omitted() -> Map<String, Value> {
    Map::from_iter([("omitted".to_owned(), Value::Bool(true))])
}

/// Replaces everything but printable ASCII with JSON escapes, so that text can neither start a line nor control a
/// terminal or the direction of writing.
pub fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            ' '..='~' => escaped.push(character),
            _ => escaped
                .extend(character.encode_utf16(&mut [0; 2]).iter().map(|unit| format!("\\u{unit:04x}"))),
        }
    }
    escaped
}

/// A chain with its own queues and storage, so that a flood in one displaces nothing from the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trail {
    /// Successful management actions.
    Management,
    /// Denials and failed management actions.
    Rejected,
    /// Permitted item requests.
    Data,
}

impl Trail {
    /// All trails, by number.
    pub const ALL: [Trail; 3] = [Trail::Management, Trail::Rejected, Trail::Data];

    /// The trail of such events.
    pub fn of(category: Category, outcome: Outcome) -> Trail {
        match (category, outcome) {
            (Category::Management, Outcome::Success) => Trail::Management,
            (Category::Management, _) | (_, Outcome::Denied) => Trail::Rejected,
            (Category::Data, _) => Trail::Data,
        }
    }

    /// Its folder in the archive.
    pub fn folder(self, cluster: ClusterId) -> String {
        format!("{:032x}/audit/{self}/", cluster.0)
    }
}

impl fmt::Display for Trail {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(["management", "rejected", "data"][*self as usize])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filled_with(text: &str) -> Event {
        let some = || Some(text.to_owned());
        let sender = Identity {
            kind: text.into(),
            user_name: some(),
            access_key_id: some(),
            principal_id: some(),
            issuer: some(),
            subject: some(),
        };
        let mut event = Event::new(0, Source::Http, text, sender, None);
        event.set_error(Outcome::Denied, text, Some(text));
        event.add_resource("table", text);
        event.add_parameter(text, text);
        let event_time = text.to_owned();
        Event {
            event_time,
            address: some(),
            user_agent: some(),
            request_id: some(),
            reported_by: some(),
            ..event
        }
    }

    #[test]
    fn escaped_text_round_trips() {
        let event = filled_with("a\"}\n{\\\r\u{1b}[2J\u{7f}\u{9b}\u{2028}\u{202e}é🚢");
        let line = event.clone().encode();
        assert!(line.bytes().all(|byte| (b' '..=b'~').contains(&byte)), "{line}");
        assert_eq!(Event::decode(&line), Ok(event));
    }

    #[test]
    fn any_parameter_can_be_decoded() {
        let deep = (0..127).fold(Value::Null, |inner, _| vec![inner].into());
        for value in [serde_json::json!([{ "$serde_json::private::RawValue": 1 }]), deep] {
            let mut event = Event::default();
            event.add_parameter("any", value.clone());
            assert_eq!(Event::decode(&event.encode()).unwrap().request_parameters["any"], value.to_string());
        }
    }

    #[test]
    fn an_event_of_any_size_fits_the_limit() {
        for text in ["\u{1}", "🚢"] {
            let line = filled_with(&text.repeat(EVENT_BYTES_MAX)).encode();
            assert!(line.len() <= EVENT_BYTES_MAX);
            assert_eq!(Event::decode(&line).unwrap().outcome, Outcome::Denied);
        }
    }
}
