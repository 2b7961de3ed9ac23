//! Enums whose JSON form is a string, and to which a later version may add values.

/// Declares an enum with the spelling of each variant. `Other` keeps a value that this version does not know.
macro_rules! open_enum {
    ($(#[$meta:meta])* pub enum $name:ident { $($(#[$doc:meta])* $variant:ident = $text:literal,)* }) => {
        $(#[$meta])*
        #[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
        #[serde(from = "String", into = "String")]
        pub enum $name {
            $($(#[$doc])* $variant,)*
            /// A value from a later version.
            Other(String),
        }

        impl $name {
            /// Returns the spelling in JSON.
            pub fn as_str(&self) -> &str {
                match self {
                    $($name::$variant => $text,)*
                    $name::Other(text) => text,
                }
            }
        }

        impl From<String> for $name {
            fn from(text: String) -> $name {
                match text.as_str() {
                    $($text => $name::$variant,)*
                    _ => $name::Other(text),
                }
            }
        }

        impl From<$name> for String {
            fn from(value: $name) -> String {
                value.as_str().to_owned()
            }
        }
    };
}

pub(super) use open_enum;

#[cfg(test)]
mod tests {
    use crate::types::status::MemberCondition;

    #[test]
    fn known_and_unknown_values_keep_their_spelling() {
        let json = r#"["draining","hibernating"]"#;
        let parsed: Vec<MemberCondition> = serde_json::from_str(json).unwrap();
        assert_eq!(parsed, [MemberCondition::Draining, MemberCondition::Other("hibernating".to_owned())]);
        assert_eq!(serde_json::to_string(&parsed).unwrap(), json);
    }
}
