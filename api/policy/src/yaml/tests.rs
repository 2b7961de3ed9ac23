//! Positions of nodes, and documents that are refused.

use super::*;

fn read(text: &str) -> Result<Node, (Position, String)> {
    super::read(text, Syntax::Relaxed)
}

fn fields(node: &Node) -> &[Field] {
    let Value::Mapping(fields) = &node.value else { panic!("{node:?}") };
    fields
}

#[test]
fn nodes_know_where_they_are_written() {
    for text in ["a: 1\nb:\n  - true\n  - c: x\n", "{\"a\": 1,\n\"b\":\n [true,\n  {\"c\": \"x\"}]}"] {
        let root = read(text).unwrap();
        let top = fields(&root);
        assert!(top[0].key == "a" && matches!(top[0].node.value, Value::Number(_)));
        let Value::List(items) = &top[1].node.value else { panic!() };
        assert!(matches!(items[0].value, Value::Bool(true)));
        let inner = &fields(&items[1])[0];
        assert!((inner.at.line, inner.node.at.line) == (4, 4), "{inner:?}");
        assert!(inner.node.at.column > inner.at.column);
    }
}

#[test]
fn a_key_written_twice_is_there_twice() {
    let root = read("a: 1\na: 2\n").unwrap();
    assert_eq!(fields(&root).iter().map(|field| field.at.line).collect::<Vec<_>>(), [1, 2]);
}

#[test]
fn what_is_more_than_a_policy_is_refused() {
    let bomb = (1..12).fold("l0: &l0 [x, x, x, x, x, x, x, x, x]\n".to_owned(), |text, level| {
        let below = vec![format!("*l{}", level - 1); 9].join(", ");
        format!("{text}l{level}: &l{level} [{below}]\n")
    });
    let deep = "[".repeat(100_000);
    let long = format!("a: &a {}\nb: [{}]", "x".repeat(100_000), ["*a"; 10_000].join(", "));
    for bad in [&*bomb, &deep, &long, "a: 1\n---\nb: 2\n", "a: [", "a: !!binary x", "a: *b", "? [a]\n: b"] {
        let shown: String = bad.chars().take(40).collect();
        assert!(read(bad).is_err(), "{shown}");
    }
    let nested = format!("{}{}", "[".repeat(40), "]".repeat(40));
    for (bad, line, why) in [
        (&*bomb, 0, "aliases"),
        (&long, 2, "too large for a policy"),
        ("a: [**]", 1, "a pattern that starts with * must be in quotes"),
        ("a:\n  - */app", 2, "a pattern that starts with * must be in quotes"),
        ("a: [b, *]", 1, "a pattern that starts with * must be in quotes"),
        ("a: *.io/**", 1, "a pattern that starts with * must be in quotes"),
        ("a:\n  - b:\u{a0}[c]\n    d: e\n", 2, "found a no-break space"),
        (&deep, 1, "nested deeper than 16 levels"),
        ("a: 1\n---\nb: 2\n", 3, "the file has more than one YAML document"),
        ("a: 1\nb: *b", 2, "the alias refers to an undefined anchor"),
        ("a:\n\t- b: 1\n", 2, "the line begins with a tab: indent with spaces"),
        ("a:\n  - b: 1\n\t  c: 2\n", 3, "the line begins with a tab: indent with spaces"),
        ("a:\n  b: 1\n\tc: 2\n", 3, "the line begins with a tab: indent with spaces"),
        ("a:\n  b: |\n\tc\n", 3, "the line begins with a tab: indent with spaces"),
        (&nested, 1, "nested deeper than 16 levels"),
        ("{\"a\": [1,\n\t2,\n\t]]}", 0, "mismatched bracket"),
        ("a: &a [*a]", 1, ""),
    ] {
        let (at, said) = read(bad).unwrap_err();
        let shown: String = bad.chars().take(40).collect();
        assert!(said.starts_with(why) && !said.contains(" at line "), "{shown}: {said}");
        assert!(line == 0 || at.line == line, "{shown}: {at:?} {said}");
    }
    let (at, why) = read("a: 1\nb: [1,\n").unwrap_err();
    assert!(at.line >= 2 && !why.is_empty() && !why.contains('\n'), "{at:?} {why}");
}

#[test]
fn merge_keys_empty_documents_and_many_aliases_need_the_relaxed_syntax() {
    let many = format!("a: &a x\nb: [{}]", ["*a"; 5_000].join(", "));
    for (text, expected) in [
        ("a: &a {x: a, y: a}\nb:\n  <<: *a\n  y: b\n", serde_json::json!({"x": "a", "y": "b"})),
        ("a: &a {x: a, y: a}\nb:\n  y: b\n  <<: *a\n", serde_json::json!({"x": "a", "y": "b"})),
        ("a: [&a {x: a}, &c {x: c, y: c}]\nb: {<<: [*a, *c]}\n", serde_json::json!({"x": "a", "y": "c"})),
        ("b: x\n---\n", "x".into()),
        ("\u{feff}---\r\n# A comment\r\n---\r\nb: x\r\n...\r\n---\r\n# Another\r\n", "x".into()),
        (&many, vec!["x"; 5_000].into()),
    ] {
        let root = read(text).unwrap();
        let value = &fields(&root).iter().find(|field| field.key == "b").unwrap().node.value;
        assert_eq!(value.to_json(), expected, "{text:?}");
        assert!(!matches!(value, Value::Mapping(fields) if fields.len() != 2), "{value:?}");
        assert!(super::read(text, Syntax::Strict).is_err(), "{text:?}");
    }
}

#[test]
fn tags_and_uppercase_radix_prefixes_keep_their_meaning_in_stored_policies() {
    let root = super::read("a: !str 123\nb: !int 7\nc: 0X1F\n", Syntax::Strict).unwrap();
    assert_eq!(root.value.to_json(), serde_json::json!({ "a": "123", "b": 7.0, "c": "0X1F" }));
}
