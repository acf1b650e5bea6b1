//! The DNS name that binds a certificate to a user, such as `bob.user.evenkeel`.
//!
//! Lower-case letters, digits and inner hyphens stand for themselves. Any other byte is `_` and two hexadecimal digits.
//! A name too long for one label gets a label per 21 bytes.
//!
//! If earlier users had the same name, a second DNS name says which one is meant: `GENERATION.generation.evenkeel`.

const SUFFIX: &str = ".user.evenkeel";
const GENERATION_SUFFIX: &str = ".generation.evenkeel";
const LABEL_BYTES_MAX: usize = 63;

/// The name in the certificates of this user.
pub fn user_name(user: &str) -> String {
    let whole = label(user.as_bytes());
    if whole.len() <= LABEL_BYTES_MAX {
        return whole + SUFFIX;
    }
    user.as_bytes().chunks(LABEL_BYTES_MAX / 3).map(label).collect::<Vec<_>>().join(".") + SUFFIX
}

/// The further name in the certificates of a user that has this generation.
pub fn generation_name(generation: &str) -> String {
    format!("{generation}{GENERATION_SUFFIX}")
}

fn label(bytes: &[u8]) -> String {
    let encode = |(at, &byte): (usize, &u8)| match byte {
        b'a'..=b'z' | b'0'..=b'9' => char::from(byte).to_string(),
        b'-' if at > 0 && at + 1 < bytes.len() => "-".to_owned(),
        _ => format!("_{byte:02x}"),
    };
    bytes.iter().enumerate().map(encode).collect()
}

/// The user among a certificate's names, as `NAME` or `NAME/GENERATION`. An ambiguous or malformed one is the empty name,
/// which has no permissions.
pub(crate) fn user_in<'a>(names: impl Iterator<Item = &'a str>) -> Option<String> {
    let (users, others): (Vec<&str>, Vec<&str>) =
        names.partition(|name| name.to_ascii_lowercase().ends_with(SUFFIX));
    let user = decode(users.first()?).filter(|user| users == [user_name(user)]);
    let generations: Vec<&str> =
        others.iter().filter_map(|name| name.strip_suffix(GENERATION_SUFFIX)).collect();
    Some(match (user, &generations[..]) {
        (Some(user), []) => user,
        (Some(user), [generation]) => format!("{user}/{generation}"),
        _ => String::new(),
    })
}

fn decode(name: &str) -> Option<String> {
    let joined = name.strip_suffix(SUFFIX)?.replace('.', "");
    let mut parts = joined.split('_');
    let mut user = parts.next()?.to_owned();
    for part in parts {
        let (digits, rest) = part.split_at_checked(2)?;
        user.push(u8::from_str_radix(digits, 16).ok()?.into());
        user.push_str(rest);
    }
    Some(user)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustls::pki_types::DnsName;

    #[test]
    fn every_user_has_a_valid_name_of_its_own() {
        assert_eq!(user_name("Web-1"), "_57eb-1.user.evenkeel");
        for user in ["bob", "7", "-", "+=,.@_-9Z", &"a".repeat(64), &"A".repeat(64), &"-".repeat(64)] {
            let name = user_name(user);
            DnsName::try_from(name.as_str()).unwrap();
            assert_eq!(user_in(["client.evenkeel", &name].into_iter()).as_deref(), Some(user));
        }
    }

    #[test]
    fn a_generation_is_part_of_the_user() {
        let user = user_name("dan");
        let [first, second] = ["17", "18"].map(generation_name);
        assert_eq!(user_in([&*first, &user].into_iter()).as_deref(), Some("dan/17"));
        assert_eq!(user_in([&*first, &second, &user].into_iter()).as_deref(), Some(""));
    }

    #[test]
    fn an_unclear_name_does_not_leave_a_certificate_unbound() {
        assert_eq!(user_in(["client.evenkeel"].into_iter()), None);
        for names in
            ["a.user.evenkeel b.user.evenkeel", "b.ob.user.evenkeel", "*.user.evenkeel", "a.USER.evenkeel"]
        {
            assert_eq!(user_in(names.split(' ')).as_deref(), Some(""), "{names}");
        }
    }
}
