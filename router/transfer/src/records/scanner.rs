//! An incremental scanner that finds the end of a JSON value.
//!
//! It checks brackets, strings and punctuation, and leaves literals such as numbers and `true` to the parser. Valid
//! values are delimited exactly, and malformed text is detected early.

/// Maximum bracket depth. The deepest item needs 69 in typed JSON.
const DEPTH_MAX: usize = 128;
const _: () = assert!(DEPTH_MAX > 2 * evenkeel_model::limits::NESTING_LEVELS_READ_MAX + 3);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScanResult {
    More,
    /// It ends before this offset.
    End(usize),
    /// There is a syntax error at this offset.
    Broken(usize),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Next {
    /// A value, or the end of the array that has just begun.
    FirstElement,
    Value,
    /// A name, or the end of the object that has just begun.
    FirstName,
    Name,
    Colon,
    /// A comma or a closing bracket.
    Comma,
    /// The rest of a string that is a name, or a value.
    NameText,
    ValueText,
    /// The rest of a number, `true`, `false` or `null`.
    Word,
}

/// The members of Scan and Query output besides `Items`, including those that SDKs add.
const PAGE_MEMBERS: [&[u8]; 7] = [
    b"Count",
    b"ScannedCount",
    b"LastEvaluatedKey",
    b"NextToken",
    b"ConsumedCapacity",
    b"ResponseMetadata",
    b"$metadata",
];

pub struct Scanner<'a> {
    /// An attribute that every item has.
    key: &'a str,
    at: usize,
    next: Next,
    /// The brackets that are open.
    open: Vec<u8>,
    name_start: usize,
    /// The last name in the outermost object is `Items`.
    names_items: bool,
    items: Option<usize>,
    /// The outermost object has the key, in any letter case.
    keyed: bool,
    /// It has members that Scan output does not.
    pub has_other_members: bool,
    /// An element of its `Items` looks like an item.
    has_keyed_item: bool,
    /// The last name in the outermost object is that of a pagination token.
    names_token: bool,
    /// The outermost object has a pagination token that is neither null nor an empty object.
    pub has_next_page: bool,
    /// Names in the outermost object.
    names: usize,
    /// Arrays in the outermost object, and whether one holds requests of `batch-write-item`.
    arrays: usize,
    has_requests: bool,
    /// The offset after the name `RequestItems` in the outermost object, and whether requests are listed at that depth.
    request_items: Option<usize>,
    has_nested_requests: bool,
    /// The outermost object has a member that a BatchWriteItem request does not.
    pub has_foreign_members: bool,
}

impl<'a> Scanner<'a> {
    /// Looks for the end of a value that begins at the first byte. Items have an attribute `key`.
    pub fn new(key: &'a str) -> Scanner<'a> {
        Scanner {
            key,
            at: 0,
            next: Next::Value,
            open: Vec::new(),
            name_start: 0,
            names_items: false,
            items: None,
            keyed: false,
            names_token: false,
            has_next_page: false,
            names: 0,
            arrays: 0,
            has_requests: false,
            request_items: None,
            has_nested_requests: false,
            has_foreign_members: false,
            has_other_members: false,
            has_keyed_item: false,
        }
    }

    /// Looks for the end of an object of which a member has just ended.
    pub fn after_member() -> Scanner<'a> {
        Scanner { next: Next::Comma, open: vec![b'{'], items: Some(0), ..Scanner::new("") }
    }

    /// The offset of the first item, if this value is a list of `Items` such as Scan output, and not itself a record.
    pub fn items(&self) -> Option<usize> {
        self.items.filter(|_| !self.keyed && (self.has_keyed_item || !self.has_other_members))
    }

    /// Whether this value, so far, is the input of `batch-write-item`.
    pub fn is_batch(&self) -> bool {
        let is_cut_in_member = self.open.len() == 1;
        self.has_requests && self.arrays + usize::from(is_cut_in_member) >= self.names
    }

    /// The offset after the name `RequestItems`, if this value is a whole BatchWriteItem request.
    pub fn request_items(&self) -> Option<usize> {
        self.request_items.filter(|_| self.has_nested_requests && !self.has_foreign_members)
    }

