//! Paths as text, in PostgreSQL's form.

use std::fmt::{self, Display, Write};

use super::{Arithmetic, Comparison, Expr, Flags, Path, Step};
use crate::format::quote_json;

impl Display for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut out = String::new();
        if !self.is_lax {
            out.push_str("strict ");
        }
        self.root.write(true, &mut out);
        f.write_str(&out)
    }
}

impl Expr {
    fn priority(&self) -> u8 {
        match self {
            Expr::Or(..) => 0,
            Expr::And(..) => 1,
            Expr::Compare(..) | Expr::StartsWith(..) => 2,
            Expr::Arithmetic(Arithmetic::Add | Arithmetic::Subtract, ..) => 3,
            Expr::Arithmetic(..) => 4,
            Expr::Sign(..) => 5,
            _ => 6,
        }
    }

    fn write(&self, has_parentheses: bool, out: &mut String) {
        let operand = |e: &Expr, out: &mut String| e.write(e.priority() <= self.priority(), out);
        let binary = |a: &Expr, symbol: &str, b: &Expr, out: &mut String| {
            out.push_str(if has_parentheses { "(" } else { "" });
            operand(a, out);
            write!(out, " {symbol} ").expect("a string takes everything");
            operand(b, out);
            out.push_str(if has_parentheses { ")" } else { "" });
        };
        match self {
            Expr::Null => out.push_str("null"),
            Expr::Bool(v) => write!(out, "{v}").expect("a string takes everything"),
            Expr::Number(v) => write!(out, "{v}").expect("a string takes everything"),
            Expr::String(s) => quote_json(s, out),
            Expr::Variable(name) => {
                out.push('$');
                quote_json(name, out);
            }
            Expr::Root => out.push('$'),
            Expr::Current => out.push('@'),
            Expr::Last => out.push_str("last"),
            Expr::Steps(from, steps) => {
                match &**from {
                    // The stored text is parsed again, and no step may follow these directly.
                    head @ (Expr::Number(_) | Expr::Not(_) | Expr::IsUnknown(_) | Expr::Exists(_)) => {
                        out.push('(');
                        head.write(false, out);
                        out.push(')');
                    }
                    from => from.write(true, out),
                }
                steps.iter().for_each(|step| step.write(out));
            }
            Expr::Sign(sign, e) => {
                out.push_str(if has_parentheses { "(" } else { "" });
                out.push_str(sign.symbol());
                operand(e, out);
                out.push_str(if has_parentheses { ")" } else { "" });
            }
            Expr::Arithmetic(op, a, b) => binary(a, op.symbol(), b, out),
            Expr::Compare(comparison, a, b) => binary(a, comparison.symbol(), b, out),
            Expr::And(a, b) => binary(a, "&&", b, out),
            Expr::Or(a, b) => binary(a, "||", b, out),
            Expr::StartsWith(a, b) => binary(a, "starts with", b, out),
            Expr::Not(e) => {
                out.push_str("!(");
                e.write(false, out);
                out.push(')');
            }
            Expr::IsUnknown(e) => {
                out.push('(');
                e.write(false, out);
                out.push_str(") is unknown");
            }
            Expr::Exists(e) => {
                out.push_str("exists (");
                e.write(false, out);
                out.push(')');
            }
            Expr::LikeRegex { text, pattern, flags } => {
                out.push_str(if has_parentheses { "(" } else { "" });
                operand(text, out);
                out.push_str(" like_regex ");
                quote_json(pattern, out);
                flags.write(out);
                out.push_str(if has_parentheses { ")" } else { "" });
            }
        }
    }
}

impl Comparison {
    fn symbol(self) -> &'static str {
        match self {
            Comparison::Equal => "==",
            Comparison::Unequal => "!=",
            Comparison::Less => "<",
            Comparison::Greater => ">",
            Comparison::LessOrEqual => "<=",
            Comparison::GreaterOrEqual => ">=",
        }
    }
}

impl Flags {
    fn write(self, out: &mut String) {
        if self == Flags::default() {
            return;
        }
        out.push_str(" flag \"");
        let letters = [
            (self.ignores_case, 'i'),
            (self.dot_all, 's'),
            (self.multi_line, 'm'),
            (self.is_expanded, 'x'),
            (self.is_literal, 'q'),
        ];
        out.extend(letters.iter().filter(|(is_set, _)| *is_set).map(|(_, letter)| *letter));
        out.push('"');
    }
}

impl Step {
    fn write(&self, out: &mut String) {
        match self {
            Step::Key(key) => {
                out.push('.');
                quote_json(key, out);
            }
            Step::AnyKey => out.push_str(".*"),
            Step::AnyElement => out.push_str("[*]"),
            Step::Elements(elements) => {
                out.push('[');
                for (i, (from, to)) in elements.iter().enumerate() {
                    out.push_str(if i > 0 { "," } else { "" });
                    from.write(false, out);
                    if let Some(to) = to {
                        out.push_str(" to ");
                        to.write(false, out);
                    }
                }
                out.push(']');
            }
            Step::Levels(Some(0), None) => out.push_str(".**"),
            Step::Levels(from, to) => {
                let level = |level: &Option<u32>| level.map_or_else(|| "last".to_owned(), |n| n.to_string());
                out.push_str(".**{");
                out.push_str(&level(from));
                if from != to {
                    out.push_str(" to ");
                    out.push_str(&level(to));
                }
                out.push('}');
            }
            Step::Filter(condition) => {
                out.push_str("?(");
                condition.write(false, out);
                out.push(')');
            }
            Step::DateTime(template) => {
                out.push_str(".datetime(");
                if let Some(template) = template {
                    crate::format::quote_json(template, out);
                }
                out.push(')');
            }
            Step::Moment(to, precision) => {
                let precision = precision.as_ref().map(ToString::to_string).unwrap_or_default();
                out.extend([".", to.method(), "(", &precision, ")"]);
            }
            Step::Decimal(modifiers) => {
                let modifiers: Vec<String> = modifiers.iter().map(ToString::to_string).collect();
                out.extend([".decimal(", &modifiers.join(","), ")"]);
            }
            Step::Method(method) => write!(out, ".{}()", method.name()).expect("a string takes everything"),
        }
    }
}
