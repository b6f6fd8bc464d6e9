//! Tests of filters on JSON fields.

use super::JsonFilter;

const ORDER: &str = r#"{"id": 9007199254740993, "total": 9.50, "paid": true, "note": null, "none": [],
    "at": "2026-01-02T03:04:05Z", "amount": "9", "iban": "123456789012345678901234", "a.b": -1,
    "customer": {"n\u0061me": "Zo\u00eb and co", "id": 42}, "items": [{"sku": "x", "tags": [1, 2]}, {"sku": "y"}]}"#;

fn matches(filter: &str, bytes: impl AsRef<[u8]>) -> bool {
    JsonFilter::parse(filter).unwrap().matches(bytes.as_ref())
}

#[test]
fn conditions_compare_fields_by_their_type() {
    for (holds, fails) in [
        ("id = 9007199254740993", "id = 9007199254740992"),
        ("customer.id=42", "id=42"),
        ("$.customer.id == 42.0", r#".customer.id == "42""#),
        ("total = 9.5", "total != 9.5"),
        ("total >= 9.5 and total < 10", "total > 9 && total <= 9.4"),
        ("paid = true", "paid = 'true'"),
        ("note = null", "missing = null"),
        ("customer != null", "missing != null"),
        ("note AND none and customer", "customer.id.more"),
        ("at > 2026-01-02T03:00", "at > 2026-02"),
        ("amount < 10", "amount < '10'"),
        ("iban = 123456789012345678901234", "iban = 123456789012345678901235"),
        (r#""a.b" < 0"#, "a.b < 0"),
        (r#"customer.name = "Zoë and co""#, "customer.name = Zoë"),
        ("customer.name ~ ë", "customer ~ ë"),
        ("items.sku = y", "items[0].sku = y"),
        ("items[0].tags[1] = 2", "items[2]"),
        ("items.tags = 2", "none != 2"),
    ] {
        assert!(matches(holds, ORDER), "{holds}");
        assert!(!matches(fails, ORDER), "{fails}");
    }
}

#[test]
fn only_whole_documents_match() {
    for json in ["\0\0\0\0\x07{\"a\":1}", "\u{feff}{\"a\":1}\r\n", r#"[{"a":1}]"#] {
        assert!(matches("a = 1", json), "{json}");
    }
    for other in ["", "\0", "a = 1", r#"{"a":1"#, r#"{"a":1} x"#] {
        assert!(!matches("a = 1", other), "{other}");
    }
}

#[test]
fn deep_nesting_does_not_exhaust_the_stack() {
    let json = format!(r#"{{"deep":{}1{},"a":1}}"#, "[".repeat(100_000), "]".repeat(100_000));
    assert!(matches("a = 1", &json));
    assert!(!matches("deep = 2", &json));
}

#[test]
fn errors_say_what_is_missing_and_where() {
    for (filter, expected) in [
        ("", "the name of a field at character 1"),
        ("é =", "a value at character 4"),
        ("a = \"b", "a value at character 5"),
        ("a = “b”", "a value at character 5"),
        ("a = 1 or b = 2", "`and` at character 7"),
        ("a:1", "an operator or `and` at character 2"),
        ("a[-1]", "an index at character 3"),
        ("a..b", "the name of a field at character 3"),
        (&["a"; 9].join(" and "), "at most 8 conditions"),
    ] {
        let error = JsonFilter::parse(filter).err().unwrap();
        assert!(error.contains(expected), "{filter}: {error}");
    }
}