    /// Continues scanning. `text` starts at the value's first byte and has grown since the last call.
    pub fn advance(&mut self, text: &[u8]) -> ScanResult {
        while let Some(&byte) = text.get(self.at) {
            match (self.next, byte) {
                (Next::NameText | Next::ValueText, _) => match self.skip_string(text) {
                    Some(true) => {}
                    Some(false) => return ScanResult::Broken(self.at),
                    None => return ScanResult::More,
                },
                (
                    Next::Word,
                    b' ' | b'\t' | b'\r' | b'\n' | b',' | b':' | b'"' | b'{' | b'}' | b'[' | b']',
                ) => {
                    self.next = Next::Comma;
                }
                (_, b' ' | b'\t' | b'\r' | b'\n') | (Next::Word, _) => self.at += 1,
                (Next::FirstElement | Next::Value, b'{' | b'[') if self.open.len() < DEPTH_MAX => {
                    self.at += 1;
                    if byte == b'[' && self.open.len() == 1 {
                        self.arrays += 1;
                        if self.names_items {
                            self.items.get_or_insert(self.at);
                        }
                    }
                    self.open.push(byte);
                    self.next = if byte == b'{' { Next::FirstName } else { Next::FirstElement };
                }
                (Next::FirstElement | Next::Value, b'"') => self.begin_string(Next::ValueText),
                (Next::FirstName | Next::Name, b'"') => self.begin_string(Next::NameText),
                (Next::FirstElement | Next::Comma, b']') | (Next::FirstName | Next::Comma, b'}')
                    if self.open.last() == Some(&opening(byte)) =>
                {
                    self.at += 1;
                    self.open.pop();
                    self.next = Next::Comma;
                }
                (Next::Comma, b',') if !self.open.is_empty() => {
                    self.at += 1;
                    self.next = if self.open.last() == Some(&b'{') { Next::Name } else { Next::Value };
                }
                (Next::Colon, b':') => {
                    self.at += 1;
                    self.next = Next::Value;
                }
                (Next::FirstElement | Next::Value, b'-' | b'0'..=b'9' | b'a'..=b'z' | b'A'..=b'Z') => {
                    self.next = Next::Word;
                }
                _ => return ScanResult::Broken(self.at),
            }
            if self.open.is_empty() && self.next == Next::Comma {
                return ScanResult::End(self.at);
            }
        }
        ScanResult::More
    }

    /// Whether the name that has just ended is the key's, in any letter case.
    fn is_key(&self, text: &[u8]) -> bool {
        let name = &text[self.name_start..self.at];
        let quoted = &text[self.name_start - 1..=self.at];
        name.eq_ignore_ascii_case(self.key.as_bytes())
            || (name.contains(&b'\\')
                && evenkeel_json::from_slice::<String>(quoted).is_ok_and(|name| name == self.key))
    }

    fn begin_string(&mut self, next: Next) {
        self.at += 1;
        self.name_start = self.at;
        self.next = next;
    }

    /// Whether the string ends in this text; `None` if it goes on.
    fn skip_string(&mut self, text: &[u8]) -> Option<bool> {
        let special = |byte: &u8| matches!(byte, b'"' | b'\\' | 0..0x20);
        loop {
            let Some(more) = text[self.at..].iter().position(special) else {
                self.at = text.len();
                return None;
            };
            self.at += more;
            match text[self.at] {
                b'"' => break,
                // Wait for the escaped byte, to skip it together with the backslash.
                b'\\' if self.at + 1 == text.len() => return None,
                b'\\' if text[self.at + 1] >= 0x20 => self.at += 2,
                _ => return Some(false),
            }
        }
        if self.next == Next::NameText {
            let name = &text[self.name_start..self.at];
            if self.open.len() == 1 {
                self.names_items = name == b"Items";
                let is_of_page = PAGE_MEMBERS.contains(&name) || (self.names_items && self.items.is_none());
                self.has_other_members |= !is_of_page;
                self.keyed |= name == self.key.as_bytes() || (!is_of_page && self.is_key(text));
                self.names += 1;
                match name {
                    b"RequestItems" => self.request_items = Some(self.at + 1),
                    b"ReturnConsumedCapacity" | b"ReturnItemCollectionMetrics" => {}
                    _ => self.has_foreign_members = true,
                }
                self.names_token = matches!(name, b"LastEvaluatedKey" | b"NextToken");
            } else if self.open == b"{{[{" {
                self.has_nested_requests |= matches!(name, b"PutRequest" | b"DeleteRequest");
            } else if self.open == b"{[{" {
                self.has_requests |= matches!(name, b"PutRequest" | b"DeleteRequest");
                self.has_keyed_item |=
                    self.names_items && (matches!(name, b"Item" | b"PutRequest") || self.is_key(text));
            }
        }
        self.has_next_page |= self.names_token && (self.next == Next::ValueText || self.open.len() > 1);
        self.next = if self.next == Next::NameText { Next::Colon } else { Next::Comma };
        self.at += 1;
        Some(true)
    }
}

