//! JSON, YAML and XML, as PostgreSQL's EXPLAIN lays them out.

use std::fmt::Write;

use super::Format;

/// A value in a document.
#[derive(Clone, Debug)]
pub(super) enum Value {
    /// A number or a boolean, as it is written.
    Bare(String),
    Text(String),
    Texts(Vec<String>),
    Group(Fields),
    /// Groups, with the name that each has in XML.
    Groups(&'static str, Vec<Fields>),
}

/// Fields in their order.
pub(super) type Fields = Vec<(String, Value)>;

pub(super) fn field(name: &str, value: impl Into<Value>) -> (String, Value) {
    (name.to_owned(), value.into())
}

impl From<&str> for Value {
    fn from(text: &str) -> Value {
        Value::Text(text.to_owned())
    }
}

impl From<u64> for Value {
    fn from(number: u64) -> Value {
        Value::Bare(number.to_string())
    }
}

impl From<bool> for Value {
    fn from(value: bool) -> Value {
        Value::Bare(value.to_string())
    }
}

impl From<std::time::Duration> for Value {
    /// Milliseconds, to the microsecond.
    fn from(time: std::time::Duration) -> Value {
        Value::Bare(milliseconds(time))
    }
}

pub(super) fn milliseconds(time: std::time::Duration) -> String {
    format!("{:.3}", time.as_secs_f64() * 1e3)
}

impl Value {
    /// Replaces each text.
    pub(super) fn map_texts(&mut self, map: &dyn Fn(&str) -> String) {
        match self {
            Value::Bare(_) => {}
            Value::Text(text) => *text = map(text),
            Value::Texts(texts) => texts.iter_mut().for_each(|text| *text = map(text)),
            Value::Group(fields) => fields.iter_mut().for_each(|(_, value)| value.map_texts(map)),
            Value::Groups(_, all) => all.iter_mut().flatten().for_each(|(_, value)| value.map_texts(map)),
        }
    }
}

/// The document for the group of one query.
pub(super) fn write(query: Value, format: Format) -> String {
    let mut out = String::new();
    match (format, query) {
        (Format::Yaml, Value::Group(fields)) => {
            out.push_str("- ");
            yaml(&fields, 1, &mut out);
        }
        (Format::Xml, query) => {
            out.push_str("<explain xmlns=\"http://www.postgresql.org/2009/explain\">\n");
            xml("Query", &query, 1, &mut out);
            out.push_str("</explain>");
        }
        (_, query) => {
            out.push_str("[\n  ");
            json(&query, 1, &mut out);
            out.push_str("\n]");
        }
    }
    out
}

fn new_line(depth: usize, out: &mut String) {
    out.push('\n');
    out.push_str(&"  ".repeat(depth));
}

/// `depth` is the indentation of the line on which the value begins.
fn json(value: &Value, depth: usize, out: &mut String) {
    match value {
        Value::Bare(text) => out.push_str(text),
        Value::Text(text) => quoted(text, out),
        Value::Texts(texts) => {
            out.push('[');
            for (at, text) in texts.iter().enumerate() {
                out.push_str(if at == 0 { "" } else { ", " });
                quoted(text, out);
            }
            out.push(']');
        }
        Value::Group(fields) => json_group(fields, depth, out),
        Value::Groups(_, all) => {
            out.push('[');
            for (at, fields) in all.iter().enumerate() {
                out.push_str(if at == 0 { "" } else { "," });
                new_line(depth + 1, out);
                json_group(fields, depth + 1, out);
            }
            new_line(depth, out);
            out.push(']');
        }
    }
}

fn json_group(fields: &[(String, Value)], depth: usize, out: &mut String) {
    out.push('{');
    for (at, (name, value)) in fields.iter().enumerate() {
        out.push_str(if at == 0 { "" } else { "," });
        new_line(depth + 1, out);
        quoted(name, out);
        out.push_str(": ");
        json(value, depth + 1, out);
    }
    new_line(depth, out);
    out.push('}');
}

/// The first field continues the current line, and the others stand at `depth`.
fn yaml(fields: &[(String, Value)], depth: usize, out: &mut String) {
    for (at, (name, value)) in fields.iter().enumerate() {
        if at > 0 {
            new_line(depth, out);
        }
        out.extend([name.as_str(), ": "]);
        match value {
            Value::Bare(text) => out.push_str(text),
            Value::Text(text) => quoted(text, out),
            Value::Texts(texts) => {
                for text in texts {
                    new_line(depth + 1, out);
                    out.push_str("- ");
                    quoted(text, out);
                }
            }
            Value::Group(inner) if inner.is_empty() => {}
            Value::Group(inner) => {
                new_line(depth + 1, out);
                yaml(inner, depth + 1, out);
            }
            Value::Groups(_, all) => {
                for inner in all {
                    new_line(depth + 1, out);
                    out.push_str("- ");
                    yaml(inner, depth + 2, out);
                }
            }
        }
    }
}

/// Writes whole lines.
fn xml(name: &str, value: &Value, depth: usize, out: &mut String) {
    xml_element(name, depth, out, |out| match value {
        Value::Bare(text) | Value::Text(text) => escaped(text, out),
        Value::Texts(texts) => xml_lines(depth, out, |out| {
            texts.iter().for_each(|text| xml_element("Item", depth + 1, out, |out| escaped(text, out)));
        }),
        Value::Group(fields) => xml_fields(fields, depth, out),
        Value::Groups(item, all) => xml_lines(depth, out, |out| {
            all.iter().for_each(|fields| {
                xml_element(item, depth + 1, out, |out| xml_fields(fields, depth + 1, out))
            });
        }),
    });
}

fn xml_fields(fields: &[(String, Value)], depth: usize, out: &mut String) {
    xml_lines(depth, out, |out| fields.iter().for_each(|(name, value)| xml(name, value, depth + 1, out)));
}

fn xml_element(name: &str, depth: usize, out: &mut String, content: impl FnOnce(&mut String)) {
    let tag = name.replace(|c: char| !c.is_ascii_alphanumeric() && !matches!(c, '_' | '.'), "-");
    let _ = write!(out, "{}<{tag}>", "  ".repeat(depth));
    content(out);
    let _ = writeln!(out, "</{tag}>");
}

/// The content of an element at `depth` that has other elements in it.
fn xml_lines(depth: usize, out: &mut String, lines: impl FnOnce(&mut String)) {
    out.push('\n');
    lines(out);
    out.push_str(&"  ".repeat(depth));
}

fn escaped(text: &str, out: &mut String) {
    for c in text.chars() {
        match c {
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '\r' => out.push_str("&#x0d;"),
            c => out.push(c),
        }
    }
}

/// A string of JSON, which YAML reads too.
fn quoted(text: &str, out: &mut String) {
    out.push('"');
    for c in text.chars() {
        match c {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            '\n' => out.push_str("\\n"),
            '\t' => out.push_str("\\t"),
            c if c < ' ' => out.push_str(&format!("\\u{:04x}", u32::from(c))),
            c => out.push(c),
        }
    }
    out.push('"');
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(format: Format) -> String {
        let keys = Value::Texts(vec!["a < \"b\"".to_owned(), "c\n".to_owned()]);
        let inputs = Value::Groups("Plan", vec![vec![field("Plan Rows", 7u64), field("Disabled", false)]]);
        let plan = Value::Group(vec![field("Sort Key", keys), field("Plans", inputs)]);
        write(
            Value::Group(vec![field("Plan", plan), field("Triggers", Value::Groups("Trigger", Vec::new()))]),
            format,
        )
    }

    #[test]
    fn json_has_lists_of_texts_on_one_line() {
        let expected = r#"[
  {
    "Plan": {
      "Sort Key": ["a < \"b\"", "c\n"],
      "Plans": [
        {
          "Plan Rows": 7,
          "Disabled": false
        }
      ]
    },
    "Triggers": [
    ]
  }
]"#;
        assert_eq!(sample(Format::Json), expected);
    }

    #[test]
    fn yaml_indents_groups_below_their_dash() {
        let expected = [
            "- Plan: ",
            "    Sort Key: ",
            r#"      - "a < \"b\"""#,
            r#"      - "c\n""#,
            "    Plans: ",
            "      - Plan Rows: 7",
            "        Disabled: false",
            "  Triggers: ",
        ];
        assert_eq!(sample(Format::Yaml), expected.join("\n"));
    }

    #[test]
    fn xml_names_have_no_blanks_and_texts_are_escaped() {
        let text = sample(Format::Xml);
        assert!(text.contains("      <Sort-Key>\n        <Item>a &lt; \"b\"</Item>\n"), "{text}");
        assert!(text.contains("        <Plan>\n          <Plan-Rows>7</Plan-Rows>\n"), "{text}");
        assert!(text.ends_with("    <Triggers>\n    </Triggers>\n  </Query>\n</explain>"), "{text}");
    }
}
