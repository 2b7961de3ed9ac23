//! Makes text from clients safe to print in a terminal.

use std::borrow::Cow;

use icu_properties::props::{
    BinaryProperty as _, DefaultIgnorableCodePoint, EnumeratedProperty as _, GeneralCategory,
    GeneralCategoryGroup,
};
use trow_api_admin::text::is_deceptive;

/// Escapes the characters that can control a terminal, reverse text or hide in it. Letters of all scripts are kept,
/// except Cyrillic and Greek ones in a word with ASCII letters, where they could imitate another name.
pub fn escape(text: &str) -> Cow<'_, str> {
    if text.chars().all(|c| matches!(c, ' '..='~') && c != '\\') {
        return text.into();
    }
    let mut escaped = String::with_capacity(text.len());
    for word in text.split_inclusive(|c: char| c.is_ascii() && !c.is_ascii_alphanumeric()) {
        let is_latin = word.contains(|c: char| c.is_ascii_alphabetic());
        for c in word.chars() {
            match is_visible(c) && !(is_latin && matches!(c, '\u{370}'..='\u{52f}')) {
                true => escaped.push(c),
                false => escaped.extend(c.escape_default()),
            }
        }
    }
    escaped.into()
}

fn is_visible(c: char) -> bool {
    match c {
        '\\' => false,
        ' '..='~' => true,
        // The blank Braille pattern is a symbol, but has no glyph.
        '\u{2800}' => false,
        _ => {
            let unprintable = GeneralCategoryGroup::Other.union(GeneralCategoryGroup::Separator);
            !unprintable.contains(GeneralCategory::for_char(c)) && !DefaultIgnorableCodePoint::for_char(c)
        }
    }
}

/// Escapes the characters that JSON allows in strings, but that can control a terminal or reverse text.
pub(crate) fn escape_json(json: &str) -> String {
    let mut text = String::with_capacity(json.len());
    for c in json.chars() {
        if is_deceptive(c) { text += &format!("\\u{:04x}", u32::from(c)) } else { text.push(c) }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_in_other_scripts_stay_readable() {
        for name in ["rôle", "Jürgen", "robot+ci", "Иван", "ci:Иван", "田中", "नमस्ते", "محمد", "it's \"x\""]
        {
            assert_eq!(escape(name), name);
        }
    }

    #[test]
    fn controls_invisible_characters_and_lookalikes_are_escaped() {
        for (text, expected) in [
            ("a\u{1b}[2J\r\n\u{9b}", r"a\u{1b}[2J\r\n\u{9b}"),
            (
                "a\u{202e}\u{200b}\u{2028}\u{a0}\u{3164}\u{fe0f}",
                r"a\u{202e}\u{200b}\u{2028}\u{a0}\u{3164}\u{fe0f}",
            ),
            ("\u{430}dmin", r"\u{430}dmin"),
            (r"\u{430}", r"\\u{430}"),
        ] {
            assert_eq!(escape(text), expected);
        }
    }

    #[test]
    fn json_output_escapes_terminal_and_direction_controls() {
        assert_eq!(escape_json("\"a\u{9b}\u{202e}é\""), r#""a\u009b\u202eé""#);
    }
}