fn opening(closing: u8) -> u8 {
    if closing == b'}' { b'{' } else { b'[' }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Scans a text whole and byte by byte, and checks that the results match.
    fn scan(text: &str) -> (ScanResult, Option<usize>) {
        let mut whole = Scanner::new("pk");
        let found = whole.advance(text.as_bytes());
        let mut pieces = Scanner::new("pk");
        let piecewise = (1..=text.len()).map(|end| pieces.advance(&text.as_bytes()[..end]));
        let first =
            piecewise.into_iter().find(|&found| found != ScanResult::More).unwrap_or(ScanResult::More);
        assert_eq!((first, pieces.items()), (found, whole.items()), "{text}");
        (found, whole.items())
    }

    #[test]
    fn a_value_ends_where_its_outermost_bracket_closes() {
        let values = [
            r#"{}"#,
            r#"[]"#,
            r#"{"a":1}"#,
            "{ \"a\" :\n[ 1 , -2.5e+3, true,null ,{}, [ ] ]\r\n}",
            r#"{"a":"} \" ] \\","b":"\\"}"#,
            r#""text""#,
        ];
        for value in values {
            for behind in ["", "\n{", "}", ",", " x"] {
                assert_eq!(
                    scan(&format!("{value}{behind}")).0,
                    ScanResult::End(value.len()),
                    "{value}{behind}"
                );
            }
            let cut = &value[..value.len() - 1];
            assert_eq!(scan(cut).0, ScanResult::More, "{cut}");
        }
        assert_eq!(scan("1.5]").0, ScanResult::End(3));
    }

    #[test]
    fn syntax_errors_are_found_at_their_offset() {
        let cases = [
            ("{\"a\":\n{\"b\":1}\n{", 14),
            ("{\"a\":\"line\nend\"}", 10),
            ("{\"a\":\"line\\\nend\"}", 10),
            ("{1:2}", 1),
            ("{\"a\" 1}", 5),
            ("{\"a\":1,}", 7),
            ("[1,]", 3),
            ("[1}", 2),
            ("{\"a\":1]", 6),
            ("[1 2]", 3),
        ];
        for (text, at) in cases {
            assert_eq!(scan(text).0, ScanResult::Broken(at), "{text}");
        }
        assert_eq!(scan(&"[".repeat(DEPTH_MAX + 1)).0, ScanResult::Broken(DEPTH_MAX));
        assert_eq!(scan(&"[".repeat(DEPTH_MAX)).0, ScanResult::More);
    }

    #[test]
    fn an_array_named_items_is_a_list_of_them_unless_the_object_has_the_key() {
        let cases = [
            (r#"{"Items":[{"pk":1}],"Count":1}"#, Some(10)),
            (r#"{"Count":1,"Items": [ {"pk":1}"#, Some(21)),
            (r#"{"Items":[1],"pk":1}"#, None),
            (r#"{"pk":1,"Items":[1]}"#, None),
            (r#"{"Items":{"L":[1]}}"#, None),
            (r#"{"Items":1,"Other":[1]}"#, None),
            (r#"{"a":{"Items":[1]}}"#, None),
            (r#"[{"Items":[1]}]"#, None),
            (r#"{"id":"b","Items":[]}"#, None),
            (r#"{"Items":[{"pk":1}],"PK":"b"}"#, None),
            (r#"{"Items":[{"p\u006b":1}],"Table":"b"}"#, Some(10)),
        ];
        for (text, expected) in cases {
            assert_eq!(scan(text).1, expected, "{text}");
        }
    }

    #[test]
    fn an_object_with_only_arrays_of_requests_is_a_batch() {
        for (text, expected) in [
            (r#"{"Ships":[{"PutRequest":{"Item":{}}}]}"#, true),
            (r#"{"Ships":[],"Ports":[{"PutRequest":{}}]}"#, true),
            (r#"{"pk":1,"log":[{"PutRequest":{}}]}"#, false),
            (r#"{"log":[[{"PutRequest":{}}]]}"#, false),
        ] {
            let mut scanner = Scanner::new("pk");
            scanner.advance(text.as_bytes());
            assert_eq!(scanner.is_batch(), expected, "{text}");
        }
    }

    #[test]
    fn the_rest_of_an_object_ends_with_it() {
        assert_eq!(Scanner::after_member().advance(br#" , "Count": 2} {"#), ScanResult::End(14));
        assert_eq!(Scanner::after_member().advance(b"}"), ScanResult::End(1));
    }
}
